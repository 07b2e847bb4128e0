"""Runs the demo's containers as local processes, from the files that their nodes wrote."""

from __future__ import annotations

import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from msgspec import Struct
from pg8000.exceptions import DatabaseError
from pg8000.native import Connection

from gitmesh.app.demo.mesh import CADDY, GUESTBOOK, POSTGRES, SITE, DemoMesh
from gitmesh.app.demo.postgres import PostgresServer, PostgresStartError, server_can_enter
from gitmesh.app.errors import CommandError
from gitmesh.host.runtimes.base import FILES
from gitmesh.trust.secret import Secret

_TIMEOUT_SECONDS = 120
_AUTHORISATION_ERRORS = "28"
"""The SQLSTATE class of a rejected login."""


class LocalContainer(Struct, frozen=True):
    """A container's settings, with this machine's paths and addresses. A new `identity` needs a restart."""

    identity: str
    command: list[str]
    environment: Mapping[str, str]
    directory: Path
    address: tuple[str, int]


class DemoLogin(Struct, frozen=True):
    user: str
    password: Secret


class DemoServices:
    """The processes of a demo mesh. `running` has their settings, by assignment."""

    def __init__(self, mesh: DemoMesh) -> None:
        self.running: dict[str, LocalContainer] = {}
        self._mesh = mesh
        self._processes = {assignment: ExitStack() for assignment in (POSTGRES, CADDY, GUESTBOOK)}

    def close(self) -> None:
        """Stop every process, even if stopping one of them fails."""
        with ExitStack() as stack:
            for process in self._processes.values():
                stack.push(process)

    def update(self, assignment: str) -> LocalContainer | None:
        """Start or restart the assignment if its node wrote new settings, and return them. Otherwise None."""
        container = _read_container(self._mesh, assignment)
        if container is None or container == self.running.get(assignment):
            return None
        run = self._run_postgres if assignment == POSTGRES else self._run_command
        self._processes[assignment].close()
        self._processes[assignment].enter_context(run(container, self._mesh.folder / f"{assignment}.log"))
        self.running[assignment] = container
        return container

    @property
    def url(self) -> str:
        """Return the URL that `post` requests."""
        if caddy := self.running.get(CADDY):
            return f"https://{SITE}:{caddy.address[1]}/"
        host, port = self.running[GUESTBOOK].address
        return f"http://{host}:{port}/"

    def post(self, message: str) -> str:
        """Send a message to the guestbook, through Caddy if it runs, and return the response."""
        caddy = self.running.get(CADDY)
        host, port = (caddy or self.running[GUESTBOOK]).address
        try:
            with closing(http.client.HTTPConnection(host, port, _TIMEOUT_SECONDS)) as connection:
                connection.connect()
                if caddy:
                    authority = caddy.directory / "caddy/pki/authorities/local/root.crt"
                    tls = ssl.create_default_context(cafile=authority)
                    connection.sock = tls.wrap_socket(connection.sock, server_hostname=SITE)
                connection.request("POST", "/", message, {"Host": SITE})
                response = connection.getresponse()
                summary = f"{response.status} {response.reason}: {response.read().decode()}"
        except (OSError, http.client.HTTPException) as error:
            raise CommandError(f"the request to {self.url} failed: {error}") from None
        if response.status != http.client.OK:
            raise CommandError(f"{self.url} returned {summary}")
        return summary

    def login(self) -> DemoLogin:
        """Return the guestbook's current database login."""
        environment = self.running[GUESTBOOK].environment
        password = Path(environment["DATABASE_PASSWORD_FILE"]).read_bytes()
        return DemoLogin(environment["DATABASE_USER"], Secret(password))

    def read_entries(self, login: DemoLogin) -> list[list[object]] | None:
        """Return the guestbook's rows directly from PostgreSQL, or None if it rejects the login."""
        host, port = self.running[POSTGRES].address
        name = self.running[GUESTBOOK].environment["DATABASE_NAME"]
        try:
            with Connection(login.user, host, name, port, login.password.text()) as database:
                return list(database.run("SELECT id, login, message FROM entries ORDER BY id"))
        except DatabaseError as error:
            if error.args[0]["C"].startswith(_AUTHORISATION_ERRORS):
                return None
            raise CommandError(f"PostgreSQL returned an error: {error.args[0]['M']}") from None

    @contextmanager
    def _run_postgres(self, container: LocalContainer, log: Path) -> Iterator[None]:
        binaries, parent = self._mesh.postgres, self._mesh.folder
        assert binaries is not None
        password = Path(container.environment["POSTGRES_PASSWORD_FILE"])
        with ExitStack() as stack:
            if not server_can_enter(parent):
                # TMPDIR may be private too.
                temporary = tempfile.TemporaryDirectory(prefix="gitmesh-demo-", dir="/tmp")
                parent = Path(stack.enter_context(temporary))
                parent.chmod(0o755)
            server = PostgresServer(
                binaries, parent / "postgres", password, *container.address, log=log, settings=("fsync=off",)
            )
            stack.callback(server.stop)
            try:
                server.start()
            except PostgresStartError as error:
                raise CommandError(str(error)) from None
            yield

    @contextmanager
    def _run_command(self, container: LocalContainer, log: Path) -> Iterator[None]:
        name, *arguments = container.command
        program = {"python": sys.executable, "caddy": str(self._mesh.caddy)}[name]
        # Pass only what Python needs to find its packages. The user's own DATABASE_HOST must stay out.
        inherited = {
            key: value for key, value in os.environ.items() if key.startswith(("PYTHON", "LD_", "HOME"))
        }
        with log.open("ab") as output:
            process = subprocess.Popen(
                [program, *arguments],
                cwd=container.directory,
                env={**inherited, **container.environment},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        try:
            deadline = time.monotonic() + _TIMEOUT_SECONDS
            while not _is_listening(container.address):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise CommandError(f"{log.stem} did not start; its output is in {log}")
                time.sleep(0.05)
            yield
        finally:
            process.kill()
            process.wait()


def _read_container(mesh: DemoMesh, assignment: str) -> LocalContainer | None:
    """Return the assignment's container, or None if its node has not written it yet."""
    module, node = assignment.split("@")
    root = mesh.node(node)
    description = root / FILES / assignment / f"{module}.json"
    if not description.exists():
        return None
    settings = json.loads(description.read_bytes())
    declaration = next(root.glob("var/lib/gitmesh/accepted/*/declaration.json"))

    # A container would see these host names in /etc/hosts, and these paths as mounts.
    local: dict[str, str] = json.loads(declaration.read_bytes())["hosts"]
    for path, location in settings["files"].items():
        local[path] = f"{root}{location}"
    for path, mount in settings.get("mounts", {}).items():
        local[path] = f"{root}{mount['location']}"

    environment = {}
    for line in description.with_suffix(".environment").read_text("utf-8").splitlines():
        name, _, value = line.partition("=")
        host_or_path, colon, port = value.partition(":")
        environment[name] = local.get(host_or_path, host_or_path) + colon + port
    [published] = settings["publish"]
    return LocalContainer(
        identity=settings["identity"],
        command=[local.get(argument, argument) for argument in settings["command"]],
        environment=environment,
        directory=Path(local.get(settings.get("workdir"), root)),
        address=(published["address"], published["port"]),
    )


def _is_listening(address: tuple[str, int]) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(address) == 0
