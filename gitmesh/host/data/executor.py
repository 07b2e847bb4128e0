"""Carry out this node's steps of a transfer. Moves, restores and upgrades differ only in their drivers.

A step is journalled after its work, so a kill repeats the step. An outcome is journalled before its clean-up,
so a kill cannot change the outcome.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.handover import OUTCOMES, Enter, next_step
from gitmesh.core.model.transfer import Part, Storage, Transfer, TransferProgress
from gitmesh.core.model.transfer import TransferPhase as Phase
from gitmesh.fsops import RootDir, make_directory, write
from gitmesh.host.data import fence
from gitmesh.host.data.drivers import rsync
from gitmesh.host.data.drivers.base import PartContext, SourceDriver, TargetDriver, TransferError
from gitmesh.host.data.journal import (
    TRANSFERS,
    VOLATILE,
    TransferJournal,
    begin_journal,
    load_journals,
    remove_journal,
    save_journal,
)
from gitmesh.host.node.data_lock import data_lock
from gitmesh.host.node.home import BusyError
from gitmesh.host.node.programs import ContainerError

RemoteExports = Mapping[str, tuple[rsync.RsyncOrigin, int]]
"""The origin and size of each part that another node offers, by name."""


class Executor(Struct, kw_only=True):
    """One transfer on `node`. The caller must hold the application's `data_lock`.

    `source` and `target` create a part's drivers. `source` returns None if the target reads the data itself.
    """

    root: RootDir
    node: str
    journal: TransferJournal
    source: Callable[[PartContext], SourceDriver | None]
    target: Callable[[PartContext], TargetDriver]
    doing: Callable[[str], None]

    @property
    def transfer(self) -> Transfer:
        return self.journal.transfer

    @property
    def incoming(self) -> list[Part]:
        return [each for each in self.transfer.parts if each.target.node == self.node]

    @property
    def outgoing(self) -> list[Part]:
        """Return the parts that other nodes fetch from this node."""
        return [each for each in self.transfer.parts if each.source.node == self.node != each.target.node]

    @property
    def daemon_home(self) -> Path:
        return self.root.path / VOLATILE / self.transfer.id / "rsync"

    def enter(self, step: Enter, remote: RemoteExports, now: int) -> None:
        """Do the work of a phase and journal the phase. Call `settle` after an outcome."""
        match step.phase:
            case Phase.PREPARING:
                progress = TransferProgress(attempt=self.journal.progress.attempt + 1)
                fresh = replace(self.journal, progress=progress, started=now, settled=False)
                begin_journal(self.root, fresh)
                self.journal = fresh
            case Phase.OFFERED | Phase.RELEASED:
                for part, final in _round(self.outgoing, is_bulk=step.phase is Phase.OFFERED):
                    self._offer(part, final=final)
            case Phase.READY | Phase.STAGED:
                for part, final in _round(self.incoming, is_bulk=step.phase is Phase.READY):
                    self._receive(part, remote, final=final)
            case Phase.STOPPED if self.journal.writers:
                fence.stop_writers(self.root, self.transfer, self.journal.writers)
            case Phase.PROMOTED:
                for part in self.incoming:
                    if kept := self.target(self.context(part)).promote():
                        self.record(kept={**self.journal.progress.kept, part.name: kept})
        self.record(phase=step.phase, error=step.why)

    def record(self, **progress: Any) -> None:
        """Journal changed fields of the node's progress."""
        self._save(progress=replace(self.journal.progress, **progress))

    def record_export(self, part: Part, folder: Path, size: int) -> None:
        self._save(exports={**self.journal.exports, part.name: (str(folder.absolute()), size)})

    def settle(self) -> None:
        """Clean up after an outcome. Unless the transfer is done, the application resumes."""
        phase = self.journal.progress.phase
        if phase in OUTCOMES and not self.journal.settled:
            rsync.stop_daemon(self.daemon_home)
            try:
                self.discard()  # first, because the application may need the space
            finally:
                if phase is not Phase.DONE:
                    fence.resume_writers(self.root, self.transfer)
            self.root.remove_tree(f"{TRANSFERS}/{self.transfer.id}/parts")
            self._save(settled=True, exports={}, progress=replace(self.journal.progress, offer=None))

    def discard(self) -> None:
        """Delete the staged data of all parts."""
        for part in self.incoming:
            if not self._folder(part, "scratch").exists():
                continue
            try:
                target = self.target(self.context(part))
            except TransferError:  # a revert has removed the target's server
                continue
            target.discard()

    def changes_folder(self, part: Part) -> Path:
        return self._folder(part, "changes")

    def export_folder(self, part: Part) -> Path:
        return self._folder(part, "export")

    def _is_relayed(self, part: Part) -> bool:
        """Return whether the part has already reached its inbox in batches."""
        return bool((self.journal.progress.relayed or {}).get(part.name))

    def _offer(self, part: Part, *, final: bool) -> None:
        """Export a part for another node."""
        if self._is_relayed(part):
            return
        source, spool = self.source(self.context(part)), self.export_folder(part)
        if source is None:
            raise TransferError(f"{part.name} cannot be transferred to another node")
        size = self.journal.exports[part.name][1] if part.name in self.journal.exports else source.observe()
        make_directory(spool, 0o700)
        folder = source.export(spool, final=final)
        rsync.track_changes(folder, self.changes_folder(part), final=final)
        if folder == spool:
            rsync.run_to_end("sync", "--file-system", str(spool))
        self.record_export(part, folder, size)

    def _receive(self, part: Part, remote: RemoteExports, *, final: bool) -> None:
        """Bring a part into its target's inbox, and stage it."""
        context, is_local = self.context(part), part.source.node == self.node
        loaded = self._folder(part, "loaded")
        if loaded.exists():  # a later part is resuming its download
            return
        source, target = self.source(context) if is_local else None, self.target(context)
        if self._is_relayed(part):
            target.observe(0)
            target.stage(final=final)
            return
        origin, size = (None, 0) if is_local else remote[part.name]
        if not (final and part.source.is_live):
            size = source.observe() if source else size
            target.observe(size)
        if source and (folder := source.export(target.inbox(), final=final)) != target.inbox():
            rsync.track_changes(folder, self.changes_folder(part), final=final)
            origin = rsync.RsyncOrigin(str(folder.absolute()), f"{self.changes_folder(part)}/files")
        elif origin and final:
            origin = rsync.fetch_changes(origin, self._folder(part, "changed-files"))
        if origin:
            total = "" if final else f" of {size // 10**6:,}"
            rsync.copy_folder(
                origin,
                target.inbox().absolute(),
                lambda copied: self.doing(f"copied {copied // 10**6:,}{total} MB of {part.name}"),
                final=final,
            )
        target.stage(final=final)
        if part.source.kind is Storage.POINT and part.target.kind is Storage.DATABASE:
            write(loaded, b"")

    def _folder(self, part: Part, name: str) -> Path:
        return self.root.path / TRANSFERS / self.transfer.id / "parts" / part.name / name

    def context(self, part: Part) -> PartContext:
        make_directory(scratch := self._folder(part, "scratch"), 0o700)
        return PartContext(
            root=self.root,
            transfer=self.transfer,
            part=part,
            scratch=scratch,
            started=self.journal.started,
            doing=self.doing,
            replaced_bytes=(self.journal.progress.replaced or {}).get(part.name),
        )

    def _save(self, **fields: Any) -> None:
        journal = replace(self.journal, **fields)
        save_journal(self.root, journal)
        self.journal = journal


def _round(parts: list[Part], *, is_bulk: bool) -> list[tuple[Part, bool]]:
    """Return the parts to copy in a round, each with whether this is its final copy."""
    if not any(each.source.is_live for each in parts):  # a dump that does not load should fail early
        parts = sorted(parts, key=lambda each: each.target.kind is not Storage.DATABASE)
    return [(each, each.source.is_live != is_bulk) for each in parts if is_bulk or each.source.is_live]


def run_local(
    root: RootDir,
    transfer: Transfer,
    target: Callable[[PartContext], TargetDriver],
    now: int,
    doing: Callable[[str], None],
) -> None:
    """Run a command's transfer on this node. Raises `BusyError` if its data is in another operation.

    An error ends the transfer and is raised. After a kill, the next pull finishes a committed transfer and
    cleans up any other.
    """
    node, journal = transfer.leader, TransferJournal(transfer=transfer, started=now)
    with data_lock(root.path, transfer.as_):
        for other in load_journals(root).values():
            ends = {end for part in other.transfer.parts for end in (part.source, part.target)}
            is_active = other.transfer.id != transfer.id and other.progress.phase not in OUTCOMES
            if is_active and any(part.target in ends for part in transfer.parts):
                raise BusyError(f"a transfer of {other.transfer.assignment} is in progress")
        remove_journal(root, transfer.id)
        begin_journal(root, journal)
        executor = Executor(
            root=root, node=node, journal=journal, source=lambda _: None, target=target, doing=doing
        )
        try:
            while isinstance(step := next_step(transfer, node, executor.journal.progress, {}, now), Enter):
                executor.enter(step, {}, now)
        finally:
            with suppress(TransferError, ContainerError, OSError):  # the next pull tries again
                if executor.journal.progress.phase is not Phase.DONE:
                    executor.record(phase=Phase.CANCELLED)
                executor.settle()
                remove_journal(root, transfer.id)
