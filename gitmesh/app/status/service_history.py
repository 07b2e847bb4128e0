"""Find the deployments that altered each service's revision, by comparing the deploy branch's commits.

No commit is loaded or resolved, so the cost depends only on the number of changed declarations. Like a
rollback, this verifies no signatures.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice, takewhile
from pathlib import Path

import msgspec
from msgspec.structs import replace

from gitmesh.assess.history import CommitSummary, HistoryEntry, HistoryEvent
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.record import Record
from gitmesh.core.model.revision import (
    CopyRevision,
    Revision,
    RevisionPart,
    altered_revisions,
    read_revisions,
)
from gitmesh.repo.git.approved_commit import PastApproval, past_approvals
from gitmesh.repo.git.history import changed_paths, files_at
from gitmesh.repo.git.log import Commit, commits, is_ancestor
from gitmesh.text.release_notes import listed_commits

_MAX_COMMITS = 20
"""The commits that one entry lists."""
_Revisions = Mapping[str, Revision]


class _SecretSource(msgspec.Struct):
    handed: str | None = None


class _Slice(msgspec.Struct):
    secrets: dict[str, _SecretSource] = {}


class RevisionChange(msgspec.Struct, frozen=True):
    """The `parts` of a service's revision that differ between two deployments."""

    parts: frozenset[RevisionPart]
    supplied: Sequence[str]
    """The names of its supplied secrets that were replaced."""


class ServiceHistory:
    """The history of the deploy branch at `tip`, in a repository that also has main."""

    def __init__(self, repo: Path, tip: str, record: Record) -> None:
        self._repo = repo
        self.approvals = past_approvals(repo, tip)
        self._sources = {module_of(id_): each.instance_of for id_, each in record.assignments.items()}
        self._ranges: dict[int, tuple[tuple[Commit, ...], dict[str, list[str]]]] = {}
        self._bases: dict[int, str] = {}
        base = newest = ""
        for each in reversed(self.approvals):
            if each.commit != newest:
                base, newest = newest, each.commit
            self._bases[each.seq] = base

    def entries(self, is_wanted: Callable[[str], bool], after: int = 0) -> Iterator[HistoryEntry]:
        """Yield the wanted services' entries since the approval `after`, newest first and without commits.

        Raises `RepoError`.
        """
        approvals = [each for each in self.approvals if each.seq > after]
        later: dict[str, int] = {}
        for approval, (old, new) in zip(approvals, self.revisions_around(approvals), strict=True):
            entries = list(self._entries_of(approval, altered_revisions(old, new), old, new))
            is_earliest = approval is self.approvals[-1] and approval.seq > 1
            for entry in _with_moves(entries):
                if is_wanted(entry.service):
                    event = HistoryEvent.EARLIEST if is_earliest else entry.event
                    yield replace(entry, event=event, until=later.get(entry.service))
            later.update((each.service, approval.seq) for each in entries)

    def revisions_around(self, approvals: Sequence[PastApproval]) -> Iterator[tuple[_Revisions, _Revisions]]:
        """Yield the revisions before and after each approval, as far as its changed files show them."""
        names = [f"{each.at}{side}:{path}" for each in approvals for side in ("^", "") for path in each.paths]
        contents = files_at(self._repo, names)

        def read_side(paths: Sequence[str]) -> _Revisions:
            blobs = zip(paths, islice(contents, len(paths)), strict=True)
            return read_revisions({path: blob for path, blob in blobs if blob})

        return ((read_side(each.paths), read_side(each.paths)) for each in approvals)

    def with_commits(self, entry: HistoryEntry) -> HistoryEntry:
        """Add the commits that edited the service's files or secrets, or else all of its deployment."""
        if entry.event is HistoryEvent.EARLIEST:
            return entry
        found, _ = self._range(entry.approval, entry.commit)
        own = self._own_commits(entry)
        chosen = own or [each for each in found if not each.is_merge] or found
        summaries = [CommitSummary(each.id, each.author, each.subject) for each in chosen[:_MAX_COMMITS]]
        released = [source for each in own for source in listed_commits(each.message)]
        return replace(entry, commits=summaries, source_commits=released[:_MAX_COMMITS])

    def change_between(self, id_: str, after: int, upto: int) -> RevisionChange:
        """Return how the service's revision differs between two approvals. A later one must exist."""
        approvals = [each for each in self.approvals if after < each.seq <= upto]
        paths = sorted({path for each in approvals for path in each.paths})
        sides = []
        for commit in (f"{approvals[-1].at}^", approvals[0].at):
            blobs = zip(paths, files_at(self._repo, [f"{commit}:{path}" for path in paths]), strict=True)
            sides.append({path: blob for path, blob in blobs if blob})
        old, new = (read_revisions(files).get(id_, Revision()) for files in sides)
        names = _supplied_names(sides[1])
        replaced = (
            each for each in old.secrets.keys() & new.secrets if old.secrets[each] != new.secrets[each]
        )
        return RevisionChange(
            new.changes_since(old), sorted({names[each] for each in replaced if each in names})
        )

    def deployed_with(self, entry: HistoryEntry) -> set[str]:
        """Return the IDs of all commits that the entry's approval deployed."""
        return {each.id for each in self._range(entry.approval, entry.commit)[0]}

    def first_approval(self, commit: str) -> PastApproval | None:
        """Return the approval that first deployed `commit`, if any has."""
        later = list(takewhile(lambda each: is_ancestor(self._repo, commit, each.commit), self.approvals))
        return later[-1] if later else None

    def commit_before(self, approval: PastApproval) -> str:
        """Return the commit that was deployed before the approval's, or "" for the first."""
        return self._bases[approval.seq]

    def _range(self, approval: int, commit: str) -> tuple[tuple[Commit, ...], dict[str, list[str]]]:
        """Return the commits that an approval deployed, and the paths that each changed."""
        if approval not in self._ranges:
            found = commits(self._repo, self._bases[approval], commit)
            self._ranges[approval] = found, changed_paths(self._repo, [each.id for each in found])
        return self._ranges[approval]

    def _own_commits(self, entry: HistoryEntry) -> list[Commit]:
        found, paths = self._range(entry.approval, entry.commit)
        edited = {path for each in paths.values() for path in each}
        own = set() if entry.event is HistoryEvent.SECRET else self.own_files(entry.service, edited)
        if RevisionPart.SECRETS in entry.parts:
            supplied = self.change_between(entry.service, entry.approval - 1, entry.approval).supplied
            rotations = {path for path in edited if path.startswith(("rotations.yaml", "rotations.d/"))}
            own |= {f"handed/{name}.yaml" for name in supplied} or rotations
        return [each for each in found if not own.isdisjoint(paths.get(each.id, ()))]

    def own_files(self, id_: str, paths: Iterable[str]) -> set[str]:
        name = module_of(id_)
        return {path for path in paths if _concerns(path, name, self._sources.get(name) or name)}

    def _entries_of(
        self,
        approval: PastApproval,
        altered: Mapping[str, frozenset[RevisionPart]],
        old: _Revisions,
        new: _Revisions,
    ) -> Iterator[HistoryEntry]:
        # A lead's declaration is not among the changed files if only its route or its replicas differ.
        unread = sorted({f"nodes/{node_of(id_)}/declaration.json" for id_ in altered} - {*approval.paths})
        blobs = files_at(self._repo, [f"{approval.at}:{path}" for path in unread]) if unread else ()
        unchanged = read_revisions({path: blob or b"" for path, blob in zip(unread, blobs, strict=True)})
        for id_, parts in altered.items():
            before, after = (_lead_in(each, id_) or _lead_in(unchanged, id_) for each in (old, new))
            if before or after:
                yield HistoryEntry(
                    service=id_,
                    event=_event_of(before, after, parts),
                    approval=approval.seq,
                    time=approval.issued,
                    commit=approval.commit,
                    images=dict(after.images) if after else {},
                    is_stopped=bool(after and after.is_stopped),
                    is_retagged=bool(before and after and _differs_only_in_tags(before, after)),
                    parts=parts,
                )


def _concerns(path: str, name: str, source: str) -> bool:
    """Return whether the file belongs to the service `name`, or to its module `source`."""
    match path.removesuffix(".yaml").split("/"):
        case ["assignments", _, service] | ["spreads", service]:
            return service == name
        case ["modules", module, *_] | ["catalogue", _, "modules", module, *_] | ["values", module]:
            return module == source
        case _:  # a supplied secret or a request
            return path.rpartition("/")[2].startswith(f"{name}@")


def _supplied_names(files: Mapping[str, bytes]) -> dict[str, str]:
    """Return the name under handed/ of each supplied secret in the slices among `files`, by secret ID."""
    secrets: dict[str, _SecretSource] = {}
    for path, blob in files.items():
        if path.split("/")[2].startswith("slice"):
            with suppress(msgspec.DecodeError, ValueError, RecursionError):
                secrets |= msgspec.json.decode(blob, type=_Slice).secrets
    return {id_: each.handed for id_, each in secrets.items() if each.handed}


def _lead_in(revisions: _Revisions, id_: str) -> CopyRevision | None:
    return revisions.get(id_, Revision()).copies.get(id_)


def _event_of(
    before: CopyRevision | None, after: CopyRevision | None, parts: frozenset[RevisionPart]
) -> HistoryEvent:
    """Return what a change of these `parts` has done to a service, given its lead before and after."""
    if before is None or after is None:
        return HistoryEvent.ADDED if after else HistoryEvent.REMOVED
    if before.is_stopped != after.is_stopped:
        return HistoryEvent.STOPPED if after.is_stopped else HistoryEvent.RESUMED
    return HistoryEvent.SECRET if parts == {RevisionPart.SECRETS} else HistoryEvent.CHANGED


def _differs_only_in_tags(before: CopyRevision, after: CopyRevision) -> bool:
    """Return whether the images have new tags but their old digests, which select what runs."""
    old, new = ([image.rpartition("@")[2] for image in each.images.values()] for each in (before, after))
    return old == new and before.images != after.images


def _with_moves(entries: Sequence[HistoryEntry]) -> Iterator[HistoryEntry]:
    """Replace a service's removal from one node and its addition to another with one entry."""
    added, removed = (
        {module_of(each.service) for each in entries if each.event is event}
        for event in (HistoryEvent.ADDED, HistoryEvent.REMOVED)
    )
    for entry in entries:
        if entry.event is HistoryEvent.ADDED and module_of(entry.service) in removed:
            yield replace(entry, event=HistoryEvent.MOVED)
        elif entry.event is not HistoryEvent.REMOVED or module_of(entry.service) not in added:
            yield entry
