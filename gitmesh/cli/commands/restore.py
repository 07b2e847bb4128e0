"""`gitmesh restore`: replace a service's database with a dump."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.nodes import access
from gitmesh.app.restore import locate_database, restore_database
from gitmesh.cli import completers
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import progress_line
from gitmesh.core.model.ids import assignment_of

if TYPE_CHECKING:
    from gitmesh.host.data.drivers.database import Database, Restored

_PROGRESS_SECONDS = 15
"""The interval between progress lines without a terminal, such as over SSH."""


@click.command(epilog="Example: gitmesh restore gitea gitea.sql.gz")
@click.argument("name", shell_complete=completers.assignments_and_modules)
@click.argument("file", type=click.Path(allow_dash=True))
@click.option("--database", "source", metavar="NAME", help="The database's name in the dump, if it differs.")
@on_option
@repo_option
@credentials_option
@hidden_root_option
@format_option
def restore(
    name: str,
    file: str,
    source: str | None,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    form: str,
) -> None:
    """Restore a service's database from a dump.

    NAME is a module or assignment. FILE is the output of pg_dump, pg_dumpall, mariadb-dump or mysqldump, and
    may be compressed. Pass - to read standard input.

    If the dump fails to load, nothing changes. Otherwise the previous database is kept under another name.
    From another machine, connects to the database server's node with your SSH login.
    """
    with report_errors_as(form), _open_dump(file, name) as backup:
        target = locate_database(name, on, root, repo, credentials)
        if target.route.host != access.HERE:
            options = [f"--format={form}", *([f"--database={source}"] if source else [])]
            sys.exit(access.run_remote(target.route, ["restore", *options, "--", target.name, "-"], backup))
        with access.node_errors("restore"):
            database, restored = restore_database(root, target.name, source, backup, _progress())
    click.echo(_as_json(database, restored) if form == "json" else _as_text(database, restored))


@contextmanager
def _open_dump(file: str, name: str) -> Iterator[IO[bytes]]:
    """Open the dump, or standard input for "-". The service's `name` is only used in hints."""
    if Path(file).is_dir():
        unpacked = f"pg_restore --create --file=- FOLDER | gitmesh restore {name} -"
        raise UsageError(f"{file} is a folder", f"{unpacked}  # if pg_dump wrote it")
    if file == "-":
        # Avoid sys.stdin, which Python closes at exit while a thread may still be reading it.
        yield os.fdopen(0, "rb", closefd=False)
        return
    try:
        backup = Path(file).open("rb")  # noqa: SIM115 - only errors from opening are usage errors
    except OSError as error:
        raise UsageError(f"{file}: {error.strerror}") from None
    with backup:
        yield backup


@contextmanager
def _progress() -> Iterator[Callable[[str], None]]:
    """Provide a function that shows progress: a status line in a terminal, otherwise occasional lines."""
    printed_at = time.monotonic()

    def print_throttled(text: str) -> None:
        nonlocal printed_at
        if time.monotonic() > printed_at + _PROGRESS_SECONDS:
            printed_at = time.monotonic()
            with suppress(OSError):  # a lost connection must not abort the restore
                click.echo(text, err=True)

    with progress_line(fallback=print_throttled) as on_progress:
        yield on_progress


def _as_json(database: Database, restored: Restored) -> str:
    about = {"database": database.name, "provider": database.provider, "tables": restored.tables}
    more = {"kept": restored.kept, "remarks": restored.remarks}
    return json.dumps({"v": 1, "assignment": assignment_of(database.to), "restored": about | more})


def _as_text(database: Database, restored: Restored) -> str:
    from gitmesh.report.safe import safe

    tables = f"{restored.tables} table{'s' * (restored.tables != 1)}"
    lines = [f"{database.name} at {database.provider} is restored: {tables}"]
    lines += (f"note: {each}" for each in restored.remarks)
    if restored.kept:
        lines += (
            f"the previous data is kept as the database {restored.kept}; drop it once you "
            "have checked the restore",
            f"to roll back, run as root on {database.server.node}: {restored.way_back}",
            "if the service is running, restart it to clear cached data: gitmesh restart "
            f"{database.to.rpartition('.')[0]}",
        )
    return "\n".join(map(safe, lines))
