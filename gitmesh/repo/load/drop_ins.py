"""Drop-in folders: `rotations.d/` and its like, whose files add entries to the one file of their kind.

git can't merge two lines that were added at one place, nor a file that two branches made. A file for each
entry merges everywhere, with nothing to configure.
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
"""By kind, the one place that its folder adds to."""

Keys = tuple[str, ...]
"""What leads to an entry. The last one is what it is about: a secret, an orphan, a contract."""


class DropInEntry(Struct, frozen=True):
    """One thing that is said, and where. The value of an item of a list is True."""

    keys: Keys
    value: Json
    at: At


def places(kind: str, files: Iterable[str]) -> list[At]:
    """Where entries of a kind may stand among `files`, the shared place first."""
    folder = f"{kind}.d/"
    return [SHARED[kind], *map(At, sorted(each for each in files if each.startswith(folder)))]


def entries(section: Json, at: At, above: Keys = ()) -> list[DropInEntry]:
    """The entries of what stands `at` a place, and fits its schema."""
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
    """The entries that count. Of two generations the greater one does, so that no request is lost; anything
    else that two files say differently is refused."""
    counts: dict[Keys, DropInEntry] = {}
    refusals = []
    for each in found:
        first = counts.setdefault(each.keys, each)
        if isinstance(each.value, int):
            counts[each.keys] = each if each.value > first.value else first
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
    return counts, refusals


def merge_entries(kind: str, counts: Mapping[Keys, DropInEntry]) -> tuple[Json, dict[At, At]]:
    """What the shared place would say with all entries in it; and by its place there, where each stands."""
    whole: dict[str, Json] = {}
    for keys, each in counts.items():
        *above, name, last = kind, *keys
        within = whole.setdefault(kind, {}) if above else whole
        if each.value is True:
            within.setdefault(name, []).append(last)
        else:
            within.setdefault(name, {})[last] = each.value
    section = whole.get(kind, {})
    places = {each.at: counts[each.keys].at for each in entries(section, SHARED[kind])}
    return section, {at: real for at, real in places.items() if at != real}
