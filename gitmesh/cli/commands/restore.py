"""`gitmesh restore`: replace a service's database with a dump."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING

import click

from gitmesh.app.errors import CommandError, UsageError, did_you_mean
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.nodes import ssh_forward
from gitmesh.cli import completers
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import progress_line
from gitmesh.core.model.ids import assignment_of, module_of

if TYPE_CHECKING:
    from gitmesh.host.restore.database import Database, Restored

_TELLS_AFTER = 15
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
    with report_errors_as(form), _opened(file, name) as backup:
        route = ssh_forward.Route(on or ssh_forward.HERE)
        is_here = ssh_forward.this_node(root) and repo is None and not ssh_forward.in_a_clone()
        if on is None and root == Path("/") and not is_here:
            from gitmesh.app.nodes.mesh_status import fetch_published
            from gitmesh.host.restore.database import databases_of

            deployed = fetch_published(repo, credentials).declarations().values()
            database = _meant(name, [each for one in deployed for each in databases_of(one)], "the mesh")
            name, route = database.to, ssh_forward.route_to(database.server.node, repo)
        if route.host != ssh_forward.HERE:
            options = [f"--format={form}", *([f"--database={source}"] if source else [])]
            sys.exit(ssh_forward.run_remote(route, ["restore", *options, "--", name, "-"], backup))
        with ssh_forward.node_errors("restore"):
            database, restored = _restore_here(root, name, source, backup)
    click.echo(_as_json(database, restored) if form == "json" else _as_text(database, restored))


@contextmanager
def _opened(file: str, name: str) -> Iterator[IO[bytes]]:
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
    except OSError as wrong:
        raise UsageError(f"{file}: {wrong.strerror}") from None
    with backup:
        yield backup


def _meant(name: str, databases: Sequence[Database], where: str) -> Database:
    """Return the only database whose requirement, assignment, module or name is `name`. Raises `UsageError`."""

    def names(each: Database) -> tuple[str, ...]:
        return (each.to, assignment_of(each.to), module_of(each.to), each.name)

    found = [each for each in databases if name in names(each)]
    if not found:
        hint = did_you_mean(name, [one for each in databases for one in names(each)])
        raise UsageError(
            f"{where} has no PostgreSQL or MariaDB database for `{name}`{hint}", "gitmesh status"
        )
    if found[1:]:
        raise UsageError(
            f"several databases match\n  specify one of: {', '.join(sorted(each.to for each in found))}"
        )
    return found[0]


def _restore_here(root: Path, name: str, source: str | None, file: IO[bytes]) -> tuple[Database, Restored]:
    """Load a dump into the database that `name` selects on this node. Raises `CommandError`.

    `source` is the database's name in the dump. `progress` is entered once the restore lock is held, and
    provides a function that receives the current activity.
    """
    from gitmesh.fsops import exclusive_lock
    from gitmesh.host.node.home import HOME
    from gitmesh.host.restore.backup_file import open_backup
    from gitmesh.host.restore.database import Restore, RestoreError, databases_of
    from gitmesh.host.restore.mariadb import DroppedError, restore_mariadb
    from gitmesh.host.restore.postgres import restore_postgres
    from gitmesh.host.restore.watch import StoppedError, watched

    declaration = ssh_forward.local_declaration(root)
    database = _meant(name, list(databases_of(declaration)), declaration.node)
    load = {"postgres": restore_postgres, "mariadb": restore_mariadb}[database.server.adapter]
    scratch = root / (database.folder or HOME).lstrip("/")

    with exclusive_lock(root / HOME / "restore.lock", announce_lock_wait), _progress() as doing:
        try:
            head, backup = open_backup(file, lambda read: doing(f"read {read // 1_000_000:,} MB of the dump"))
            with watched(scratch) as end_watch:
                asked = Restore(
                    database=database,
                    source=source or database.name,
                    scratch=scratch,
                    now=int(time.time()),
                    without_pulls=lambda: exclusive_lock(root / HOME),
                    end_watch=end_watch,
                    doing=doing,
                )
                return database, load(asked, head, backup)
        except StoppedError as why:
            raise CommandError(f"the dump was not loaded: {why}\n{database.name} is unchanged") from None
        except RestoreError as wrong:
            state = "" if isinstance(wrong, DroppedError) else f"\n{database.name} is unchanged"
            raise CommandError(f"the dump was not loaded: {wrong}{state}", wrong.command) from None


@contextmanager
def _progress() -> Iterator[Callable[[str], None]]:
    """Provide a function that shows progress: a status line in a terminal, otherwise occasional lines."""
    told = time.monotonic()

    def tell(text: str) -> None:
        nonlocal told
        if time.monotonic() > told + _TELLS_AFTER:
            told = time.monotonic()
            with suppress(OSError):  # a lost connection must not abort the restore
                click.echo(text, err=True)

    with progress_line(otherwise=tell) as doing:
        yield doing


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
