"""Inspect the content of a commit, so that a command can recognise its own unfinished work.

Subjects cannot identify that work: operators write similar ones, and forges rewrite them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import cached_property

from msgspec import Struct

from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.repo.yaml.document import read


class CommittedChange(Struct, frozen=True, dict=True):
    """The difference between the commits `parent` and `commit`."""

    clone: OperatorClone
    parent: str
    commit: str

    @cached_property
    def paths(self) -> set[str]:
        return self.clone.changed_paths(self.parent, self.commit)

    @cached_property
    def before(self) -> Checkout:
        return open_mesh(self.clone.folder, self.parent)

    @cached_property
    def after(self) -> Checkout:
        return open_mesh(self.clone.folder, self.commit, like=self.before)

    def edits_only(self, path: str, keys: Collection[str]) -> bool:
        """Return whether the YAML file `path` has new values, and only at or below the dotted `keys`."""
        old, new = (read(path, each.files.get(path, b""))[0] for each in (self.before, self.after))
        edited = _edited_keys(old, new)
        allowed = tuple(f"{key}." for key in keys)
        return bool(edited) and all(each.startswith(allowed) for each in edited)


Recogniser = Callable[[CommittedChange], bool]
"""A function that returns whether a change contains the command's work and nothing else."""


def _edited_keys(old: object, new: object, prefix: str = "") -> list[str]:
    """Return the keys whose values differ, such as `backup.url.`. A missing map counts as empty."""
    if old == new:
        return []
    old_map, new_map = ({} if each is None else each for each in (old, new))
    if not (isinstance(old_map, dict) and isinstance(new_map, dict)):
        return [prefix]
    edited = []
    for key in old_map.keys() | new_map.keys():
        edited += _edited_keys(old_map.get(key), new_map.get(key), f"{prefix}{key}.")
    return edited
