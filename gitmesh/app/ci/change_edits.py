"""Resolve the mesh with and without one merged change, to tell it from the others around it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import cached_property, partial
from itertools import pairwise
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.ci.ledger import MergedChange
from gitmesh.app.workspace.behind_main import merge_paths
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.deploy_files import deploy_files
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.record import Record
from gitmesh.core.model.revision import Revision, RevisionPart, altered_revisions, read_revisions
from gitmesh.repo.git.log import main_line
from gitmesh.repo.git.tree import changed_files


class ChangeEdits(Struct, frozen=True, dict=True):
    """The edits of a `change` in the repository `cache`. Every version is resolved with `record`."""

    cache: Path
    change: MergedChange
    record: Record

    @cached_property
    def before(self) -> Checkout:
        return self.open(self.change.base)

    @cached_property
    def after(self) -> Checkout:
        return self.open(self.change.commit)

    def open(self, commit: str) -> Checkout:
        return replace(open_mesh(self.cache, commit), record=self.record)

    def applied_to(self, other: Checkout) -> Checkout | None:
        """Return `other` with the change, or None if they conflict."""
        return _merge(self.before, self.after, other, self._paths)

    def reverted_in(self, other: Checkout) -> Checkout | None:
        """Return `other` without the change, or None if a revert would conflict."""
        return _merge(self.after, self.before, other, self._paths)

    def accepted_sides(self, deployed: str) -> tuple[Checkout | None, Checkout | None]:
        """Return main before and after the change, which the commit `deployed` includes.

        A refused main has no revisions, so both sides then get the edits of the commit that repaired it.
        """
        if not _refused(self.after):
            return self.before, self.after
        later = main_line(self.cache, self.change.commit, deployed)
        for base, commit in pairwise([self.change.commit, *later]):
            if not _refused(repaired := self.open(commit)):
                repair = partial(
                    _merge, self.open(base), repaired, paths=changed_files(self.cache, base, commit)
                )
                return repair(self.before), repair(self.after)
        return None, None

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

    def services_altered_by(self, paths: Collection[str]) -> set[str] | None:
        """Return the names of the services that its edits of `paths` alter, or None if that is unknown."""
        without = self.after.preview({path: self.before.files.get(path) for path in paths})
        altered = _altered_between(_revisions_of(without), _revisions_of(self.after))
        return None if altered is None else set(altered)

    def overridden_services(
        self, first: str, deployed: str, parts: Mapping[str, frozenset[RevisionPart]]
    ) -> list[str]:
        """Return the services in which the change no longer has all the effects that it had on these `parts`.

        A later commit can override a value from another file. A restore has no lasting effect to compare.
        `first` is the first deployed commit that has the change.
        """
        last = self.open(deployed)
        before, after = map(_revisions_of, self.accepted_sides(first))
        own, latest = after or _revisions_of(self.open(first)), _revisions_of(last)
        if (since := _altered_between(own, latest)) is not None:
            parts = {id_: each for id_, each in parts.items() if module_of(id_) in since}
        if not parts:
            return []
        new = _stated_facts(own) - _stated_facts(before)
        withdrawn = {name for name, _ in new - _stated_facts(latest)}
        if lost := [id_ for id_ in parts if module_of(id_) in withdrawn]:
            return lost
        remaining = _altered_between(_revisions_of(self.reverted_in(last)), latest)
        if remaining is None:
            return []
        lasting = {id_: each - {RevisionPart.TRANSFERS} for id_, each in parts.items()}
        return [id_ for id_, each in lasting.items() if each - remaining.get(module_of(id_), set())]

    @property
    def _paths(self) -> Sequence[str]:
        return changed_files(self.cache, self.change.base, self.change.commit)


def _merge(base: Checkout, edited: Checkout, other: Checkout, paths: Sequence[str]) -> Checkout | None:
    files, conflicts = merge_paths(base.files, other.files, edited.files, paths)
    return None if conflicts else other.preview(files)


def _revisions_of(checkout: Checkout | None) -> Mapping[str, Revision]:
    return read_revisions(deploy_files(checkout))


def _altered_between(
    old: Mapping[str, Revision], new: Mapping[str, Revision]
) -> dict[str, set[RevisionPart]] | None:
    """Return the altered parts by service name, or None if either version cannot be deployed."""
    if not (old and new):
        return None
    altered: dict[str, set[RevisionPart]] = {}
    for id_, parts in altered_revisions(old, new).items():
        altered.setdefault(module_of(id_), set()).update(parts)
    return altered


def _stated_facts(revisions: Mapping[str, Revision]) -> set[tuple[str, str]]:
    """Return each service's name with its running copies, its images and its providers' values.

    A revert may still alter a service after a later commit has replaced one of these.
    """
    found = set()
    for lead, revision in revisions.items():
        running = [id_ for id_, copy in revision.copies.items() if not copy.is_stopped]
        served = [digest for _, digest in revision.providers.values()]
        images = [image for copy in revision.copies.values() for image in copy.images.values()]
        found |= {(module_of(lead), each) for each in (*running, *images, *served)}
    return found


def _refused(checkout: Checkout) -> set[tuple[str, str]]:
    return {(each.code, each.subject) for each in checkout.resolve()[1]}
