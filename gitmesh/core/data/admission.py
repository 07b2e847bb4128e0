"""Decide whether a service may start on a directory (G8).

`host.data.observe` supplies the facts, and `host.data.store` applies a decision's updates in order. Moves are
checked first, because they change what the node expects. The content is then judged by this table:

| Expected \\ found | Nothing | Own marker | Content without a marker |
|---|---|---|---|
| Never here | start empty | start | start and mark |
| Fresh start | start empty | start | start; mark once the service works |
| Awaited content | **hold** | start, unless outdated | **stop** |
| Marker | **hold** | start | **hold** |

- A marker alone is valid, because some software empties its own directory.
- A missing marker is rewritten if a container is running on that very folder. Otherwise the content could be
  the wrong disk or a partial copy, and an operator must decide.
- A marker of another dataset or an earlier generation is never accepted.
- `fresh` permits one empty start per generation. Existing content is kept and used.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from enum import Enum, auto
from typing import NoReturn, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.admission_types import (
    AcceptData,
    DataWait,
    DirectoryDecision,
    DirectoryProblem,
    DirectoryReason,
    DropState,
    ExpectedDirectory,
    FormerWriter,
    Hold,
    ObservedDirectory,
    ReadFailure,
    SaveExpectation,
    SaveWait,
    SetMarker,
    Start,
    StateUpdate,
    Stop,
    StoredState,
)
from gitmesh.core.data.marker import AwaitedContent, ExpectedContent, FreshStart, Marker, OnMount

_Fact = TypeVar("_Fact")


def admit(expected: ExpectedDirectory, observed: ObservedDirectory) -> DirectoryDecision:
    """Decide whether the service may start on the directory's declared location."""

    def rules(case: _Case) -> Start:
        _check_declared_move(case)
        _check_outdated_local_copy(case)
        _check_local_move(case)
        return _accept(case, _check_folders(case))

    return _Case(expected, observed).decide(rules)


def admit_unchanged(expected: ExpectedDirectory, observed: ObservedDirectory) -> DirectoryDecision:
    """Decide whether the previous version may keep using the location that was last applied."""

    def rules(case: _Case) -> Start:
        if isinstance(own := case.state.content, Marker):
            _check_content(case, expected.applied_at or expected.source or expected.location, own)
        return Start()

    return _Case(expected, observed).decide(rules)


def admit_upgrade(expected: ExpectedDirectory, observed: ObservedDirectory, target: str) -> DirectoryDecision:
    """Hold an assignment unchanged while an operator upgrades its data into the full path `target`.

    `Start` means that the old version cannot run on this node, so `admit` decides.
    """

    def rules(case: _Case) -> Start:
        own, source = case.state.content, expected.source
        is_local = not expected.remote and observed.former_writer is FormerWriter.STOPPED
        if source is None or not is_local or not isinstance(own, Marker):
            return Start()
        if case.state.wait.upgrade_target not in (None, target) and case.marker_at(source) == own:
            # Anything loaded into an earlier commit's target is now outdated.
            own = replace(own, arrived=own.arrived + 1)
            case.accept(source, own)
            case.save_wait(DataWait())
        case.save_wait(replace(case.state.wait, upgrade_target=target))
        if own.is_identical(case.marker_at(expected.location)):
            case.refuse(DirectoryReason.UPGRADE_UNCONFIRMED, path=source)
        if _check_content(case, source, own).verdict is ContentVerdict.UNMARKED:
            case.accept(source, own)
        return case.refuse(DirectoryReason.UPGRADE_PENDING, path=source)

    return _Case(expected, observed).decide(rules)


def missed_move(stored: ExpectedContent, wanted: Marker) -> bool:
    """Return whether a confirmed move is news to this node, which saw no deploy while it was pending."""
    return stored is None or (isinstance(stored, Marker) and stored.moves < wanted.moves)


class DirectoryContent(Struct, frozen=True):
    """The facts that the decision table uses."""

    marker: Marker | None = None
    has_content: bool = False
    in_use: bool = False


class ContentVerdict(Enum):
    """The kinds of acceptable content."""

    NEW = auto()
    CURRENT = auto()
    UNMARKED = auto()


def classify_content(
    expected: ExpectedContent,
    wanted: Marker,
    content: DirectoryContent,
    others: Collection[str] = (),
    *,
    vouched: bool = False,
    min_moves: int = 0,
) -> ContentVerdict | DirectoryReason:
    """Apply the decision table.

    `others` names the assignment's other directories. A marker with any other name predates a rename.
    """
    marker = content.marker
    generation = expected.begun if isinstance(expected, Marker | AwaitedContent) else None
    fresh = generation is not None and wanted.begun > generation
    if marker is not None:
        if not marker.has_same_owner(wanted) or marker.directory in others:
            return DirectoryReason.FOREIGN
        if fresh and not content.has_content:
            return ContentVerdict.NEW
        outdated = expected == _rejecting(marker) or marker.moves < min_moves
        if outdated and not fresh and isinstance(expected, AwaitedContent):
            return DirectoryReason.OUTDATED_COPY
        return DirectoryReason.OLD_GENERATION if marker.begun < (generation or 0) else ContentVerdict.CURRENT
    if not content.has_content:
        if generation is None or fresh:
            return ContentVerdict.NEW
        return ContentVerdict.UNMARKED if content.in_use else DirectoryReason.MISSING
    if isinstance(expected, FreshStart):
        return ContentVerdict.NEW
    needs_marker = isinstance(expected, Marker) or (isinstance(expected, AwaitedContent) and not vouched)
    return DirectoryReason.NO_MARKER if needs_marker and not content.in_use else ContentVerdict.UNMARKED


def _rejecting(copy: Marker) -> AwaitedContent:
    """Return the expectation that treats `copy` as outdated."""
    return AwaitedContent(copy.begun, copy.arrived)


class _NotAdmittedError(Exception):
    """Ends the evaluation at the first rule that fails."""

    def __init__(self, why: DirectoryProblem | ReadFailure, stop: bool = False) -> None:
        self.why, self.stop = why, stop


def _known(fact: _Fact | ReadFailure) -> _Fact:
    if isinstance(fact, ReadFailure):
        raise _NotAdmittedError(fact)
    return fact


class _Case:
    """One evaluation. It collects updates, and shows later rules the state that those updates produce."""

    def __init__(self, expected: ExpectedDirectory, observed: ObservedDirectory) -> None:
        self.expected, self.now, self.former_writer = expected, observed.now, observed.former_writer
        self.folders, self._stored = dict(observed.folders), dict(expected.stored)
        self.updates: list[StateUpdate] = []

    def decide(self, rules: Callable[[_Case], Start]) -> DirectoryDecision:
        try:
            return rules(self)
        except _NotAdmittedError as refusal:
            updates = tuple(self.updates)
            return Stop(refusal.why, updates) if refusal.stop else Hold(refusal.why, updates)

    def refuse(
        self,
        reason: DirectoryReason,
        location: str = "",
        wanted: Marker | None = None,
        *,
        path: str = "",
        stop: bool = False,
    ) -> NoReturn:
        location, wanted = location or self.expected.location, wanted or self.expected.marker
        marker = self.folders[location].marker
        found, state = marker if isinstance(marker, Marker) else None, self.state_of(wanted)
        problem = DirectoryProblem(
            reason=reason, location=location, wanted=wanted, found=found, state=state, path=path
        )
        raise _NotAdmittedError(problem, stop)

    @property
    def state(self) -> StoredState:
        return self.state_of(self.expected.marker)

    def state_of(self, dataset: Marker | None) -> StoredState:
        return self._stored.get(dataset.directory if dataset else "", StoredState())

    def marker_at(self, location: str) -> Marker | None:
        return _known(self.folders[location].marker)

    def has_content(self, location: str) -> bool:
        return _known(self.folders[location].has_content)

    def has_vanished(self, location: str) -> bool:
        return location in self.expected.created and not _known(self.folders[location].exists)

    def expect(self, dataset: Marker, content: AwaitedContent | FreshStart | OnMount) -> None:
        self.updates.append(SaveExpectation(dataset, content))
        self._stored[dataset.directory] = replace(self.state_of(dataset), content=content)

    def save_wait(self, wait: DataWait, dataset: Marker | None = None) -> None:
        dataset = dataset or self.expected.marker
        state = self.state_of(dataset)
        if dataset is not None and wait != state.wait:
            self.updates.append(SaveWait(dataset, state.wait, wait))
            self._stored[dataset.directory] = replace(state, wait=wait)

    def start_wait(self, dataset: Marker | None = None) -> None:
        wait = self.state_of(dataset or self.expected.marker).wait
        self.save_wait(replace(wait, since=wait.since or self.now), dataset)

    def drop_state(self, dataset: Marker) -> None:
        self.updates.append(DropState(dataset))
        self._stored.pop(dataset.directory, None)

    def set_marker(self, location: str, marker: Marker | None, optional: bool = False) -> None:
        self.updates.append(SetMarker(location, marker, optional))
        self.folders[location] = replace(self.folders[location], marker=marker)

    def accept(self, location: str, marker: Marker) -> None:
        self.updates.append(AcceptData(location, marker))
        self.folders[location] = replace(self.folders[location], marker=marker)
        self._stored[marker.directory] = replace(self.state_of(marker), content=marker)


# Moves


def _check_declared_move(case: _Case) -> None:
    """Wait for data that is on another node, needs an upgrade or may still be written at its source."""
    expected, own = case.expected, case.expected.marker
    awaited = isinstance(case.state.content, AwaitedContent)
    missed = own is not None and expected.moved and missed_move(case.state.content, own)
    has_writer = case.former_writer is not FormerWriter.STOPPED
    if expected.remote:
        if awaited and expected.new_location:
            _outdate_copy(case)  # it was made for a move that was reverted
        _await_data(case)
        found = case.marker_at(expected.location)
        if own and found and case.has_content(expected.location) and not found.has_same_owner(own):
            case.refuse(DirectoryReason.TARGET_OCCUPIED)
    elif has_writer or (awaited and expected.source_lost and expected.source is None):
        _await_data(case)
    if case.former_writer is FormerWriter.RUNNING:
        _outdate_copy(case)
    if expected.source is not None and expected.needs_upgrade:
        if not expected.remote:
            _check_outdated_local_copy(case)
        _await_data(case)
        case.refuse(DirectoryReason.WRITER_NOT_STOPPED if has_writer else DirectoryReason.UPGRADE_REQUIRED)
    if expected.remote:
        case.refuse(DirectoryReason.ON_OTHER_NODE, stop=case.has_content(expected.location))
    if has_writer:
        case.refuse(DirectoryReason.WRITER_NOT_STOPPED, stop=True)
    if missed:
        _await_data(case)


def _await_data(case: _Case) -> None:
    """Expect the data to be copied here, which also blocks starts at boot."""
    expected, own = case.expected, case.expected.marker
    if own is None:
        return
    case.expect(own, AwaitedContent(own.begun, _outdated_arrival(case, own)))
    if expected.source is not None:
        source = None if expected.remote else expected.source
        case.save_wait(replace(case.state.wait, source=source, vouched=False))
        if not expected.needs_upgrade:
            case.start_wait()  # copies made from now on are checked for completeness
    for sub in expected.subs:
        case.drop_state(own.for_subdirectory(sub))


def _outdated_arrival(case: _Case, own: Marker) -> int | None:
    """Return the `arrived` of the copy that stayed here when the data moved to another node."""
    stored = case.state.content
    if case.expected.source_lost or not isinstance(stored, Marker | AwaitedContent):
        return None
    if stored.begun < own.begun:
        return None  # `arrived` restarts with each generation
    if isinstance(stored, AwaitedContent):
        return stored.left
    if not case.expected.remote and stored.moves >= own.moves:
        return None
    found = case.marker_at(case.expected.location)  # possibly from an even earlier stay
    return min(stored.arrived, found.arrived) if found and found == stored else stored.arrived


def _outdate_copy(case: _Case) -> None:
    """Reject a copy that was made too early. The next copy restores the source's marker and is accepted."""
    own, location = case.expected.marker, case.expected.location
    found = case.marker_at(location) if own else None
    if found and found == own and case.state.content != _rejecting(found):
        early = replace(found, arrived=max(case.now, found.arrived + 1))
        case.expect(early, _rejecting(early))
        case.set_marker(location, early)


def _check_outdated_local_copy(case: _Case) -> None:
    """Reject a copy that remains from an earlier use of the location."""
    expected, stored = case.expected, case.state.content
    source = expected.source or case.state.wait.source
    if expected.marker is None or (source is None and not isinstance(stored, Marker)):
        return
    source = source or expected.applied_at or expected.previous
    found = None if source == expected.location else case.marker_at(expected.location)
    if found is None or found != expected.marker:
        return
    copies = (stored, case.marker_at(source) if source else None)
    has_newer = any(
        isinstance(each, Marker) and each == found and each.arrived > found.arrived for each in copies
    )
    if not has_newer and stored != _rejecting(found):
        return
    case.save_wait(replace(case.state.wait, source=source))
    case.expect(found, _rejecting(found))
    if source is not None:
        case.start_wait()
        case.refuse(DirectoryReason.OUTDATED_LOCAL_COPY, path=source, stop=not expected.needs_upgrade)


def _check_local_move(case: _Case) -> None:
    """Wait until the previous location on this node is empty, or a commit confirms the copy."""
    expected, own, target = case.expected, case.expected.marker, case.expected.location
    source, confirmed = _local_source(case), expected.source is None
    if source is None or case.folders[source].is_target or _is_foreign(case, source):
        return
    at_source = case.marker_at(source)
    if source == expected.applied_at and not expected.needs_upgrade:
        _unmark_early_copy(case, source)
    if confirmed and expected.needs_upgrade and _is_not_loaded(case, source):
        _await_data(case)
        case.refuse(DirectoryReason.UPGRADE_NOT_LOADED, path=source)
    if confirmed and case.has_content(target):
        _await_data(case)  # the marker must prove the commit's claim
        case.save_wait(replace(case.state.wait, source=source))
    elif confirmed and own and at_source and at_source.begun < own.begun:
        return  # a fresh start leaves the old data behind
    elif case.has_content(source):
        _await_data(case)
        case.start_wait()
        case.refuse(DirectoryReason.AT_OLD_LOCATION, path=source, stop=not case.folders[target].in_use)
    elif own and at_source:
        # The source is marked and empty, so the target may be empty too.
        case.drop_state(own)
        case.set_marker(source, None)


def _local_source(case: _Case) -> str | None:
    expected, target = case.expected, case.expected.location
    if expected.source is not None or expected.marker is None:
        return expected.source or expected.applied_at
    last = expected.applied_at or case.state.wait.source or expected.previous
    if last == target and expected.previous and isinstance(case.state.content, AwaitedContent):
        is_bare = not case.has_content(target) and case.marker_at(target) is None
        if is_bare and case.folders[expected.previous].marker == expected.marker:
            return expected.previous  # `place` was reverted after the copy, before any pull noticed
    return last


def _is_foreign(case: _Case, source: str) -> bool:
    """Return whether `source` holds another dataset, or is a system folder that the node never used."""
    found, own = case.marker_at(source), case.expected.marker
    if found is None:
        return _known(case.folders[source].system_files) and source != case.expected.applied_at
    return own is not None and (found.as_, found.directory) != (own.as_, own.directory)


def _unmark_early_copy(case: _Case, source: str) -> None:
    """Reject a copy made while `source` was in use, without writing to the source's possibly full disk."""
    stored, target = case.state.content, case.expected.location
    if not isinstance(stored, Marker) or case.folders[target].marker != stored:
        return
    if stored.is_identical(case.marker_at(source)) and _known(case.folders[source].has_entries):
        case.set_marker(target, None, optional=True)


def _is_not_loaded(case: _Case, source: str) -> bool:
    """Return whether a manual upgrade is incomplete. Its last step copies the marker."""
    found, target = case.marker_at(source), case.expected.location
    if found is None:
        return case.has_content(source) and not case.has_content(target)
    return found == case.expected.marker and case.marker_at(target) is None


# Content


class _UsableFolder(Struct, frozen=True):
    location: str
    wanted: Marker
    verdict: ContentVerdict | None
    """None if only the mount point can be checked."""


def _check_folders(case: _Case) -> list[_UsableFolder]:
    """Check the directory, and each subdirectory that has or had its own disk."""
    own, top = case.expected.marker, case.expected.location
    _check_exists(case, top, own)
    if own is None:
        return []
    usable = [_check_content(case, top, own, case.expected.min_moves)]
    for sub in () if usable[0].verdict is ContentVerdict.NEW else case.expected.subs:
        location, marker = f"{top}/{sub}", own.for_subdirectory(sub)
        _check_exists(case, location, marker)
        if case.state_of(marker).content is not None or _known(case.folders[location].own_disk):
            usable.append(_check_content(case, location, marker))
    return usable


def _check_exists(case: _Case, location: str, wanted: Marker | None) -> None:
    """Detect the loss of a folder that has no marker to check."""
    if case.has_vanished(location) and isinstance(case.state_of(wanted).content, FreshStart | None):
        case.refuse(DirectoryReason.VANISHED, location, wanted)


def _check_content(case: _Case, location: str, wanted: Marker, min_moves: int = 0) -> _UsableFolder:
    folder, state = case.folders[location], case.state_of(wanted)
    if isinstance(state.content, OnMount):
        if _known(folder.mount) != state.content.at:
            case.start_wait(wanted)
            case.refuse(DirectoryReason.NOT_MOUNTED, location, wanted, path=state.content.at)
        return _UsableFolder(location, wanted, None)
    has_data = isinstance(state.content, Marker | AwaitedContent)
    failures = (each.error for each in (folder.marker, folder.has_content) if isinstance(each, ReadFailure))
    if not has_data and isinstance(next(failures, None), PermissionError):
        return _UsableFolder(location, wanted, None)
    content = DirectoryContent(case.marker_at(location), case.has_content(location), folder.in_use)
    if has_data and content.marker is None and not folder.in_use and (nested := _known(folder.nested_copy)):
        case.refuse(DirectoryReason.NESTED_COPY, location, wanted, path=nested)
    others = case.expected.siblings - {wanted.directory}
    vouched = state.wait.vouched or case.expected.markers_optional
    verdict = classify_content(state.content, wanted, content, others, vouched=vouched, min_moves=min_moves)
    if isinstance(verdict, DirectoryReason):
        # While the operator is asked for a copy, nothing may write to its source.
        needs_copy = verdict is DirectoryReason.OUTDATED_COPY or (
            verdict is DirectoryReason.NO_MARKER
            and isinstance(state.content, AwaitedContent)
            and not case.expected.needs_upgrade
        )
        case.start_wait(wanted)
        case.refuse(verdict, location, wanted, stop=needs_copy)
    was_copied = verdict is ContentVerdict.CURRENT and state.wait.since is not None
    if was_copied and (copy := _known(folder.unfinished)) and not folder.in_use:
        reason = DirectoryReason.COPY_INTERRUPTED if copy.interrupted_at else DirectoryReason.COPY_RUNNING
        case.refuse(reason, location, wanted, path=copy.interrupted_at or "")
    return _UsableFolder(location, wanted, verdict)


def _accept(case: _Case, usable: list[_UsableFolder]) -> Start:
    first, repaired = len(case.updates), []
    for each in usable:
        if each.verdict is None:
            case.expect(each.wanted, OnMount(_known(case.folders[each.location].mount)))
        elif each.verdict is ContentVerdict.NEW:
            if case.marker_at(each.location) is not None:
                case.set_marker(each.location, None)  # some software initialises only an empty directory
            case.expect(each.wanted, FreshStart())
        else:
            found, state = case.marker_at(each.location), case.state_of(each.wanted)
            case.accept(each.location, _next_marker(each.wanted, found, state, case.now))
            if found is None and isinstance(state.content, Marker):
                repaired.append(each.location)
        case.save_wait(DataWait(), each.wanted)
    return Start(tuple(case.updates[:first]), tuple(case.updates[first:]), tuple(repaired))


def _next_marker(wanted: Marker, found: Marker | None, state: StoredState, now: int) -> Marker:
    """Return the marker for accepted data. Ending a wait raises `arrived`, which outdates other copies."""
    stored, arrived, moves = state.content, found.arrived if found else 0, wanted.moves
    if isinstance(stored, Marker):
        # A finished or abandoned upgrade may have left a copy that no pull has seen.
        arrived = stored.arrived + (state.wait.upgrade_target is not None)
        moves = max(moves, stored.moves)
    elif isinstance(stored, AwaitedContent):
        arrived = max(now, arrived + 1, (stored.left or 0) + 1)
    return replace(wanted, begun=max(wanted.begun, found.begun if found else 0), arrived=arrived, moves=moves)
