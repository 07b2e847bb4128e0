"""Decide which nodes receive a module's change first in a canary rollout (G16)."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from gitmesh.core.model.mesh import Mesh


def first_nodes(mesh: Mesh, label: str) -> tuple[str, ...]:
    """Return the enrolled nodes with `label`, except revoked ones, which would block the rollout."""
    return tuple(
        name
        for name, node in sorted(mesh.nodes.items())
        if label in node.labels and node.keys is not None and node.state != "revoked"
    )


def next_rollout(
    ongoing: Mapping[str, int],
    changed: Collection[str],
    runs: Mapping[str, Collection[str]],
    first: Collection[str],
    seq: int,
) -> dict[str, int]:
    """Map each module that is limited to the `first` nodes to the deploy that began its rollout.

    `ongoing` has the unfinished rollouts of the previous deploy. Modules in `changed` restart at deploy
    `seq`. `runs` maps modules to nodes; a module needs a rollout only if it runs on both kinds of node.
    """
    found = {}
    for module in sorted({*ongoing, *changed}):
        nodes = set(runs.get(module, ()))
        if nodes & set(first) and nodes - set(first):
            found[module] = seq if module in changed else ongoing[module]
    return found


def nodes_by_module(assignments: Collection[str]) -> dict[str, set[str]]:
    """Group the nodes of assignment IDs by module."""
    found: dict[str, set[str]] = {}
    for id_ in assignments:
        module, _, node = id_.partition("@")
        found.setdefault(module, set()).add(node)
    return found
