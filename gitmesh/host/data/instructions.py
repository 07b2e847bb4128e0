"""Explain to an operator why a directory was not admitted, and how to fix that."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct

from gitmesh.core.data.admission_types import (
    DirectoryProblem,
    DirectoryReason,
)
from gitmesh.core.data.marker import AwaitedContent, Marker
from gitmesh.core.model.record import DataOrigin
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.data import store
from gitmesh.host.data.copy_hints import (
    copies_aside,
    copy_hint,
    describe_marker,
    guarded,
    last_place,
    move_hint,
    rsync,
    upgrade_hint,
    with_earlier_places,
)
from gitmesh.host.data.observe import is_awaited
from gitmesh.host.fill.result import (
    FilledAssignment,
    FilledDirectory,
    assign_command,
)
from gitmesh.host.node import clock
from gitmesh.host.node.markers import (
    MARKER,
    QUIET,
    holds_anything,
)


class DirectoryInstructions(Struct, frozen=True):
    """The messages for a problem with directory `name`. Methods read the disk and may raise OSError."""

    root: RootDir
    filled: FilledAssignment
    name: str
    problem: DirectoryProblem

    def describe(self) -> str:
        """Return the problem and its fix."""
        root, path = self.root, self.problem.path
        messages: dict[DirectoryReason, Callable[[], str]] = {
            DirectoryReason.VANISHED: lambda: (
                "the directory has disappeared; mount or restore it, or create it manually to start with no "
                "data"
            ),
            DirectoryReason.NOT_MOUNTED: lambda: (
                f"nothing has been mounted at {path} {self._since}; mount the disk"
            ),
            DirectoryReason.MISSING: self._missing,
            DirectoryReason.FOREIGN: self._wrong_content,
            DirectoryReason.NO_MARKER: self._wrong_content,
            DirectoryReason.OLD_GENERATION: self._wrong_content,
            DirectoryReason.WRITER_NOT_STOPPED: lambda: str(self._directory.unstopped),
            DirectoryReason.ON_OTHER_NODE: self._on_other_node,
            DirectoryReason.AT_OLD_LOCATION: self._at_old_location,
            DirectoryReason.TARGET_OCCUPIED: self._target_occupied,
            DirectoryReason.OUTDATED_COPY: self._outdated_copy,
            DirectoryReason.OUTDATED_LOCAL_COPY: self._outdated_local_copy,
            DirectoryReason.NESTED_COPY: lambda: move_hint(root, path, self.problem.location, taken=False),
            DirectoryReason.COPY_RUNNING: lambda: (
                f"being restored: the service starts after {QUIET} seconds without writes to this directory"
            ),
            DirectoryReason.COPY_INTERRUPTED: self._copy_interrupted,
            DirectoryReason.UPGRADE_PENDING: self._upgrade_pending,
            DirectoryReason.UPGRADE_REQUIRED: self._upgrade_required,
            DirectoryReason.UPGRADE_NOT_LOADED: lambda: (
                f"its {self._old_version}, then copy the file {MARKER} here"
            ),
            DirectoryReason.UPGRADE_UNCONFIRMED: lambda: (
                f"has the marker from {root.shown(path)}, so version {self._directory.earlier} will not "
                f"start again; confirm the move: {self._confirm}"
            ),
        }
        return messages[self.problem.reason]()

    def describe_upgrade(self, still_running: bool) -> str:
        """Describe a result of `admit_upgrade`, given whether the old version is still running."""
        if self.problem.reason is DirectoryReason.UPGRADE_PENDING:
            return self._upgrade_pending(still_running)
        if self.problem.reason is DirectoryReason.UPGRADE_UNCONFIRMED:
            return self.describe()
        return f"its data must come from {self._shown}: {self.describe()}"

    def with_other_locations(self, message: str, last: str) -> str:
        """Prefix `message` with other locations that may hold the data, such as the `last` applied one."""
        root, each = self.root, self._directory
        with suppress(OSError, PathEscapeError):
            message = last_place(root, each, last) + copies_aside(root, each) + message
        with suppress(OSError, PathEscapeError):
            if each.unconfirmed and each.unstopped is None and is_awaited(root, each):
                shown = root.shown(each.location)
                return with_earlier_places(
                    root, self.filled.id, self.name, each=each, location=shown, why=message
                )
        return message

    @property
    def _directory(self) -> FilledDirectory:
        return self.filled.directories[self.name]

    @property
    def _shown(self) -> str:
        return self.root.shown(self.problem.location)

    @property
    def _marker_file(self) -> str:
        return shlex.quote(f"{self._shown}/{MARKER}")

    @property
    def _wanted(self) -> Marker:
        assert self.problem.wanted is not None
        return self.problem.wanted

    @property
    def _state_folder(self) -> str:
        return self.root.shown(store.state_folder(self._wanted))

    @property
    def _since(self) -> str:
        return f"since {clock.format_utc(self.problem.state.wait.since or 0)}"

    @property
    def _confirm(self) -> str:
        return assign_command(self.filled.id, f"--moved {self.name}")

    @property
    def _vouch(self) -> str:
        """The command that accepts the content. It creates no file on the data's disk, which may fail."""
        vouched = shlex.quote(f"{self._state_folder}/{store.VOUCHED}")
        return guarded(self.root, f"rm -f {self._marker_file} && touch {vouched}")

    @property
    def _came_from(self) -> DataOrigin | None:
        each = self._directory
        return each.came if each.moved and not each.lost else None

    @property
    def _old_version(self) -> str:
        hint = upgrade_hint(self._directory.earlier or "", self.filled.id)
        return f"data in {self.root.shown(self.problem.path)} {hint}"

    def _or_finish_move(self) -> str:
        """Offer the copy conditionally: for a replaced machine, the source is older than a backup."""
        state, location, each = self.problem.state, self.problem.location, self._directory
        if not isinstance(state.content, AwaitedContent) or each.earlier is not None:
            return ""
        source = state.wait.source
        if source and source != location and holds_anything(self.root, source, each.subs):
            hint = move_hint(self.root, source, location, self.root.exists(location))
            return f"; if the move was never completed, {hint}"
        if came := self._came_from:
            return (
                f"; if the copy from {came.node} was never completed: {rsync(self.root, came, self._shown)}"
            )
        return ""

    def _missing(self) -> str:
        found = "empty" if self.root.exists(self.problem.location) else "missing"
        verb = "copy" if isinstance(self.problem.state.content, AwaitedContent) else "mount"
        return (
            f"{found} {self._since}, but {describe_marker(self._wanted)} is expected; {verb} or restore "
            f"it{self._or_finish_move()}; to start with no data, run in the mesh repository: "
            f"{self._directory.fresh}"
        )

    def _wrong_content(self) -> str:
        found, wanted = self.problem.found, describe_marker(self._wanted)
        holds = describe_marker(found, self._wanted.mesh) if found else "content without a marker"
        if self.problem.reason is DirectoryReason.OLD_GENERATION:
            holds = f"the data of {wanted} from before its fresh start"
        if isinstance(self.problem.state.content, Marker):
            mark = guarded(self.root, f"cp {shlex.quote(self._state_folder)}/expected {self._marker_file}")
            fix = f"mount or restore the expected data; if this is the correct data: {mark}"
        elif found is None:
            fix = (
                "the copy may be incomplete or outdated; copy or restore all of the data, including "
                f"{MARKER}{self._or_finish_move()}; if this is the correct data: {self._vouch}"
            )
        else:
            fix = f"mount or restore the expected data; to use this data instead: {self._vouch}"
        return f"holds {holds} {self._since}, but {wanted} is expected; {fix}"

    def _on_other_node(self) -> str:
        each = self._directory
        if each.unstopped or each.moving is None:
            return str(each.unstopped)
        older = holds_anything(self.root, each.location, each.subs)
        return copy_hint(
            self.root,
            self.filled.id,
            self.name,
            origin=each.moving,
            location=self._shown,
            older=older,
            each=each,
        )

    def _at_old_location(self) -> str:
        each = self._directory
        taken = holds_anything(self.root, each.location, each.subs)
        return move_hint(
            self.root, self.problem.path, each.location, taken, self._confirm if each.moving else ""
        )

    def _target_occupied(self) -> str:
        assert self.problem.found is not None
        return (
            f"holds {describe_marker(self.problem.found, self._wanted.mesh)}, but is the destination for "
            f"{describe_marker(self._wanted)}; move the existing content away, or choose another place: "
            f"gitmesh place {self.filled.id} {self.name} PATH"
        )

    def _outdated_copy(self) -> str:
        source = f"its previous node (`gitmesh purge` lists it): copy the data here, including {MARKER}"
        if came := self._came_from:
            source = f"{came.node}: {rsync(self.root, came, self._shown)}"
        return (
            "holds an older copy, taken before the service stopped on its previous node, and has been "
            f"waiting {self._since} for {describe_marker(self._wanted)} from {source}; if the service never "
            f"ran there: {self._vouch}"
        )

    def _outdated_local_copy(self) -> str:
        each, source = self._directory, self.problem.path
        if each.earlier is None:
            cause = "an earlier use of this location"
            use = f"{self._confirm}, then see status for the last step" if each.moving else self._vouch
            fix = move_hint(self.root, source, each.location, taken=True)
        else:
            cause = "an earlier attempt or from before an upgrade"
            marker = shlex.quote(self.root.shown(f"{source}/{MARKER}"))
            use = guarded(self.root, f"cp -a {marker} {self._marker_file}")
            use += f", and {self._confirm}" if each.moving else ""
            fix = f"move it away: the current {self._old_version}"
        return (
            f"holds an older copy {self._since}, left from {cause}; to use that copy: {use}; otherwise {fix}"
        )

    def _copy_interrupted(self) -> str:
        return (
            f"the restore appears to have been interrupted at {self.problem.path!r}; run it "
            f"again{self._or_finish_move()}; if the data is complete: chmod 444 {self._marker_file} && touch "
            f"{self._marker_file}"
        )

    def _upgrade_pending(self, still_running: bool = False) -> str:
        older, last = "", f"copy the file {MARKER} here as the last step"
        if self.problem.found == self.problem.state.content:
            older = "holds an older copy; move it away unless you want to roll back to it; "
        steps = f"the service does not start until you do that or revert the upgrade; {last}"
        if still_running:
            steps = (
                f"version {self._directory.earlier} is still running, so stop it before you dump its data, "
                f"and {last}, which prevents it from starting again"
            )
        return f"{older}its {self._old_version}; {steps}; then confirm the move: {self._confirm}"

    def _upgrade_required(self) -> str:
        source, hint = self._directory.moving, upgrade_hint(self._directory.earlier or "")
        assert source is not None
        return (
            f"its data in {source.location} on {source.node} {hint}; the service does not start, even at "
            f"boot, until you do that or revert the upgrade; then confirm the move: {self._confirm}"
        )
