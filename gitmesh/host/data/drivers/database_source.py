"""The driver that dumps a consumer's PostgreSQL or MariaDB database for another provider."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from gitmesh.fsops import write
from gitmesh.host.data.drivers.base import DUMP, PartContext, RehearsalError, TransferError
from gitmesh.host.data.drivers.database import LOGIN_LIMIT, Database, RestoreError
from gitmesh.host.data.drivers.engines import ENGINES
from gitmesh.host.data.drivers.watch import StoppedError, watch_restore


class DatabaseSource(Struct, frozen=True):
    """A `database` that is dumped twice: for a rehearsal, and after its application has stopped."""

    context: PartContext
    database: Database

    def observe(self) -> int:
        self.database.check_not_fenced(self.context.root)
        size = ENGINES[self.database.server.adapter].database_size(self.database)
        if size is None:
            raise TransferError(
                f"{self.database.provider} has no database {self.database.name}; restore it, or use --fresh "
                "to start with no data"
            )
        return size

    def export(self, into: Path, *, final: bool) -> Path:
        name = f"{self.database.name} at {self.database.provider}"
        self.context.doing(f"dumping {name}" + ("" if final else " for a rehearsal"))
        engine = ENGINES[self.database.server.adapter]
        try:
            with watch_restore(into, disk_alone=True):
                engine.export_dump(self.database, into / DUMP, final=final)
            write(into / LOGIN_LIMIT, b"%d" % engine.login_limit(self.database))
        except (RestoreError, StoppedError, OSError) as error:
            why = f"the disk of {into} is nearly full" if isinstance(error, StoppedError) else error
            raise (TransferError if final else RehearsalError)(f"cannot dump {name}: {why}") from None
        return into
