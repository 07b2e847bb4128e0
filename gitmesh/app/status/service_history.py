"""Find the deployments that changed each service, by comparing the declarations on the deploy branch.

No commit is loaded or resolved, so the cost depends only on the number of changed declarations. Like a
rollback, this verifies no signatures.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.record import Record
from gitmesh.core.model.service_outcomes import is_own_file
from gitmesh.repo.git.approved_commit import PastApproval, past_approvals
from gitmesh.repo.git.history import changed_paths, files_at
from gitmesh.repo.git.log import Commit, commits
from gitmesh.report.history import CommitSummary, HistoryEntry, HistoryEvent

_MAX_COMMITS = 20
"""The commits that one entry lists."""
_Outline = TypeVar("_Outline", bound=Struct)


class _DirectoryPlace(Struct):
    """A directory without the progress of its move, which the controller publishes on its own."""

    location: str = ""
    owner: str = ""
    mode: str = ""


class _ServiceConfig(Struct):
    """The part of an assignment's declaration that is its own. A provider's consumers are not."""

    containers: dict[str, dict[str, Any]] = field(default_factory=dict)
    directories: dict[str, _DirectoryPlace] = field(default_factory=dict)
    jobs: dict[str, dict[str, Any]] = field(default_factory=dict)
    connects: Any = None
    outbound: Any = None
    stopped: bool = False

    def __post_init__(self) -> None:
        """Drop the files that describe other services. msgspec turns a TypeError into a decoding error."""
        for spec in (*self.containers.values(), *(job.get("spec") for job in self.jobs.values())):
            if isinstance(spec, dict):
                files, consumer_folders = spec.get("files", {}), spec.get("folders", ())
                spec["files"] = {path: files[path] for path in files if is_own_file(path, consumer_folders)}


class _SecretVersion(Struct):
    assignment: str = ""
    generation: int = 0
    handed_sha256: str | None = None


class _NodeDocument(Struct):
    """A declaration's `assignments`, or a slice's `secrets`. Only changed assignments are decoded."""

    assignments: dict[str, msgspec.Raw] = field(default_factory=dict)
    secrets: dict[str, msgspec.Raw] = field(default_factory=dict)


class _NodeFiles(Struct):
    """A node's documents before and after a deployment."""

    old_declaration: bytes | None
    declaration: bytes | None
    old_slice: bytes | None
    slice: bytes | None


class ServiceHistory:
    """The history of the deploy branch at `tip`, in a repository that also has main."""

    def __init__(self, repo: Path, tip: str, record: Record) -> None:
        self._repo = repo
        self._approvals = past_approvals(repo, tip)
        self._sources = {module_of(id_): each.instance_of for id_, each in record.assignments.items()}
        self._ranges: dict[int, tuple[tuple[Commit, ...], dict[str, list[str]]]] = {}
        self._bases: dict[int, str] = {}
        base = newest = ""
        for each in reversed(self._approvals):
            if each.commit != newest:
                base, newest = newest, each.commit
            self._bases[each.seq] = base

    def entries(self, is_wanted: Callable[[str], bool], after: int = 0) -> Iterator[HistoryEntry]:
        """Yield the wanted services' entries since the approval `after`, newest first and without commits.

        Raises `RepoError`.
        """
        approvals = [each for each in self._approvals if each.seq > after]
        contents = files_at(self._repo, [name for each in approvals for name in _object_names(each)])
        later: dict[str, int] = {}
        for approval in approvals:
            entries = _entries_of(approval, (_NodeFiles(*islice(contents, 4)) for _ in approval.nodes))
            is_earliest = approval is self._approvals[-1] and approval.seq > 1
            for entry in _with_moves(entries):
                if is_wanted(entry.service):
                    event = HistoryEvent.EARLIEST if is_earliest else entry.event
                    yield replace(entry, event=event, until=later.get(entry.service))
            later.update((each.service, approval.seq) for each in entries)

    def with_commits(self, entry: HistoryEntry) -> HistoryEntry:
        """Add the commits that edited the service's own files, or else all that were deployed together."""
        if entry.event is HistoryEvent.EARLIEST:
            return entry
        if entry.approval not in self._ranges:
            found = commits(self._repo, self._bases[entry.approval], entry.commit)
            paths = changed_paths(self._repo, [each.id for each in found]) if found[1:] else {}
            self._ranges[entry.approval] = found, paths
        found, paths = self._ranges[entry.approval]
        name = module_of(entry.service)
        source = self._sources.get(name) or name
        own = [
            each for each in found if any(_concerns(path, name, source) for path in paths.get(each.id, ()))
        ]
        chosen = own or [each for each in found if not each.is_merge] or found
        summaries = [CommitSummary(each.id, each.author, each.subject) for each in chosen[:_MAX_COMMITS]]
        return replace(entry, commits=summaries)


def _concerns(path: str, name: str, source: str) -> bool:
    """Return whether the file belongs to the service `name`, or to its module `source`."""
    match path.removesuffix(".yaml").split("/"):
        case ["assignments", _, service] | ["spreads", service]:
            return service == name
        case ["modules", module, *_] | ["catalogue", _, "modules", module, *_] | ["values", module]:
            return module == source
        case _:  # a supplied secret or a request
            return path.rpartition("/")[2].startswith(f"{name}@")


def _object_names(approval: PastApproval) -> Iterator[str]:
    """Yield git's names for the fields of each changed node's `_NodeFiles`."""
    for node in approval.nodes:
        for file in ("declaration.json", "slice.json"):
            yield from (f"{at}:nodes/{node}/{file}" for at in (f"{approval.at}^", approval.at))


def _entries_of(approval: PastApproval, nodes: Iterable[_NodeFiles]) -> list[HistoryEntry]:
    entries = []
    for node in nodes:
        for id_, event, config in _node_changes(node):
            images = {name: str(each.get("image", "")) for name, each in config.containers.items()}
            entries.append(
                HistoryEntry(
                    service=id_,
                    event=event,
                    approval=approval.seq,
                    time=approval.issued,
                    commit=approval.commit,
                    images=images,
                    is_stopped=config.stopped,
                )
            )
    return entries


def _node_changes(node: _NodeFiles) -> Iterator[tuple[str, HistoryEvent, _ServiceConfig]]:
    """Yield (ID, event, new configuration) for each of a node's services that changed."""
    old, new = (_decode(blob, _NodeDocument).assignments for blob in (node.old_declaration, node.declaration))
    rotated = _with_new_secrets(node.old_slice, node.slice)
    for id_ in sorted(old.keys() | new.keys()):
        if id_ not in new:
            yield id_, HistoryEvent.REMOVED, _ServiceConfig()
        elif id_ not in old:
            yield id_, HistoryEvent.ADDED, _decode(new[id_], _ServiceConfig)
        elif old[id_] != new[id_] or id_ in rotated:
            before, after = (_decode(each[id_], _ServiceConfig) for each in (old, new))
            if before.stopped != after.stopped:
                yield id_, HistoryEvent.STOPPED if after.stopped else HistoryEvent.RESUMED, after
            elif before != after or id_ in rotated:
                yield id_, HistoryEvent.SECRET if before == after else HistoryEvent.CHANGED, after


def _with_new_secrets(old_slice: bytes | None, new_slice: bytes | None) -> set[str]:
    """Return the services with a secret that was rotated or supplied again."""
    old, new = (_decode(each, _NodeDocument).secrets for each in (old_slice, new_slice))
    found = set()
    for id_ in old.keys() & new.keys():
        if old[id_] != new[id_]:
            before, after = (_decode(each[id_], _SecretVersion) for each in (old, new))
            if before != after:
                found.add(after.assignment)
    return found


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


def _decode(blob: bytes | msgspec.Raw | None, kind: type[_Outline]) -> _Outline:
    """Decode an unverified document. One that is missing or malformed counts as empty."""
    with suppress(msgspec.DecodeError, ValueError, RecursionError):
        return msgspec.json.decode(blob or b"{}", type=kind)
    return kind()
