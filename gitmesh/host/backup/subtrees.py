"""Choose what an interrupted extraction must still read, because restic dumps only whole files or folders."""

from __future__ import annotations

from msgspec import Struct

from gitmesh.host.backup.saved_items import ItemKind, SavedItem

_CALL_BYTES = 10 << 20
"""The download that takes about as long as starting restic."""


class Subtree(Struct, frozen=True):
    """An item with everything in it. It follows `index` items with `offset` bytes in its listing."""

    item: SavedItem
    index: int
    offset: int

    def contains(self, other: SavedItem) -> bool:
        return other.path.startswith(f"{self.item.path}/")

    @property
    def can_be_dumped(self) -> bool:
        """Return False for a link, and for a name that the listing mangled because it is not UTF-8."""
        return self.item.kind is not ItemKind.LINK and "\ufffd" not in self.item.path


class RemainingSubtrees:
    """Collects the `subtrees` that cover a depth-first listing after its first `skip` items."""

    def __init__(self, skip: int) -> None:
        self.subtrees: list[Subtree] = []
        self.skip, self.count, self.size = skip, 0, 0
        self._parents: list[Subtree] = []
        self._skipped_bytes = 0

    def add(self, item: SavedItem) -> None:
        subtree = Subtree(item, self.count, self.size)
        self.count, self.size = self.count + 1, self.size + item.size
        while self._parents and not self._parents[-1].contains(item):
            self._parents.pop()
        if subtree.index < self.skip:
            self._parents.append(subtree)
            self._skipped_bytes = self.size
        elif not (self.subtrees and self.subtrees[-1].contains(item)):
            self.subtrees.append(subtree)
            for parent in reversed(self._parents):
                saves_time = len(self.subtrees) * _CALL_BYTES <= self._skipped_bytes - parent.offset
                if saves_time and self.subtrees[-1].can_be_dumped:
                    break
                self.subtrees = [parent]
