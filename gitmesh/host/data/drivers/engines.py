"""The operations that the database drivers need from each kind of server, by adapter name."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import IO, Protocol

from gitmesh.host.data.drivers import mariadb, postgres
from gitmesh.host.data.drivers.database import Database, Restore, Restored


class DatabaseEngine(Protocol):
    """A module that dumps and loads databases. Its functions raise `RestoreError`."""

    def database_size(self, database: Database) -> int | None: ...
    def export_dump(self, database: Database, file: Path, *, final: bool) -> None: ...
    def has_login(self, database: Database) -> bool: ...
    def stage_dump(self, restore: Restore, head: bytes, backup: IO[bytes]) -> None: ...
    def promote_dump(self, restore: Restore) -> Restored: ...
    def discard_dump(self, restore: Restore) -> None: ...


ENGINES: Mapping[str, DatabaseEngine] = {"postgres": postgres, "mariadb": mariadb}
