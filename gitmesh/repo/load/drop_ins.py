"""Merge drop-in directories such as `rotations.d/` into their shared file.

git reports a conflict if two branches add lines at one position or create the same file. One file per entry
merges without configuration.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.core.model.refusal import At, Code, Refusal, RelatedPlace, drop_fix

SHARED = {
    "rotations": At("rotations.yaml"),
    "purges": At("purges.yaml"),
    "reveals": At("reveals.yaml"),
    "choose": At("mesh.yaml", ("choose",)),
}
"""The location that each kind of drop-in directory extends."""

Keys = tuple[str, ...]
"""An entry's key path. The last key is its subject: a secret, orphan or contract."""


class DropInEntry(Struct, frozen=True):
    """An entry and its source location. List items have the value True."""

    keys: Keys
    value: Json
    at: At


def places(kind: str, files: Iterable[str]) -> list[At]:
    """Return the locations that may define entries of `kind`, with the shared file first."""
    folder = f"{kind}.d/"
    return [SHARED[kind], *map(At, sorted(each for each in files if each.startswith(folder)))]


def entries(section: Json, at: At, above: Keys = ()) -> list[DropInEntry]:
    """Flatten a validated section into entries."""
    if isinstance(section, list):
        return [DropInEntry((*above, each), True, at.child(number)) for number, each in enumerate(section)]
    found = []
    for key, value in section.items():
        if not above and isinstance(value, list | dict):
            found += entries(value, at.child(key), (key,))
        else:
            found.append(DropInEntry((*above, key), value, at.child(key)))
    return found


def effective_entries(found: Iterable[DropInEntry]) -> tuple[dict[Keys, DropInEntry], list[Refusal]]:
    """Return entries by key path, and conflict refusals. The highest generation wins, losing no request."""
    effective: dict[Keys, DropInEntry] = {}
    refusals = []
    for each in found:
        first = effective.setdefault(each.keys, each)
        if isinstance(each.value, int):
            effective[each.keys] = each if each.value > first.value else first
        elif each.value != first.value:
            refusals.append(
                Refusal(
                    Code.DEFINED_TWICE,
                    each.keys[-1],
                    f"{first.at.file} sets a different value for this entry",
                    each.at,
                    related=(RelatedPlace(first.at, "the other definition"),),
                    answers=(drop_fix("remove one of the two entries"),),
                )
            )
    return effective, refusals


def merge_entries(kind: str, effective: Mapping[Keys, DropInEntry]) -> tuple[Json, dict[At, At]]:
    """Return the merged section, and a map from its locations to the entries' real locations."""
    whole: dict[str, Json] = {}
    for keys, each in effective.items():
        *above, name, last = kind, *keys
        within = whole.setdefault(kind, {}) if above else whole
        if each.value is True:
            within.setdefault(name, []).append(last)
        else:
            within.setdefault(name, {})[last] = each.value
    section = whole.get(kind, {})
    places = {each.at: effective[each.keys].at for each in entries(section, SHARED[kind])}
    return section, {at: real for at, real in places.items() if at != real}
