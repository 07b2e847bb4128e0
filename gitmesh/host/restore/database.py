"""A database that a node serves, and the server's own programs, which run in its container."""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import IO

from msgspec import Struct

from gitmesh.core.model.data_copy import DatabaseServer, server_of
from gitmesh.core.model.declaration import AssignmentSpec, Declaration

BESIDE = "_being_brought_over"
"""How the name of a database ends into which a dump is loaded first. No identity is long enough for it."""
_USUAL_PLACES = ("/var/lib/postgresql", "/var/lib/mysql")


class RestoreError(Exception):
    """Why a dump is not loaded, and the `command` that may help."""

    def __init__(self, why: str, command: str | None = None) -> None:
        super().__init__(why)
        self.command = command


class Database(Struct, frozen=True, kw_only=True):
    """The database `name` that the requirement `to` has at a `provider`, beside those of its `neighbours`.
    `folder` is the directory with the provider's data, if it has one."""

    to: str
    name: str
    provider: str
    server: DatabaseServer
    neighbours: frozenset[str]
    folder: str | None


def databases_of(declaration: Declaration) -> Iterator[Database]:
    """All on a node that a dump can be loaded into."""
    for id_, spec in declaration.assignments.items():
        folder = _data_of(spec)
        for contract, provision in spec.provides.items():
            server = server_of(declaration.name, declaration.assignments, id_, contract)
            if server is None:
                continue
            for each in provision.consumers:
                others = frozenset(one.as_ for one in provision.consumers if one is not each)
                yield Database(
                    to=each.to, name=each.as_, provider=id_, server=server, neighbours=others, folder=folder
                )


def _data_of(spec: AssignmentSpec) -> str | None:
    """Of a server's directories, the one at the place where its image has the data; else any."""
    mounts = (each for container in spec.containers.values() for each in container.mounts.items())
    usual = {mount.location for path, mount in mounts if path.startswith(_USUAL_PLACES)}
    places = (each.location for each in spec.directories.values())
    return max(places, key=usual.__contains__, default=None)


class Restore(Struct, frozen=True, kw_only=True):
    """What is asked for: that `database` becomes what a dump has under the name `source`. `scratch` is a
    folder with room for the dump. While `without_pulls` lasts no pull looks at the server. Until
    `end_watch` it may be stopped at any moment. `doing` is told each step."""

    database: Database
    source: str
    scratch: Path
    now: int
    without_pulls: Callable[[], AbstractContextManager[object]]
    end_watch: Callable[[], None]
    doing: Callable[[str], None]

    @property
    def is_foreign(self) -> bool:
        """Whether the dump is of another database, and not of this one or what an earlier restore kept."""
        return self.source.partition("_until_")[0] != self.database.name

    def name_to_keep(self, taken: Collection[str]) -> str:
        """What the database that makes way is called. A purge knows it by that."""
        names = (f"{self.database.name}_until_{self.now + later}" for later in range(len(taken) + 1))
        return next(each for each in names if each not in taken)

    def other_database(self, found: Collection[str]) -> RestoreError:
        """That the dump has only the databases `found`."""
        names = sorted(found)
        meant = names[0] if len(names) == 1 and names[0].isidentifier() else "NAME"
        return RestoreError(
            f"the file is a dump of {', '.join(names) or 'no database'}, not of {self.source}",
            f"gitmesh restore {self.database.to} … --database {meant}  # to load that database"
            if names
            else None,
        )


class Restored(Struct, frozen=True):
    """How many `tables` came, and what a person should know. What made way is `kept` in the database of that
    name, and the command `way_back` restores it, on the node."""

    tables: int
    remarks: tuple[str, ...]
    kept: str | None = None
    way_back: str | None = None


def lacking_tables(had: Collection[str], has: Collection[str]) -> tuple[str, ...]:
    """The remark on the tables that a database `had`, and the dump lacks. Raises `RestoreError` where it
    `has` none: that is a dump of another database, such as the administrator's own."""
    if had and not has:
        raise RestoreError("the file contains no tables")
    return lacking("tables", had, has)


def lacking(things: str, had: Collection[str], has: Collection[str]) -> tuple[str, ...]:
    """The remark on the `things` that a database `had`, and the dump lacks."""
    gone = sorted(set(had) - set(has))
    named = ", ".join(gone[:5]) + (", …" if gone[5:] else "")
    return (f"the dump lacks {len(gone)} of the previous {things}: {named}",) if gone else ()


def run_sql(server: DatabaseServer, client: Iterable[str], sql: Iterable[bytes], end: str) -> list[str]:
    """The fields that a `client` prints for statements, each before an `end`. One more shows that it came to
    the last: `podman exec` ends well also when it is stopped. Raises `RestoreError`."""
    printed = os.fsdecode(run_inside(server, *client, feed=chain(sql, [b"SELECT 'all done';\n"]))).split(end)
    if printed[-2:] != ["all done", ""]:
        raise RestoreError("the database client was stopped")
    return printed[:-2]


def run_inside(server: DatabaseServer, *words: str, feed: Iterable[bytes] = ()) -> bytes:
    """What a program in the server's container prints, which reads `feed`. Raises `RestoreError` with the
    program's own words."""
    with _memory() as printed:
        with _started(server, words, printed) as process:
            assert process.stdin is not None
            with suppress(BrokenPipeError), process.stdin:
                process.stdin.writelines(feed)
        printed.seek(0)
        return printed.read()


@contextmanager
def filter_inside(server: DatabaseServer, *words: str, source: IO[bytes]) -> Iterator[IO[bytes]]:
    """What such a program prints while it reads `source`. Where it fails, that is raised in the place of what
    its reader made of it."""
    unread: list[RestoreError] = []

    def feed(into: IO[bytes]) -> None:
        try:
            with suppress(BrokenPipeError, ValueError), into:  # either end was closed after a failure
                shutil.copyfileobj(source, into)
        except RestoreError as wrong:
            unread.append(wrong)

    with _started(server, words, subprocess.PIPE) as process:
        assert process.stdout is not None
        # A daemon, since it may wait for a pipe that never ends.
        threading.Thread(target=feed, args=(process.stdin,), daemon=True).start()
        with process.stdout:
            try:
                yield process.stdout
            except RestoreError:
                if unread:
                    raise unread[0] from None
                with suppress(subprocess.TimeoutExpired):
                    process.wait(1)
                if not process.returncode:
                    raise


@contextmanager
def _started(
    server: DatabaseServer, words: Iterable[str], printed: IO[bytes] | int
) -> Iterator[subprocess.Popen[bytes]]:
    command = ["podman", "exec", "--interactive", server.container, *words]
    with _memory() as said:
        try:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=printed, stderr=said)
        except FileNotFoundError:
            raise RestoreError("podman is not installed", "sudo gitmesh doctor") from None
        try:
            yield process
        except BaseException:
            process.kill()
            raise
        finally:
            process.wait()
        if process.returncode:
            said.seek(0)
            raise RestoreError(_complaint(said.read().decode(errors="replace")))


def _complaint(said: str) -> str:
    """A client's words from its error on: MariaDB's prints the statement before, which may be a megabyte."""
    lines = said.strip().splitlines() or ["the program in the server's container was killed"]
    first = next((number for number, each in enumerate(lines) if "error" in each[:40].lower()), 0)
    where = [each for each in lines[first + 6 :] if each.startswith("CONTEXT: ")]
    return "\n  ".join(each[:300] for each in (*lines[first : first + 6], *where[:1]))


def _memory() -> IO[bytes]:
    """A file on no disk: what the programs print may quote rows."""
    return os.fdopen(os.memfd_create("printed"), "w+b")
