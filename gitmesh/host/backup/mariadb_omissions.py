"""Find the parts of a MariaDB database that a dump cannot preserve."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.host.adapters.base import BackendTimeoutError, RejectedError
from gitmesh.host.adapters.mariadb_session import MariadbSession
from gitmesh.host.data.drivers.mariadb import FLOAT_COLUMNS, ROUNDED_ROW

_VIEWS = "SHOW FULL TABLES WHERE Table_type = 'VIEW'"
_ER_VIEW_INVALID = 1356
_SCAN_SECONDS = 2


def invalid_views(session: MariadbSession) -> Iterator[str]:
    """Yield the views that use something that was dropped. Other unreadable views raise `RejectedError`."""
    for view, _ in session.run(_VIEWS):
        try:
            session.run(f"SHOW FIELDS FROM `{_escape(view)}`")
        except RejectedError:
            if _ER_VIEW_INVALID not in (code for _, code, _ in session.run("SHOW ERRORS")):
                raise
            yield view


def rounded_columns(session: MariadbSession, database: str) -> Iterator[str]:
    """Yield the FLOAT columns that have a value with over six digits, or are too large to check."""
    for row in session.run(FLOAT_COLUMNS.format(database)):
        table, column = (bytes.fromhex(each).decode() for each in row)
        query = ROUNDED_ROW.format(database=database, table=_escape(table), column=_escape(column))
        try:
            is_exact = not session.run(f"SET STATEMENT max_statement_time = {_SCAN_SECONDS} FOR {query}")
        except BackendTimeoutError:
            is_exact = False
        if not is_exact:
            yield f"{table}.{column}"


def _escape(name: str) -> str:
    return name.replace("`", "``")
