"""The driver that replaces a consumer's PostgreSQL or MariaDB database with a dump."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import IO

from msgspec import Struct

from gitmesh.fsops import exclusive_lock, make_directory
from gitmesh.host.data.drivers import mariadb, postgres
from gitmesh.host.data.drivers.backup_file import open_backup
from gitmesh.host.data.drivers.base import DUMP, PartContext
from gitmesh.host.data.drivers.database import Database, Restore, Restored, RestoreError
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore
from gitmesh.host.node.home import HOME


class _Loader(Struct, frozen=True):
    stage: Callable[[Restore, bytes, IO[bytes]], None]
    promote: Callable[[Restore], Restored]
    discard: Callable[[Restore], None]


_LOADERS = {
    "postgres": _Loader(postgres.stage_dump, postgres.promote_dump, postgres.discard_dump),
    "mariadb": _Loader(mariadb.stage_dump, mariadb.promote_dump, mariadb.discard_dump),
}


class DatabaseTarget(Struct, frozen=True):
    """A `database` that receives the database named `source` (default: the same name) from a dump.

    A command passes its `file`, which is read instead of the inbox, and gets the result in `on_restored`.
    """

    context: PartContext
    database: Database
    source: str | None = None
    file: IO[bytes] | None = None
    on_restored: Callable[[Restored], None] | None = None

    @property
    def _loader(self) -> _Loader:
        return _LOADERS[self.database.server.adapter]

    @property
    def _data_folder(self) -> Path:
        return Path(self.context.root.shown(self.database.folder or HOME))

    def observe(self, size: int) -> None:
        """Accept any size, because the disk is watched during the load."""

    def inbox(self) -> Path:
        make_directory(folder := self.context.scratch / "inbox", 0o700)
        return folder

    def stage(self, *, final: bool) -> None:
        if final:
            with nullcontext(self.file) if self.file else (self.inbox() / DUMP).open("rb") as file:
                head, dump = open_backup(
                    file, lambda read: self.context.doing(f"read {read // 10**6:,} MB of the dump")
                )
                with self._watched() as restore:
                    self._loader.stage(restore, head, dump)
                    restore.end_watch()

    def promote(self) -> str | None:
        with self._watched() as restore:
            restored = self._loader.promote(restore)
        if self.on_restored:
            self.on_restored(restored)
        return restored.kept

    def discard(self) -> None:
        self._loader.discard(self._request(lambda: None))

    @contextmanager
    def _watched(self) -> Iterator[Restore]:
        try:
            with watch_restore(self._data_folder, disk_alone=self.file is None) as end_watch:
                yield self._request(end_watch)
        except StoppedError as why:
            raise RestoreError(str(why)) from None

    def _request(self, end_watch: Callable[[], None]) -> Restore:
        return Restore(
            context=self.context,
            database=self.database,
            source=self.source or self.database.name,
            scratch=self._data_folder,
            now=self.context.started,
            without_pulls=lambda: exclusive_lock(self.context.root.path / HOME),
            end_watch=end_watch,
            doing=self.context.doing,
        )
