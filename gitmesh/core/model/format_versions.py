"""How formats grow: what is new in a published document is used once mesh.yaml names a release that reads it.

A node refuses a document with a key that it does not know, and learns from its declaration which release to
take. So a mesh that names a newer release is published once more in the formats that it had, and in the newer
ones from the deploy after that: the record keeps which release the last deploy named.
"""

from __future__ import annotations

from functools import lru_cache

from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import At, Code, Fix, Refusal

FIRST = "0.1.0"
"""Reads format 1 of every document as it was published first; the formats of a mesh that names no release."""

V0_2 = "0.2.0"
"""Reads all that docs/reference/repository.md lists for it."""

V0_3 = "0.3.0"

GROWN = (V0_2, V0_3)
"""The releases that changed the published documents, in order."""


@lru_cache
def numbers(version: str) -> tuple[int, ...]:
    """The leading numbers of a version, `0.1.0.dev2` as 0.1.0, without zeros at the end."""
    found: list[int] = []
    for part in version.split("."):
        if not (part.isascii() and part.isdigit()):
            break
        found.append(int(part))
    while found and found[-1] == 0:
        found.pop()
    return tuple(found)


def can_read(release: str, since: str) -> bool:
    """Whether `release` reads what came with `since`."""
    return numbers(release) >= numbers(since)


def release_to_record(release: str | None) -> str | None:
    """`release` where it reads more than the first one: a record of before says nothing of releases."""
    return release if release is not None and can_read(release, V0_2) else None


def formats_of(named: str | None, record: Record) -> str:
    """The release whose formats a deploy is written in: `named` is what mesh.yaml says now, and `record` what
    the last deploy left. The first deploy of a mesh has no node that would have to be updated before."""
    before = named if record == EMPTY else record.gitmesh
    known = [each for each in GROWN if can_read(named or FIRST, each) and can_read(before or FIRST, each)]
    return known[-1] if known else FIRST


def raise_release_fix(named: str | None, then: str) -> Fix:
    """The answer that has mesh.yaml, which names `named`, name the release `V0_2`. What needs that
    comes `then`, in a commit of its own."""
    alone = (
        f"deploy a commit that only sets `gitmesh: '{V0_2}'` in mesh.yaml, then {then} "
        "(docs/reference/repository.md)"
    )
    if can_read(named or FIRST, V0_2):
        return Fix(alone)
    edit = f"\\$a gitmesh: '{V0_2}'" if named is None else f"s/^gitmesh: *[^ ]*/gitmesh: '{V0_2}'/"
    return Fix(alone, f'sed -i "{edit}" mesh.yaml')


def release_needed(subject: str, message: str, at: At, named: str | None) -> Refusal:
    """The refusal of what no deploy can say before it is in the formats of 0.2.0. mesh.yaml names `named`."""
    return Refusal(
        Code.RELEASE_NEEDED,
        subject,
        f"{message}, which needs the formats of gitmesh {V0_2}, but the mesh uses older formats",
        at,
        answers=(raise_release_fix(named, "deploy this change"),),
    )
