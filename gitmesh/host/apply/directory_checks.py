"""Looks whether a directory has the content that it had, before anything is started on it (G8).

A disk that is not mounted leaves an empty folder behind, and another one may be in its place. Both are left
as they are found: nobody writes there, changes an owner, or makes anything.
"""

from __future__ import annotations

import errno
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.marker import (
    AwaitedContent,
    ContentVerdict,
    DirectoryContent,
    ExpectedContent,
    FreshStart,
    Marker,
    classify_content,
)
from gitmesh.fsops import RootDir
from gitmesh.host.apply.copy_hints import (
    describe_marker,
    guarded,
    is_foreign,
    is_left_at,
    move_hint,
    rsync,
    upgrade_hint,
)
from gitmesh.host.apply.marked_folder import MarkedFolder, marked_folder
from gitmesh.host.fill.result import FilledAssignment, FilledDirectory, assign_command
from gitmesh.host.node import clock
from gitmesh.host.node.expectations import (
    MARKER,
    MEANT,
    NEXT_PLACE,
    QUIET,
    OnMount,
    clear_wait,
    expect,
    expected_in,
    has_marker,
    holds_anything,
    interrupted_restore_path,
    is_being_restored,
    is_same_folder,
    marker_blob,
    marker_in,
    mount_of,
    move_source,
    save_move_source,
    unmark_early_copy,
    waits_since,
)
from gitmesh.host.node.state import ManagedDirectory

_UNWRITABLE = frozenset({errno.EACCES, errno.EPERM, errno.EROFS})
_VANISHED = "the directory has disappeared; mount or restore it, or create it manually to start with no data"


class ContentGoneError(OSError):
    """What a directory had is elsewhere or gone. The text says what was found, what is expected, since when,
    and the way back."""


class OlderCopyError(ContentGoneError):
    """Its containers may run on what stays behind in a move, where all that they write is lost: they end."""


class UsableDirectory(Struct, frozen=True):
    """A folder that may be started on: what was expected, what lies there, and so whose it is."""

    folder: MarkedFolder
    expected: ExpectedContent | OnMount
    lying: DirectoryContent | None
    found: ContentVerdict


class Directories(Struct, frozen=True):
    """The directories of one assignment. `runs` tells whether one of its containers runs on the very folder
    that lies at a location; `now` is in seconds; `starts`: whether the runtime starts programs at all. All
    methods raise OSError."""

    root: RootDir
    filled: FilledAssignment
    runs: Callable[[str], bool]
    now: int
    starts: bool

    def check(self, name: str, before: Mapping[str, ManagedDirectory]) -> list[UsableDirectory]:
        """Look at a directory, and at those below it that have or had a disk of their own. `before` are the
        directories that were made, or taken as they were, by name. Raises `ContentGoneError`."""
        each = self.filled.directories[name]
        known = [before[key] for key in (name, *(f"{name}/{sub}" for sub in each.subs)) if key in before]
        self.check_latest(name, before.get(name))
        self._check_brought(name, before.get(name))
        gone = {directory.location for directory in known if not self.root.exists(directory.location)}
        top = marked_folder(each)
        if top is None:
            if each.location in gone:  # a place that it has left is to be gone
                raise ContentGoneError(_VANISHED)
            return []
        allowed = [self._look(top, top.location in gone)]
        if allowed[0].found is not ContentVerdict.BEGINS:
            for below in self._below(each):
                if expected_in(self.root, below.kept) is not None or self._is_apart(each, below):
                    allowed.append(self._look(below, below.location in gone))
                elif below.location in gone:
                    raise ContentGoneError(_VANISHED)
        return allowed

    def keep(self, allowed: Collection[UsableDirectory]) -> Iterator[str]:
        """Expect from here on what may be started on, and mark it; returns markers that somebody had taken
        away."""
        for each in allowed:
            folder, marker = each.folder, None if each.lying is None else each.lying.marker
            if each.lying is None:
                expect(self.root, folder.kept, self._mount(folder))
            elif each.found is ContentVerdict.BEGINS:
                if marker is not None:
                    # Some software begins in an empty folder alone.
                    self.root.remove(f"{folder.location}/{MARKER}")
                expect(self.root, folder.kept, FreshStart())
            else:
                begun = max(folder.marker.begun, 0 if marker is None else marker.begun)
                moves = max(
                    folder.marker.moves, each.expected.moves if isinstance(each.expected, Marker) else 0
                )
                wanted = replace(folder.marker, begun=begun, arrived=self._arrived(each), moves=moves)
                self._mark(folder, wanted, marker)
                if marker is None and isinstance(each.expected, Marker):
                    yield f"{folder.location}/{MARKER}"
            clear_wait(self.root, folder.kept)

    def _arrived(self, each: UsableDirectory) -> int:
        """When a wait for its content last ended: from then on every other copy is an older one."""
        if isinstance(each.expected, Marker):
            # An upgrade ends or is given up, maybe after a copy that no pull has seen.
            return each.expected.arrived + self.root.exists(f"{each.folder.kept}/{NEXT_PLACE}")
        had = 0 if each.lying is None or each.lying.marker is None else each.lying.marker.arrived
        if isinstance(each.expected, AwaitedContent):
            return max(self.now, had + 1, (each.expected.left or 0) + 1)
        return had

    def await_content(self, name: str) -> None:
        """The directory's content is elsewhere, and expected here from now on."""
        each = self.filled.directories[name]
        folder = marked_folder(each)
        if folder is not None:
            expect(self.root, folder.kept, AwaitedContent(folder.marker.begun, self._left(each, folder)))
            if each.moving is not None:
                here = each.moving.node == node_of(self.filled.id)
                save_move_source(self.root, folder.kept, each.moving.location if here else None)
                self.root.remove(f"{folder.kept}/{MEANT}")  # it was said of another wait
            if each.moving is not None and each.earlier is None:
                # `moved` may be said of a copy that broke off, so each is looked at as a restore is.
                waits_since(self.root, folder.kept, self.now)
            for below in self._below(each):
                self.root.remove_tree(below.kept)

    def await_upgrade(self, name: str, runs_on: bool) -> str:
        """Where a person is to bring a directory's data to another version, and it is in use on this machine:
        let its old place be started on until the new one has its marker, and say how it stands. Else
        empty. `runs_on`: whether the node still has the containers of the old version."""
        each = self.filled.directories[name]
        folder, origin = marked_folder(each), each.moving
        if folder is None or origin is None or each.earlier is None or each.unstopped is not None:
            return ""
        own, note = expected_in(self.root, folder.kept), f"{folder.kept}/{NEXT_PLACE}"
        if origin.node != node_of(self.filled.id) or not isinstance(own, Marker):
            return ""
        place = self.root.shown(each.location).encode()
        noted = self.root.read_if_there(note)
        if noted not in (None, place) and marker_in(self.root, origin.location) == own:
            # What was brought to the place of an earlier commit is an older copy from here on.
            own = replace(own, arrived=own.arrived + 1)
            self._mark(replace(folder, location=origin.location), own, None)
            clear_wait(self.root, folder.kept)
        if noted != place:
            self.root.write(note, place)
        there, old = marker_in(self.root, each.location), self.root.shown(origin.location)
        say = f"confirm the move: {assign_command(self.filled.id, f'--moved {name}')}"
        if there is not None and marker_blob(there) == marker_blob(own):
            return f"has the marker from {old}, so version {each.earlier} will not start again; {say}"
        self._check_old_place(MarkedFolder(origin.location, own, folder.subs, folder.fresh))
        older = "holds an older copy; move it away unless you want to roll back to it; " * (there == own)
        last = f"copy the file {MARKER} here as the last step"
        steps = f"the service does not start until you do that or revert the upgrade; {last}"
        if runs_on:
            steps = (
                f"version {each.earlier} is still running, so stop it before you dump its data, and {last}, "
                "which prevents it from starting again"
            )
        hint = upgrade_hint(each.earlier, self.filled.id)
        return f"{older}its data in {old} {hint}; {steps}; then {say}"

    def check_still_there(self, name: str, last: ManagedDirectory | None) -> None:
        """Raises `ContentGoneError` where a directory has lost its content at the place where it was `last`
        made, which is where an old version runs on with it."""
        each = self.filled.directories[name]
        folder = marked_folder(each)
        if folder is not None and isinstance(own := expected_in(self.root, folder.kept), Marker):
            location = (last or each.moving or each).location
            self._look(MarkedFolder(location, own, folder.subs, folder.fresh), gone=False)

    def _check_old_place(self, old: MarkedFolder) -> None:
        """Raises `ContentGoneError` where the data that is to be upgraded is not there any more."""
        try:
            lying = self._look(old, gone=False).lying
        except ContentGoneError as gone:
            raise ContentGoneError(
                f"its data must come from {self.root.shown(old.location)}: {gone}"
            ) from None
        if lying is not None and lying.marker is None:
            self._mark(old, old.marker, None)

    def was_awaited(self, name: str) -> bool:
        """Whether this node waits for a directory's content, or did when it last had the assignment."""
        folder = marked_folder(self.filled.directories[name])
        return folder is not None and isinstance(expected_in(self.root, folder.kept), AwaitedContent)

    def check_latest(self, name: str, last: ManagedDirectory | None) -> None:
        """Raises `ContentGoneError` where a directory gets a place on this machine at which an older copy
        lies: one whose marker has arrived before the latest did. `last` is what it was made as before."""
        each = self.filled.directories[name]
        folder = marked_folder(each)
        if folder is None:
            return
        before = expected_in(self.root, folder.kept)
        origin = move_source(self.root, folder.kept) if each.moving is None else each.moving.location
        if origin is None and not isinstance(before, Marker):
            return
        origin = origin or (each.left if last is None else last.location)
        there = None if origin == each.location else marker_in(self.root, each.location)
        if there is None or there != folder.marker:
            return
        known = (before, None if origin is None else marker_in(self.root, origin))
        latest = max((one.arrived for one in known if isinstance(one, Marker) and one == there), default=0)
        if there.arrived >= latest and before != AwaitedContent(there.begun, there.arrived):
            return
        save_move_source(self.root, folder.kept, origin)
        expect(self.root, folder.kept, AwaitedContent(there.begun, there.arrived))
        if origin is not None:
            raise (OlderCopyError if each.earlier is None else ContentGoneError)(
                f"holds an older copy {self._since(folder)}, {self._or_latest(name, folder, origin)}"
            )

    def _or_latest(self, name: str, folder: MarkedFolder, origin: str) -> str:
        """How the older copy comes to count, and how the latest takes its place."""
        each = self.filled.directories[name]
        marker = shlex.quote(self.root.shown(f"{each.location}/{MARKER}"))
        say = "" if each.moving is None else f", and {assign_command(self.filled.id, f'--moved {name}')}"
        if each.earlier is None:
            how = move_hint(self.root, origin, each.location, taken=True)
            meant = self._this_is_it(folder)
            if each.moving is not None:
                meant = (
                    f"{assign_command(self.filled.id, f'--moved {name}')}, then see status for the last step"
                )
            return f"left from an earlier use of this location; to use that copy: {meant}; otherwise {how}"
        old = self.root.shown(origin)
        meant = guarded(self.root, f"cp -a {shlex.quote(f'{old}/{MARKER}')} {marker}")
        return (
            f"left from an earlier attempt or from before an upgrade; to use that copy: {meant}{say}; "
            f"otherwise move it away: the current data in {old} {upgrade_hint(each.earlier, self.filled.id)}"
        )

    def missed_its_move(self, name: str) -> bool:
        """Whether a directory came from another machine, and this node saw no deploy in which it was moving:
        it was never here, or has been elsewhere since it was."""
        folder = marked_folder(self.filled.directories[name])
        if folder is None or not folder.moved:
            return False
        return folder.has_moved_since(expected_in(self.root, folder.kept))

    def outdate(self, name: str) -> None:
        """Its service still runs where it comes from, so that what was copied by now is an older copy. The
        next one brings the other machine's marker again, and is told by that."""
        folder = marked_folder(self.filled.directories[name])
        there = None if folder is None else marker_in(self.root, folder.location)
        if folder is None or there is None or there != folder.marker:
            return
        if expected_in(self.root, folder.kept) != AwaitedContent(there.begun, there.arrived):
            early = replace(there, arrived=max(self.now, there.arrived + 1))
            expect(self.root, folder.kept, AwaitedContent(early.begun, early.arrived))
            self.root.write(f"{folder.location}/{MARKER}", marker_blob(early), 0o444)

    def _left(self, each: FilledDirectory, folder: MarkedFolder) -> int | None:
        """The `arrived` of what it had here before it moved to another machine. Nothing is copied from one
        that is lost, and any backup may take its place. What began anew since counts `arrived` from nothing
        again, and is told from the copy that stayed by `begun`."""
        before = expected_in(self.root, folder.kept)
        if each.lost or (isinstance(before, Marker | AwaitedContent) and before.begun < folder.marker.begun):
            return None
        if isinstance(before, AwaitedContent):
            return before.left
        returns = each.moving is not None and each.moving.node != node_of(self.filled.id)
        if not isinstance(before, Marker):
            return None
        if not (returns or before.moves < folder.marker.moves):
            return None
        there = marker_in(self.root, each.location)  # it may have had this place before its last one here
        return min(before.arrived, there.arrived) if there is not None and there == before else before.arrived

    def check_free(self, name: str) -> None:
        """Its content is to be copied here. Raises `ContentGoneError` where it would be mixed with
        another's."""
        each = self.filled.directories[name]
        there, own = marker_in(self.root, each.location), each.marker
        if there is None or own is None or not self._holds_anything(each):
            return
        if (there.mesh, there.as_) != (own.mesh, own.as_):
            raise ContentGoneError(
                f"holds {describe_marker(there, own.mesh)}, but is the destination for "
                f"{describe_marker(own)}; move the existing content away, or choose another place: gitmesh "
                f"place {self.filled.id} {name} PATH"
            )

    def has_older(self, name: str) -> bool:
        """Whether what it had when it was here before still lies there: earlier releases made no marker."""
        return self._holds_anything(self.filled.directories[name])

    def mark_working(self) -> None:
        """Mark what began and works by now. One that is empty is as it should be where its software runs on
        it."""
        for each in self.filled.directories.values():
            top = marked_folder(each)
            apart = [below for below in self._below(each) if self._is_apart(each, below)]
            for folder in () if top is None else (top, *apart):
                if isinstance(expected_in(self.root, folder.kept), FreshStart) and (
                    holds_anything(self.root, folder.location, folder.subs) or self.runs(folder.location)
                ):
                    self._mark(folder, folder.marker, None)

    def _mark(self, folder: MarkedFolder, wanted: Marker, there: Marker | None) -> None:
        """Write the marker, then expect it: what a kill leaves of this is found again."""
        if there is None or marker_blob(wanted) != marker_blob(there):
            try:
                self.root.write(f"{folder.location}/{MARKER}", marker_blob(wanted), 0o444)
            except OSError as error:
                if error.errno not in _UNWRITABLE:
                    raise
                expect(self.root, folder.kept, self._mount(folder))
                return
        expect(self.root, folder.kept, wanted)

    def _check_brought(self, name: str, last: ManagedDirectory | None) -> None:
        """Its data may be at an earlier place on this machine. Of a copy nobody knows whether it is whole: it
        counts once nothing is left there, or a commit says so."""
        each = self.filled.directories[name]
        folder = marked_folder(each)
        was = (
            last.location if last else (move_source(self.root, folder.kept) or each.left) if folder else None
        )
        if was == each.location and self.was_awaited(name) and is_left_at(self.root, each):
            was = each.left  # a `place` was taken back after the copy, before any pull saw that
        said, origin = each.moving is None, was if each.moving is None else each.moving.location
        if origin is None or is_same_folder(self.root, origin, each.location):
            return
        if is_foreign(self.root, origin, each.marker, last.location if last else None):
            return
        if folder is not None and not folder.upgraded and last is not None and last.location == origin:
            unmark_early_copy(self.root, folder.kept, origin, each.location)
        if said and each.earlier is not None and self._is_not_loaded(each, origin):
            self.await_content(name)
            raise ContentGoneError(
                f"its data in {self.root.shown(origin)} {upgrade_hint(each.earlier, self.filled.id)}, then "
                f"copy the file {MARKER} here"
            )
        if said and self._holds_anything(each):
            self.await_content(name)  # a commit says that it is here, which its marker has to show
            if folder is not None:
                save_move_source(self.root, folder.kept, origin)
            return
        if said and self._began_anew(each, origin):
            return
        if holds_anything(self.root, origin, each.subs):
            self.await_content(name)
            if said and folder is not None:
                waits_since(self.root, folder.kept, self.now)
            moved = "" if said else assign_command(self.filled.id, f"--moved {name}")
            how = move_hint(self.root, origin, each.location, self._holds_anything(each), moved)
            raise ContentGoneError(how) if self.runs(each.location) else OlderCopyError(how)
        there = marker_in(self.root, origin)
        if there is not None and folder is not None and there.as_ == folder.marker.as_:
            # It was empty there, and as it should be: so it may be here.
            self.root.remove_tree(folder.kept)
            self.root.remove(f"{origin}/{MARKER}")

    def _began_anew(self, each: FilledDirectory, origin: str) -> bool:
        """Whether a commit said `fresh` since it was at `origin`, so that nothing is brought along."""
        marker = marker_in(self.root, origin)
        return marker is not None and each.marker is not None and marker.begun < each.marker.begun

    def _is_not_loaded(self, each: FilledDirectory, origin: str) -> bool:
        """Whether the data at `origin` is still to be loaded, or is being so: its marker is brought last."""
        marker = marker_in(self.root, origin)
        if marker is None:
            return holds_anything(self.root, origin, each.subs) and not self._holds_anything(each)
        return marker == each.marker and marker_in(self.root, each.location) is None

    def _holds_anything(self, each: FilledDirectory) -> bool:
        return holds_anything(self.root, each.location, each.subs)

    # --- a look ----------------------------------------------------------------------------------------

    def _below(self, each: FilledDirectory) -> Iterator[MarkedFolder]:
        if each.marker is not None:
            for sub in each.subs:
                marker = replace(each.marker, directory=f"{each.marker.directory}/{sub}")
                yield MarkedFolder(f"{each.location}/{sub}", marker, (), each.fresh)

    def _is_apart(self, each: FilledDirectory, below: MarkedFolder) -> bool:
        """Whether it is on a disk of its own."""
        above, found = self.root.stat(each.location), self.root.stat(below.location)
        return above is not None and found is not None and above.st_dev != found.st_dev

    def _look(self, folder: MarkedFolder, gone: bool) -> UsableDirectory:
        expected = expected_in(self.root, folder.kept)
        if isinstance(expected, OnMount):
            if self._mount(folder) != expected:
                raise ContentGoneError(
                    f"nothing has been mounted at {expected.at} {self._since(folder)}; mount the disk"
                )
            return UsableDirectory(folder, expected, None, ContentVerdict.GOES_ON)
        if gone and not isinstance(expected, Marker | AwaitedContent):
            raise ContentGoneError(_VANISHED)
        try:
            marker = marker_in(self.root, folder.location)
            more = holds_anything(self.root, folder.location, folder.subs)
        except PermissionError:
            if isinstance(expected, Marker | AwaitedContent):
                raise
            return UsableDirectory(folder, expected, None, ContentVerdict.GOES_ON)
        content = DirectoryContent(marker, more, marker is None and not gone and self.runs(folder.location))
        if marker is None and not content.runs and isinstance(expected, Marker | AwaitedContent):
            self._check_depth(folder)
        # Where no commit can say `fresh`, it may come from a node of 0.1.0, which made no markers.
        vouched = not folder.fresh or self.root.exists(f"{folder.kept}/{MEANT}")
        others, least = self._others(folder), folder.least_moves
        found = classify_content(expected, folder.marker, content, others, vouched=vouched, least_moves=least)
        if found is ContentVerdict.GOES_ON:
            self._check_restored(folder, expected)
        if found in (ContentVerdict.BEGINS, ContentVerdict.GOES_ON, ContentVerdict.UNMARKED):
            return UsableDirectory(folder, expected, content, found)
        # While a copy is asked for, nothing may write to the place that it is to come from.
        copy = (
            found is ContentVerdict.DOUBTED and isinstance(expected, AwaitedContent) and not folder.upgraded
        )
        raise (OlderCopyError if copy or found is ContentVerdict.LEFT else ContentGoneError)(
            self._mismatch_message(folder, expected, content, found)
        )

    def _check_depth(self, folder: MarkedFolder) -> None:
        """`cp -a`, `rsync` without a last slash and `tar` leave a copy below the place that was meant. Its
        software would begin anew beside it."""
        for name in (*self.root.entries(folder.location), folder.location.strip("/")):
            below = f"{folder.location}/{name}"
            if has_marker(self.root, below, folder.marker):
                raise ContentGoneError(move_hint(self.root, below, folder.location, taken=False))

    def _check_restored(self, folder: MarkedFolder, expected: ExpectedContent) -> None:
        """A restore may bring the marker first, and still go on or have broken off."""
        written = self.starts and is_being_restored(self.root, folder.location, folder.kept, self.now)
        last = None if written else interrupted_restore_path(self.root, folder.location, folder.kept)
        if not (written or last) or self.runs(folder.location):
            return
        if written:
            raise ContentGoneError(
                f"being restored: the service starts after {QUIET} seconds without writes to this directory"
            )
        marker = shlex.quote(self.root.shown(f"{folder.location}/{MARKER}"))
        raise ContentGoneError(
            f"the restore appears to have been interrupted at {str(last)!r}; run it "
            f"again{self._or_copy(folder, expected)}; if the data is complete: chmod 444 {marker} && touch "
            f"{marker}"
        )

    def _others(self, folder: MarkedFolder) -> set[str]:
        tops = filter(None, map(marked_folder, self.filled.directories.values()))
        below = (each for one in self.filled.directories.values() for each in self._below(one))
        return {each.marker.directory for each in (*tops, *below)} - {folder.marker.directory}

    def _mount(self, folder: MarkedFolder) -> OnMount:
        return OnMount(mount_of(self.root.path / folder.location.lstrip("/")))

    # --- what there is to say --------------------------------------------------------------------------

    def _since(self, folder: MarkedFolder) -> str:
        return f"since {clock.format_utc(waits_since(self.root, folder.kept, self.now))}"

    def _mismatch_message(
        self,
        folder: MarkedFolder,
        expected: ExpectedContent,
        content: DirectoryContent,
        found: ContentVerdict,
    ) -> str:
        """What was found, what is expected, since when, and the way back."""
        since, wanted = self._since(folder), describe_marker(folder.marker)
        came, here = folder.came, self.root.shown(folder.location)
        if found is ContentVerdict.GONE:
            lies = "empty" if self.root.exists(folder.location) else "missing"
            bring = "mount or restore it"
            if isinstance(expected, AwaitedContent):
                bring = f"copy or restore it{self._or_copy(folder, expected)}"
            return f"{lies} {since}, but {wanted} is expected; {bring}; {self._anew(folder)}"
        there = shlex.quote(self.root.shown(f"{folder.location}/{MARKER}"))
        if found is ContentVerdict.LEFT:
            source = f"its previous node (`gitmesh purge` lists it): copy the data here, including {MARKER}"
            if came is not None:
                source = f"{came.node}: {rsync(self.root, came, here)}"
            return (
                "holds an older copy, taken before the service stopped on its previous node, and has been "
                f"waiting {since} for {wanted} from {source}; if the service never ran there: "
                f"{self._this_is_it(folder)}"
            )
        holds = {
            ContentVerdict.ANOTHERS: ""
            if content.marker is None
            else describe_marker(content.marker, folder.marker.mesh),
            ContentVerdict.OLDER: f"the data of {wanted} from before its fresh start",
            ContentVerdict.DOUBTED: "content without a marker",
        }[found]
        if isinstance(expected, Marker):
            mark = f"cp {shlex.quote(self.root.shown(folder.kept))}/expected {there}"
            ways = (
                f"mount or restore the expected data; if this is the correct data: {guarded(self.root, mark)}"
            )
        elif found is ContentVerdict.DOUBTED:
            ways = (
                "the copy may be incomplete or outdated; copy or restore all of the data, including "
                f"{MARKER}{self._or_copy(folder, expected)}; if this is the correct data: "
                f"{self._this_is_it(folder)}"
            )
        else:
            ways = f"mount or restore the expected data; to use this data instead: {self._this_is_it(folder)}"
        return f"holds {holds} {since}, but {wanted} is expected; {ways}"

    def _or_copy(self, folder: MarkedFolder, expected: ExpectedContent) -> str:
        """The copy from where a commit says that it came. A machine that takes another's place waits too, and
        what is there is older than a backup: hence the "if"."""
        if not isinstance(expected, AwaitedContent) or folder.upgraded:
            return ""
        origin, came = move_source(self.root, folder.kept), folder.came
        if origin not in (None, folder.location) and holds_anything(self.root, str(origin), folder.subs):
            taken = self.root.exists(folder.location)
            return (
                "; if the move was never completed, "
                f"{move_hint(self.root, str(origin), folder.location, taken)}"
            )
        if came is None:
            return ""
        copy = rsync(self.root, came, self.root.shown(folder.location))
        return f"; if the copy from {came.node} was never completed: {copy}"

    def _this_is_it(self, folder: MarkedFolder) -> str:
        """The command by which a person says that what lies there is the data. It writes nothing there: on
        some network disks nobody may."""
        there, meant = (
            shlex.quote(self.root.shown(each))
            for each in (f"{folder.location}/{MARKER}", f"{folder.kept}/{MEANT}")
        )
        return guarded(self.root, f"rm -f {there} && touch {meant}")

    def _anew(self, folder: MarkedFolder) -> str:
        if folder.fresh:
            return f"to start with no data, run in the mesh repository: {folder.fresh}"
        return f"to start with no data: rm -r {shlex.quote(self.root.shown(folder.kept))}"
