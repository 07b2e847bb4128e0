"""Find which of many strings occur in a text without searching for each one. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import TypeVar

_Value = TypeVar("_Value")
_FEW = 50
"""Up to this many keys of one length are searched for directly, which is faster than slicing the text."""


class SubstringDict(dict[str, _Value]):
    """A dictionary that finds its keys in a text. Keys may be added at any time, but not removed."""

    def __init__(self, items: Iterable[tuple[str, _Value]] = ()) -> None:
        super().__init__(items)
        self._position: dict[str, int] = {}
        self._by_length: dict[int, set[str]] = {}

    def keys_in(self, text: str) -> list[str]:
        """Return the keys that are substrings of `text`, in insertion order."""
        added = list(islice(reversed(self), len(self) - len(self._position)))
        for key in reversed(added):
            self._position[key] = len(self._position)
            self._by_length.setdefault(len(key), set()).add(key)
        found: set[str] = set()
        for length, keys in self._by_length.items():
            if len(keys) <= _FEW:
                found |= {key for key in keys if key in text}
            else:
                starts = range(len(text) - length + 1)
                found |= {piece for start in starts if (piece := text[start : start + length]) in keys}
        return sorted(found, key=self._position.__getitem__)
