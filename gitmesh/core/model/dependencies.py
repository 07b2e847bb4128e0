"""Dependencies of assignments on providers and the vault (B11)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from graphlib import CycleError, TopologicalSorter

from msgspec import Struct

from gitmesh.core.model.declaration import AnswerHole, Declaration, assignment_holes


class Dependency(Struct, frozen=True):
    """A wait of `assignment` for `requirement` from `on`, which is a provider or `mesh-vault`."""

    assignment: str
    on: str
    requirement: str


def unmet_dependencies(
    declaration: Declaration, secrets: Collection[str], answers: Mapping[str, Collection[str]]
) -> tuple[Dependency, ...]:
    """Return the secrets and answers that the node's assignments are still waiting for.

    `secrets` lists the available secret IDs, and `answers` the received fields by requirement ID. A secret is
    awaited from the provider that applies it, or otherwise from the vault.
    """
    found: dict[Dependency, None] = {}
    for id_, spec in sorted(declaration.assignments.items()):
        for hole in assignment_holes(spec):
            if isinstance(hole, AnswerHole):
                if hole.field not in answers.get(hole.to, ()):
                    found[Dependency(id_, hole.by, hole.to)] = None
            elif hole.secret not in secrets:
                by = declaration.secrets[hole.secret].by
                found[Dependency(id_, by or "mesh-vault", hole.secret)] = None
    return tuple(found)


def sort_by_dependency(needs: Mapping[str, Iterable[str]]) -> list[str]:
    """Return the keys of `needs` with dependencies first, otherwise in their given order."""
    sorter: TopologicalSorter[str] = TopologicalSorter(dict.fromkeys(needs, ()))
    for each, needed in needs.items():
        sorter.add(each, *needed)
    try:
        return list(sorter.static_order())
    except CycleError:
        # Resolution refuses cycles (B21), but a node must still start everything that is declared.
        return list(needs)
