"""Compare and merge YAML files by key. Git merges by line, so it also rejects edits of adjacent keys."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.document import read
from gitmesh.repo.yaml.edit import UneditableError, drop, put

KeyEdits = dict[tuple[str, ...], Json]
"""The new value at each path of keys. None removes the key."""
_MISSING = object()


def edited_keys(before: bytes, after: bytes) -> KeyEdits:
    return _differences(read("", before)[0], read("", after)[0], ())


def merge_keys(base: bytes, ours: bytes, theirs: bytes) -> bytes | None:
    """Return `theirs` with our edits, or None if both edit one key or we changed more than values."""
    old, own, other = (read("", each)[0] for each in (base, ours, theirs))
    competing = list(_replaced_keys(old, other, ()))
    for keys in _replaced_keys(old, own, ()):
        if any(keys[: len(each)] == each[: len(keys)] for each in competing):
            return None
    edits = _differences(old, own, ())
    try:
        loses_nothing = _apply(base, edits) == ours
        return _apply(theirs, edits) if loses_nothing else None
    except UneditableError:
        return None


def _replaced_keys(old: Json, new: Json, keys: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yield the paths that an edit claims. A removed, null or empty map is claimed as a whole."""
    if repr(old) == repr(new):
        return
    old_map = {} if old is None or old is _MISSING else old
    if not (isinstance(old_map, dict) and isinstance(new, dict) and new):
        yield keys
        return
    for key in {**old_map, **new}:
        yield from _replaced_keys(old_map.get(key, _MISSING), new.get(key, _MISSING), (*keys, key))


def _apply(blob: bytes, edits: KeyEdits) -> bytes:
    for keys, value in edits.items():
        blob = drop(blob, keys) if value is None else put(blob, keys, value)
    return blob


def _differences(old: Json, new: Json, keys: tuple[str, ...]) -> KeyEdits:
    """A missing map counts as empty, so that two people can both add its first key."""
    if repr(old) == repr(new):  # unlike `==`, this tells 1 from true
        return {}
    old_map: Json = {} if old is None else old
    new_map: Json = {} if new is None else new
    if not (isinstance(old_map, dict) and isinstance(new_map, dict)):
        return {keys: new}
    edits: KeyEdits = {}
    for key in {**old_map, **new_map}:
        edits |= _differences(old_map.get(key), new_map.get(key), (*keys, key))
    return edits
