"""Run an operator's command, shell or database client in a container."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

from msgspec import Struct

from gitmesh.core.model.hosted import SYSTEM_AUTHORITIES, VERIFY_FULL, HostedServer
from gitmesh.host.fill.holes import parse_owner
from gitmesh.host.node.home import PAUSE_GUARD
from gitmesh.host.node.memory import open_memory_file
from gitmesh.host.node.programs import ContainerError, run
from gitmesh.host.runtimes.container_exec import enter_container
from gitmesh.trust.secret import Secret

_SHELL = ("sh", "-c", 'exec "$(command -v bash || echo sh)"')
CLIENTS = {
    # Debian's psql defaults to `pager`, and shows no result in an image that lacks it.
    "postgres": "PAGER=${PAGER-$(command -v less || command -v more || echo cat)} "
    "PGPASSWORD=$password PGHOST=127.0.0.1 PGPORT=$port PGUSER=$user PGDATABASE=$name exec psql"
    " -v ON_ERROR_STOP=1",
    "mariadb": 'MYSQL_PWD=$password exec "$(command -v mariadb || echo mysql)" '
    '--host=127.0.0.1 --port="$port" --user="$user" --database="$name"',
    "redis": 'REDISCLI_AUTH=$password exec "$(command -v valkey-cli || echo redis-cli)" '
    '-h 127.0.0.1 -p "$port" --user "$user" -n "$name"',
}
"""The shell command that starts each adapter's client in the container of its server."""
_READ_LOGIN = 'password=$(cat "$1") port=$2 user=$3 name=$4; rm -f "$1"; shift 4'


class DatabaseLogin(Struct, frozen=True):
    """How to sign in from inside the server's container. For Redis, `database` is a number."""

    adapter: str
    port: int
    user: str
    password: Secret
    database: str
    client_options: tuple[str, ...] = ()
    owner: str = ""
    """The consumer's identity, if the database has another name."""


def run_in_container(container: str, command: Sequence[str], user: str | None, *, terminal: bool) -> int:
    """Run `command` (default: a shell) on this process's streams. Raises `NotRunningError`."""
    with enter_container(container):
        return _run_attached("exec", [container, *(command or _SHELL)], user, terminal)


def run_in_new_container(
    arguments: Sequence[str], command: Sequence[str], user: str | None, *, terminal: bool
) -> int:
    """Like `run_in_container`, in the container that `podman run` creates from `arguments`."""
    program, *rest = command or _SHELL
    return _run_attached("run", [f"--entrypoint={json.dumps([program])}", *arguments, *rest], user, terminal)


def run_database_client(
    container: str, user: str, login: DatabaseLogin, arguments: Sequence[str], *, terminal: bool
) -> int:
    """Run the client as `user`, a `UID:GID`, and return its exit code. Raises `NotRunningError`.

    The password travels in a file in the container's memory. Standard input belongs to the operator,
    arguments are public, and podman stores the environment of an exec session on disk.
    """
    with enter_container(container) as inside:
        file = f"{inside.memory}/gitmesh-login.{os.getpid()}"
        command = [*client_command(login, file), *arguments]
        try:
            inside.root.write(file, login.password.reveal(), 0o400, parse_owner(user))
            return _run_attached("exec", [container, *command], user, terminal)
        finally:
            inside.root.remove(file)


def run_hosted_client(server: HostedServer, login: DatabaseLogin, arguments: Sequence[str]) -> int:
    """Run this machine's psql on this process's streams, and return its exit code."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PG")} | {
        "PGHOST": server.host,
        "PGPORT": str(server.port),
        "PGUSER": login.user,
        "PGDATABASE": login.database,
        "PGSSLMODE": server.tls,
    }
    escaped = re.sub(r"[:\\]", r"\\\g<0>", login.password.text())
    files = {"PGPASSFILE": f"*:*:*:*:{escaped}\n"}
    if server.authority:
        files["PGSSLROOTCERT"] = server.authority
    elif server.tls == VERIFY_FULL:
        environment["PGSSLROOTCERT"] = SYSTEM_AUTHORITIES
    with ExitStack() as stack:
        opened = {name: stack.enter_context(_memory_file(text)) for name, text in files.items()}
        environment |= {name: f"/proc/self/fd/{number}" for name, number in opened.items()}
        command = ["psql", "-v", "ON_ERROR_STOP=1", *arguments]
        client = subprocess.Popen(command, env=environment, pass_fds=[*opened.values()])
    while client.returncode is None:
        with suppress(KeyboardInterrupt):  # psql receives Ctrl-C too, and only cancels its query
            client.wait()
    return client.returncode if client.returncode >= 0 else 128 - client.returncode


@contextmanager
def _memory_file(text: str) -> Iterator[int]:
    """Provide the descriptor of a private file that has no name and is never on disk."""
    with open_memory_file() as file:
        file.write(text.encode())
        yield file.fileno()


def client_command(login: DatabaseLogin, file: str) -> list[str]:
    """Return the command that reads the password from `file`, deletes that file and starts the client."""
    script = f'{_READ_LOGIN}; {CLIENTS[login.adapter]} "$@"'
    return [
        "sh",
        "-c",
        script,
        "sh",
        file,
        str(login.port),
        login.user,
        login.database,
        *login.client_options,
    ]


def _run_attached(verb: str, arguments: Sequence[str], user: str | None, terminal: bool) -> int:
    # Podman's default detach sequence would swallow Ctrl-P, both as a key and as a byte of piped data.
    options = [
        "--interactive",
        "--detach-keys=",
        *["--tty"] * terminal,
        *([f"--user={user}"] if user else []),
    ]
    await_backup_pause()
    code = subprocess.run(["podman", verb, *options, *arguments], check=False).returncode
    return code if code >= 0 else 128 - code


def await_backup_pause() -> None:
    """podman cannot enter a paused container. The guard ends every pause after `max-pause`."""
    pausing = ("activating", "active", "deactivating")
    with suppress(ContainerError):  # without systemd, backups pause nothing
        while run("systemctl", "is-active", PAUSE_GUARD).stdout.strip() in pausing:
            time.sleep(0.2)
