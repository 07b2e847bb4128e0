"""Finds the databases that a node serves, and runs client programs in their server's container."""

from __future__ import annotations

import os
import re
import secrets
import shutil
import subprocess
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import IO

from msgspec import Struct, field

from gitmesh.core.data.copy_commands import DatabaseServer, server_of
from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.transfer import Endpoint
from gitmesh.fsops import RootDir, write_stream
from gitmesh.host.data.drivers.base import PartContext, TransferError
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.memory import open_memory_file
from gitmesh.trust.secret import Secret

STAGING_SUFFIX = "_being_brought_over"
"""The suffix of the database into which a dump is loaded first. It is longer than any identity."""
LOGIN_LIMIT = "connection-limit"
"""The file beside a moved or restored dump that holds its login's limit, or 0. Dumps contain no logins."""
_DEFAULT_DATA_PATHS = ("/var/lib/postgresql", "/var/lib/mysql")
_ERROR_LINE = re.compile(r"(?:\S+: +)*(?:Got )?error(?::| \d)", re.IGNORECASE)
"""The start of a client's error. A statement may contain the same word, in a table's name or a row."""


class RestoreError(TransferError):
    """A dump could not be read or loaded."""


class StagingLostError(RestoreError):
    """The staged copy disappeared before it was promoted."""


class Database(Struct, frozen=True, kw_only=True):
    """The database `name` of the requirement `to` at `provider`.

    `neighbours` are the other consumers' identities, and `folder` is the provider's data directory, if any.
    """

    to: str
    name: str
    provider: str
    server: DatabaseServer
    neighbours: frozenset[str]
    folder: str | None
    provider_identity: str = ""
    extensions: tuple[str, ...] = ()
    """The PostgreSQL extensions that the provider creates and updates for the consumer."""
    identity: str = ""
    """The consumer's identity, if the database may have another name."""
    names: Mapping[str, str] = field(default_factory=dict)
    """The provider's `ProvisionSpec.names`."""

    @property
    def owner(self) -> str:
        """Return the identity after which the consumer's role and logins are named."""
        return self.identity or self.name

    def check_not_fenced(self, root: RootDir) -> None:
        """During an upgrade, the container's name belongs to a temporary server whose writes are lost."""
        if self.provider_identity and is_fenced(root.path, self.provider_identity):
            raise RestoreError(f"{self.provider} is stopped while its own data is transferred")


def databases_of(declaration: Declaration) -> Iterator[Database]:
    """Yield the node's databases into which a dump can be restored."""
    for id_, spec in declaration.assignments.items():
        folder = _data_directory(spec)
        for contract, provision in spec.provides.items():
            server = server_of(declaration.name, declaration.assignments, id_, contract)
            if server is None:
                continue
            for each in provision.consumers:
                others = frozenset(one.as_ for one in provision.consumers if one is not each)
                yield Database(
                    to=each.to,
                    name=provision.name_of(each.as_),
                    identity=each.as_,
                    names=provision.names,
                    provider=id_,
                    server=server,
                    neighbours=others,
                    folder=folder,
                    provider_identity=spec.as_,
                    extensions=tuple(each.asks.get("extensions", ())),
                )


def database_at(declaration: Declaration, end: Endpoint, to: str) -> Database:
    """Return a transfer's database, whose provider may no longer list the consumer `to`."""
    spec = declaration.assignments.get(end.provider, AssignmentSpec(""))
    for contract, provision in spec.provides.items():
        if server := server_of(declaration.name, declaration.assignments, end.provider, contract):
            others = frozenset(each.as_ for each in provision.consumers) - {end.location}
            asks = next((each.asks for each in provision.consumers if each.as_ == end.location), {})
            return Database(
                to=to,
                name=provision.name_of(end.location),
                identity=end.location,
                names=provision.names,
                provider=end.provider,
                server=server,
                neighbours=others,
                folder=_data_directory(spec),
                provider_identity=spec.as_,
                extensions=tuple(asks.get("extensions", ())),
            )
    raise TransferError(f"{end.provider} is not a database server on this node; assign it again")


def _data_directory(spec: AssignmentSpec) -> str | None:
    """Return the directory at the image's default data path, or else the first directory, if any."""
    mounts = (each for container in spec.containers.values() for each in container.mounts.items())
    usual = {mount.location for path, mount in mounts if path.startswith(_DEFAULT_DATA_PATHS)}
    places = (each.location for each in spec.directories.values())
    return max(places, key=usual.__contains__, default=None)


class LoadLogin(Struct, frozen=True):
    """A login for one load. Its password exists only in memory, so nobody knows it after a kill."""

    name: str
    password: Secret = field(default_factory=lambda: Secret(secrets.token_hex(32)))

    def authenticate(
        self, client: Iterable[str], sql: Iterable[bytes]
    ) -> tuple[tuple[str, ...], Iterable[bytes]]:
        """Return the command and input that run `sql` through `client`, with the password in no argument."""
        script = 'read -r p; PGPASSWORD=$p MYSQL_PWD=$p exec "$@"'
        return ("sh", "-c", script, "sh", *client), chain([self.password.reveal() + b"\n"], sql)


class DumpSelection(Struct, frozen=True, kw_only=True):
    """The database named `source` in a dump, to be loaded for the consumer of `database`."""

    database: Database
    source: str
    dumped_for: str = ""
    """The identity whose database was dumped, if a transfer knows it."""

    @property
    def source_owner(self) -> str:
        """Return the identity that owned the source, which may be a backup from an earlier restore."""
        name = self.source.partition("_until_")[0]
        owners = {each: identity for identity, each in self.database.names.items()}
        owners[self.database.name] = self.database.owner
        return self.dumped_for or owners.get(name, name)

    @property
    def is_foreign(self) -> bool:
        """Return whether the source belonged to another consumer."""
        return self.source_owner != self.database.owner

    @property
    def is_renamed(self) -> bool:
        """Return whether the source had another name, apart from the suffix of an earlier restore."""
        return self.source.partition("_until_")[0] != self.database.name

    def wrong_database_error(self, found: Collection[str]) -> RestoreError:
        """Return the error for a dump that contains only the databases `found`."""
        names = sorted(found)
        meant = names[0] if len(names) == 1 and names[0].isidentifier() else "NAME"
        return RestoreError(
            f"the file is a dump of {', '.join(names) or 'no database'}, not of {self.source}",
            f"gitmesh restore {self.database.to} … --database {meant}  # to load that database"
            if names
            else None,
        )


class Restore(DumpSelection, frozen=True, kw_only=True):
    """A request to replace `database` with the database named `source` in a dump.

    `scratch` is a directory with space for the dump. The context `without_pulls` blocks pulls. The restore
    may be aborted at any time until `end_watch` is called. `doing` receives progress messages.
    """

    context: PartContext
    scratch: Path
    now: int
    without_pulls: Callable[[], AbstractContextManager[object]]
    end_watch: Callable[[], None]
    doing: Callable[[str], None]

    def backup_name(self, taken: Collection[str]) -> str:
        """Return an unused name for the replaced database, in the form that a purge recognises."""
        names = (f"{self.database.name}_until_{self.now + later}" for later in range(len(taken) + 1))
        return next(each for each in names if each not in taken)


class Restored(Struct, frozen=True):
    """The result of a restore: the number of `tables` loaded, and warnings.

    `kept` names the backup of the replaced database, and `way_back` is the rollback command for the node.
    """

    tables: int
    remarks: tuple[str, ...]
    kept: str | None = None
    way_back: str | None = None


def missing_table_warnings(before: Collection[str], after: Collection[str]) -> tuple[str, ...]:
    """Return a warning if the dump lacks tables that existed `before`.

    Raises `RestoreError` if no table is left, which indicates a dump of the wrong database.
    """
    if before and not after:
        raise RestoreError("the file contains no tables")
    return missing_object_warnings("tables", before, after)


def missing_object_warnings(kind: str, before: Collection[str], after: Collection[str]) -> tuple[str, ...]:
    """Return a warning that lists the objects of `kind` that existed `before` but not `after`, if any."""
    gone = sorted(set(before) - set(after))
    named = ", ".join(gone[:5]) + (", …" if gone[5:] else "")
    return (f"the dump lacks {len(gone)} of the previous {kind}: {named}",) if gone else ()


def run_sql(
    server: DatabaseServer, client: Iterable[str], sql: Iterable[bytes], terminator: str
) -> list[str]:
    """Run `sql` through `client`, and return the output split at `terminator`. Raises `RestoreError`.

    A final query proves completion, because `podman exec` exits with 0 even if it is interrupted.
    """
    output = os.fsdecode(run_in_container(server, *client, feed=chain(sql, [b"SELECT 'all done';\n"]))).split(
        terminator
    )
    if output[-2:] != ["all done", ""]:
        raise RestoreError("the database client was stopped")
    return output[:-2]


def run_in_container(server: DatabaseServer, *words: str, feed: Iterable[bytes] = ()) -> bytes:
    """Run a program in the server's container on the input `feed`, and return its output.

    Raises `RestoreError` with the program's error message.
    """
    with open_memory_file() as output:  # client output may quote rows
        with container_process(server, words, output) as process:
            assert process.stdin is not None
            with suppress(BrokenPipeError), process.stdin:
                process.stdin.writelines(feed)
        output.seek(0)
        return output.read()


def write_dump(server: DatabaseServer, command: Iterable[str], file: Path, trailer: bytes) -> None:
    """Stream a dump program's output into `file`. Raises `RestoreError` unless it ends with `trailer`."""
    with container_process(server, command, subprocess.PIPE) as process:
        assert process.stdin is not None and process.stdout is not None
        with process.stdin, process.stdout:
            write_stream(file, iter(partial(process.stdout.read, 1 << 20), b""))
    with file.open("rb") as dump:
        dump.seek(max(0, file.stat().st_size - 512))
        if b"\n" + trailer not in dump.read():
            raise RestoreError("the dump program was interrupted")


@contextmanager
def filter_in_container(server: DatabaseServer, *words: str, source: IO[bytes]) -> Iterator[IO[bytes]]:
    """Pipe `source` through a program in the server's container, and yield its output stream.

    If the program fails, its error replaces any error that the reader raised as a result.
    """
    read_errors: list[RestoreError] = []

    def feed(into: IO[bytes]) -> None:
        try:
            with suppress(BrokenPipeError, ValueError), into:  # either end was closed after a failure
                shutil.copyfileobj(source, into)
        except RestoreError as error:
            read_errors.append(error)

    with container_process(server, words, subprocess.PIPE) as process:
        assert process.stdout is not None
        # A daemon thread, because it may block on a pipe forever.
        threading.Thread(target=feed, args=(process.stdin,), daemon=True).start()
        with process.stdout:
            try:
                yield process.stdout
            except RestoreError:
                if read_errors:
                    raise read_errors[0] from None
                with suppress(subprocess.TimeoutExpired):
                    process.wait(1)
                if not process.returncode:
                    raise


@contextmanager
def container_process(
    server: DatabaseServer, words: Iterable[str], output: IO[bytes] | int
) -> Iterator[subprocess.Popen[bytes]]:
    """Yield a process running in the server's container, then raise `RestoreError` if it failed."""
    command = ["podman", "exec", "--interactive", server.container, *words]
    with open_memory_file() as stderr:  # it may quote rows
        try:
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=stderr)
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
            stderr.seek(0)
            raise RestoreError(_extract_error(stderr.read().decode(errors="replace")))


def _extract_error(stderr: str) -> str:
    """Return the error lines of a client's output, without the possibly huge statement before them."""
    lines = stderr.strip().splitlines() or ["the program in the server's container was killed"]
    first = next((number for number, each in enumerate(lines) if _ERROR_LINE.match(each)), 0)
    where = [each for each in lines[first + 6 :] if each.startswith("CONTEXT: ")]
    return "\n  ".join(each[:300] for each in (*lines[first : first + 6], *where[:1]))


def without_row_data(message: str) -> str:
    """Remove a server error's detail lines and quoted values, because reports are stored in git."""
    summary = re.sub(r"\n  .*", "", message)
    return re.sub(r"""(\b(?:entry|value|near)|:) ['"].*""", r"\1 …", summary)
