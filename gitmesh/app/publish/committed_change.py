"""Inspect the content of a commit, so that a command can recognise its own unfinished work.

Subjects cannot identify that work: operators write similar ones, and forges rewrite them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import cached_property

from msgspec import Struct

from gitmesh.app.publish.key_merge import edited_keys
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.operator_clone import OperatorClone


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
        edits = edited_keys(self.before.files.get(path, b""), self.after.files.get(path, b""))
        allowed = [tuple(key.split(".")) for key in keys]
        return bool(edits) and all(any(edit[: len(each)] == each for each in allowed) for edit in edits)


Recogniser = Callable[[CommittedChange], bool]
"""A function that returns whether a change contains the command's work and nothing else."""
