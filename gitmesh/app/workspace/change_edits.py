"""Resolve the mesh with and without one change, to tell it from the others around it."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from difflib import SequenceMatcher
from functools import cached_property
from itertools import islice, pairwise
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.workspace.behind_main import merge_paths
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.deploy_files import deploy_files
from gitmesh.core.model.record import Record
from gitmesh.core.model.revision_values import Values, changed_values, read_values
from gitmesh.repo.git.log import main_line
from gitmesh.repo.git.tree import changed_files

_MAX_REPAIR_EDITS = 8
"""How many edits of a repair are tried alone. Each try resolves the mesh twice."""


class ChangeEdits(Struct, frozen=True, dict=True):
    """The edits from `base` to `commit` in the repository `cache`.

    Every version is resolved with `record`, or else with the last one that the repository knows.
    """

    cache: Path
    base: str
    commit: str
    record: Record | None = None

    @cached_property
    def before(self) -> Checkout:
        return self.open(self.base)

    @cached_property
    def after(self) -> Checkout:
        return self.open(self.commit)

    def open(self, commit: str) -> Checkout:
        checkout = open_mesh(self.cache, commit)
        return checkout if self.record is None else replace(checkout, record=self.record)

    def applied_to(self, other: Checkout) -> Checkout | None:
        """Return `other` with the change, or None if they conflict."""
        return _merge(self.before, self.after, other, self._paths)

    def reverted_in(self, other: Checkout) -> Checkout | None:
        """Return `other` without the change, or None if a revert would conflict."""
        return _merge(self.after, self.before, other, self._paths)

    def accepted_sides(self, later: str) -> tuple[Checkout | None, Checkout | None]:
        """Return main before and after the change, which the commit `later` includes.

        A refused main has no revisions, so both sides then get the edits that repaired it.
        """
        if not (_refused(self.before) or _refused(self.after)):
            return self.before, self.after
        for base, repaired, paths in self._repairs(later):
            old, new = (_merge(base, repaired, each, paths) for each in (self.before, self.after))
            if old and new and not (_refused(old) or _refused(new)):
                return old, new
        return None, None

    def _repairs(self, later: str) -> Iterator[tuple[Checkout, Checkout, Sequence[str]]]:
        """Yield the repair of main. Single edits come first, because the others may override the change."""
        for base, commit in pairwise([self.base, self.commit, *main_line(self.cache, self.commit, later)]):
            if not _refused(repaired := self.open(commit)):
                refused, paths = self.open(base), changed_files(self.cache, base, commit)
                for path, blob in islice(_single_edits(refused, repaired, paths), _MAX_REPAIR_EDITS):
                    if len(paths) > 1 or blob != repaired.files.get(path):
                        yield refused, refused.preview({path: blob}), [path]
                if commit != self.commit:
                    yield refused, repaired, paths
                return

    def new_refusals(self) -> set[tuple[str, str]]:
        """Return the code and subject of each refusal that main has with the change, but not before it."""
        return _refused(self.after) - _refused(self.before)

    def can_be_reverted(self, tip: str) -> bool:
        """Return whether a revert at `tip` would merge, be accepted and bring back what ran before.

        The vault never returns to a secret's earlier value.
        """
        old, new = self.before.mesh.handed, self.after.mesh.handed
        if any(old[name] != new[name] for name in old.keys() & new.keys()):
            return False
        main = self.open(tip)
        reverted = self.reverted_in(main)
        return reverted is not None and _refused(reverted) <= _refused(main)

    def overridden_services(
        self, later: str, altered: Collection[str] = (), *, is_edited_again: bool = False
    ) -> set[str]:
        """Return the names of the services that lack, at the commit `later`, a value that the change has set.

        Any file can override a value. `altered` names the services that the change is known to alter, and
        `is_edited_again` means that `later` has replaced some of its edits. Those services then count as
        overridden if their values are unknown.
        """
        before, after = map(_values_of, self.accepted_sides(later))
        if not (latest := _values_of(self.open(later))):
            before = after = {}
        elif not (before and after):
            own = _values_of(self.after)
            before, after = {}, {name: own[name] for name in altered if name in own}
        found = set()
        for name in {*before, *after, *altered}:
            old, new = before.get(name, {}), after.get(name, {})
            values = changed_values(old, new, with_incidental=is_edited_again)
            is_lost = any(latest.get(name, {}).get(key) != value for key, value in values.items())
            if is_lost or (is_edited_again and name in altered and not values):
                found.add(name)
        return found

    @property
    def _paths(self) -> Sequence[str]:
        return changed_files(self.cache, self.base, self.commit)


def _merge(base: Checkout, edited: Checkout, other: Checkout, paths: Sequence[str]) -> Checkout | None:
    files, conflicts = merge_paths(base.files, other.files, edited.files, paths)
    return None if conflicts else other.preview(files)


def _single_edits(old: Checkout, new: Checkout, paths: Sequence[str]) -> Iterator[tuple[str, bytes | None]]:
    """Yield each file with only one run of its changed lines. An added or deleted file is one edit."""
    for path in paths:
        if path not in old.files or path not in new.files:
            yield path, new.files.get(path)
            continue
        was, now = (each.files[path].splitlines(keepends=True) for each in (old, new))
        for kind, start, end, new_start, new_end in SequenceMatcher(None, was, now).get_opcodes():
            if kind != "equal":
                yield path, b"".join((*was[:start], *now[new_start:new_end], *was[end:]))


def _values_of(checkout: Checkout | None) -> dict[str, Values]:
    return read_values(deploy_files(checkout))


def _refused(checkout: Checkout) -> set[tuple[str, str]]:
    return {(each.code, each.subject) for each in checkout.resolve()[1]}
