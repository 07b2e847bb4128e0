"""The transfer driver that dumps one database from a replay of its server's log."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.data.copy_commands import DatabaseServer
from gitmesh.core.model.backup import borrowed_password_id
from gitmesh.core.model.transfer import Endpoint, LogSelection, Part, TransferPhase
from gitmesh.core.model.wal import LogSnapshot, log_identity, replay_images, select_history
from gitmesh.host.backup.job import node_storage
from gitmesh.host.backup.locks import held_locks
from gitmesh.host.backup.restic import BackupCause, BackupError, Repository
from gitmesh.host.backup.state import BackupTask, load_state
from gitmesh.host.backup.wal.replay import ReplayError, replayed_server
from gitmesh.host.backup.wal.store import list_logs, log_repository
from gitmesh.host.backup.wal.upload import save_now
from gitmesh.host.data.drivers import postgres
from gitmesh.host.data.drivers.base import (
    DUMP,
    DownloadError,
    NoSpaceError,
    NotYetError,
    PartContext,
    RehearsalError,
    TransferError,
)
from gitmesh.host.data.drivers.database import (
    LOGIN_LIMIT,
    Database,
    RestoreError,
    database_at,
    without_row_data,
)
from gitmesh.host.data.journal import TRANSFERS, load_journals
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.home import HOME, BusyError, apply_lock

_LOCK = f"{HOME}/replay-lock"
_RESULT = "replayed"
"""The folder in a part's scratch space that appears once its dump is complete."""


class LogSource(Struct, frozen=True):
    """A database at the moment `log`, on the node of its server, or of the successor of a lost one."""

    context: PartContext
    bundle: OpenedBundle
    log: LogSelection
    fetch_image: Callable[[str], None]

    def observe(self) -> int:
        """Return 0, because only the replay shows a database's size. It checks the space itself."""
        return 0

    def export(self, into: Path, *, final: bool) -> Path:
        result = self.context.scratch / _RESULT
        if (into / DUMP).exists():
            return into
        with self._turn():
            if not result.exists():
                self._replay()
        fsops.write(into / LOGIN_LIMIT, (result / LOGIN_LIMIT).read_bytes())
        (result / DUMP).rename(into / DUMP)
        return into

    @contextmanager
    def _turn(self) -> Iterator[None]:
        """Run one replay at a time. Each needs space for a whole server, and may serve the next one too."""
        self.context.root.make_directory(_LOCK, 0o700)
        with ExitStack() as stack:
            try:
                stack.enter_context(apply_lock(self.context.root.path / _LOCK))
            except BusyError:
                raise NotYetError("waiting for another replay on its server's node") from None
            yield

    def _replay(self) -> None:
        """Try each image of the history, because a later one may have brought an extension."""
        _await_prune(self.context.root, self.log.server)
        with self._explained():
            repository = self._repository()
            history = self._select(repository)
            *images, last = replay_images(list_logs(repository), history.base)
            for image in images:
                with suppress(RestoreError, ReplayError):
                    return self._replay_with(image, repository, history)
            return self._replay_with(last, repository, history)

    def _replay_with(self, image: str, repository: Repository, history: LogSnapshot) -> None:
        context, history = self.context, replace(history, base=replace(history.base, image=image))
        self.fetch_image(image)
        folder = context.scratch.absolute() / "server"
        with replayed_server(repository, history, self.log.second, folder, context.doing) as server:
            for scratch, part in self._other_parts():
                with suppress(TransferError):  # its own transfer meets the error again, and reports it
                    self._dump(server, part, scratch)
            self._dump(server, context.part, context.scratch)

    def _other_parts(self) -> Iterator[tuple[Path, Part]]:
        """Yield the scratch space of each other database that awaits this replay, as after a lost node."""
        root, wanted = self.context.root, replace(self.log, database="")
        for id_, journal in load_journals(root).items():
            if journal.progress.phase not in (TransferPhase.PREPARING, TransferPhase.OFFERED):
                continue
            for part in journal.transfer.parts:
                is_local = part.source.node == self.context.part.source.node
                is_same = is_local and part.source.log and replace(part.source.log, database="") == wanted
                scratch = root.path / TRANSFERS / id_ / "parts" / part.name / "scratch"
                if is_same and scratch != self.context.scratch and not (scratch / _RESULT).exists():
                    yield scratch, part

    def _dump(self, server: DatabaseServer, part: Part, scratch: Path) -> None:
        assert part.source.log is not None
        target = database_at(self.bundle.declaration, self._local_end(part), part.name)
        database = replace(target, server=server, name=_saved_name(part.source.log, target))
        self.context.doing(f"dumping {database.name} from the replayed server")
        if postgres.database_size(database) is None:
            raise RestoreError(f"it had no database {database.name} at that time")
        unfinished = scratch / f"{_RESULT}.partial"
        fsops.make_directory(unfinished, 0o700)
        postgres.export_dump(database, unfinished / DUMP, final=True)
        fsops.write(unfinished / LOGIN_LIMIT, b"%d" % postgres.login_limit(database))
        unfinished.rename(scratch / _RESULT)

    def _local_end(self, part: Part) -> Endpoint:
        """Return the part's target, or its place on the log's own server if the target is on another node."""
        if part.target.node == part.source.node:
            return part.target
        servers = (
            id_ for id_, each in self.bundle.declaration.assignments.items() if each.as_ == self.log.server
        )
        return replace(part.target, provider=next(servers, self.log.server))

    def _select(self, repository: Repository) -> LogSnapshot:
        """Return the history to replay, after uploading the live server's log if that is needed."""
        snapshots, second = list_logs(repository), self.log.second
        if self.log.snapshot or second is None:
            # 0.6.0 requested a lost server's newest snapshot by its short ID.
            history = select_history(each for each in snapshots if each.id.startswith(self.log.snapshot))
            if history and second is not None and not history.base.time <= second <= history.time:
                history = None
        else:
            newest = select_history(snapshots)
            if self._is_live and (newest is None or newest.time <= second):
                snapshots = self._upload(repository, second)
            history = _history_until(snapshots, second)
        if history is None:
            raise ReplayError("no saved history contains that moment, which is in a gap or has expired")
        return history

    def _upload(self, repository: Repository, second: int) -> list[LogSnapshot]:
        if time.time() < second + 1:
            raise NotYetError(f"waiting until {self.log.until} has passed on its server's node")
        self.context.doing("uploading the server's latest writes")
        save_now(self.context.root, self.log.server)
        return list_logs(repository)

    @property
    def _passwords(self) -> Sequence[str]:
        """Return the secret ID of each generation's password."""
        spec, assignments = self.bundle.declaration.backup, self.bundle.declaration.assignments
        for id_, each in spec.logs.items() if spec else ():
            if assignments[id_].as_ == self.log.server:
                return each.passwords
        return ()

    @property
    def _is_live(self) -> bool:
        """Return whether this node still adds to the selected repository."""
        is_assigned = any(
            each.as_ == self.log.server for each in self.bundle.declaration.assignments.values()
        )
        return is_assigned and self.log.generation == len(self._passwords)

    def _repository(self) -> Repository:
        spec, secrets = self.bundle.declaration.backup, self.bundle.values.secrets
        generation = self.log.generation
        password = borrowed_password_id(self.context.part.target.provider, self.log.server, generation)
        if 0 < generation <= len(self._passwords):
            password = self._passwords[generation - 1]
        if spec is None or password not in (*self._passwords, *spec.borrowed):
            raise TransferError(f"{self.log.server} has no continuous backups of generation {generation}")
        if missing := {spec.credential, password} - secrets.keys():
            raise NotYetError(f"the vault has not delivered {min(missing)}")
        storage = node_storage(self.context.root, spec, secrets[spec.credential].value)
        return log_repository(storage, self.log.server, generation, secrets[password].value)

    @contextmanager
    def _explained(self) -> Iterator[None]:
        """Retry only what the storage's return would fix. Other failures abort, and leave the data alone."""
        failure = f"cannot replay the log of {self.log.server}"
        fallback = f"gitmesh backup list {self.context.transfer.assignment}  # then pass a point's ID to --at"
        try:
            yield
        except RestoreError as error:
            raise RehearsalError(f"{failure}: {without_row_data(str(error))}", fallback) from None
        except BackupError as error:
            if error.cause is BackupCause.DISK_FULL:
                raise NoSpaceError(f"{failure}: {error}", fallback) from None
            if error.cause in (BackupCause.CORRUPT, BackupCause.MISSING):
                raise RehearsalError(f"{failure}: {error}", fallback) from None
            raise DownloadError(f"{failure}: {error}") from None


def _await_prune(root: fsops.RootDir, server: str) -> None:
    """Raise `NotYetError` while a prune moves the data to download. No other starts during a restore."""
    job = log_identity(server)
    if job in held_locks(root) and load_state(root, job).running == BackupTask.PRUNE:
        raise NotYetError(f"waiting until the expired log of {server} is removed")


def _saved_name(log: LogSelection, target: Database) -> str:
    """Return the database's name in `log`. On a lost server, its present name may be another service's."""
    return log.database or (target.name if log.server == target.provider_identity else target.owner)


def _history_until(snapshots: Sequence[LogSnapshot], second: int) -> LogSnapshot | None:
    """Return a history with all of `second`, or else the last of a span that ends during that second."""
    # A snapshot that an older one follows was saved with a wrong clock, and ends too early.
    before = max((each.sequence for each in snapshots if each.time <= second), default=-1)
    later = [each for each in snapshots if each.time > second and each.sequence > before]
    if history := select_history(later, second):
        return history
    return select_history([each for each in snapshots if each.base.time <= second == each.time])
