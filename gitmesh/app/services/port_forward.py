"""Forward a local port to a service or its database, for `gitmesh exec --forward`.

The node names the destination, and its sshd connects to it. The firewall does not filter a node's own
processes, and a published port follows restarts and start-first slots. Nothing connects from inside the
container, where PostgreSQL would ask for no password.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NoReturn

import msgspec
from msgspec import Struct

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.remote import access
from gitmesh.app.remote.ssh import gitmesh_words, run_as_root
from gitmesh.app.remote.tunnel import LOOPBACK, hold_tunnel, require_free_port
from gitmesh.app.services.exec import (
    find_local_database,
    read_database_login,
    select_container,
    unknown_server_error,
)
from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import run
from gitmesh.host.node.state import StateStore
from gitmesh.host.runtimes.units import MeshOwner

_CONNECT_SECONDS = 5
_ADDRESSES = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}"


class ForwardRequest(Struct, frozen=True):
    """A `local` port, and the container's `port`. For the database, `port` is not used."""

    local: int
    port: int
    container: str | None
    db: bool

    @classmethod
    def parse(cls, text: str, container: str | None, *, db: bool) -> ForwardRequest:
        """Parse `[LOCAL:]PORT`. Raises `UsageError`."""
        is_valid = re.fullmatch(r"[0-9]{1,5}(:[0-9]{1,5})?", text)
        ports = [int(each) for each in text.split(":")] if is_valid else [0]
        if not all(0 < each < 1 << 16 for each in ports):
            raise UsageError(
                f"--forward takes PORT or LOCAL:PORT, each from 1 to 65535, and listens only on {LOOPBACK}",
                "gitmesh exec NAME --forward 8080:80",
            )
        return cls(ports[0], ports[-1], container, db)

    def options(self, local: int) -> list[str]:
        """Return the options of `gitmesh exec` for this request on the port `local`."""
        if self.db:
            return ["--db", f"--forward={local}"]
        return [
            *([f"--container={self.container}"] if self.container else []),
            f"--forward={local}:{self.port}",
        ]


class ForwardDestination(Struct, frozen=True):
    """The address at which a node reaches the service or database `id`. The node sends it as JSON."""

    id: str
    host: str
    port: int
    is_stable: bool = True
    """False for a container's own address, which changes with each restart."""
    user: str = ""
    database: str = ""


def forward_port(
    target: access.Target, root: Path, request: ForwardRequest, on_line: Callable[[str], None]
) -> NoReturn:
    """Forward the port until a signal arrives, and describe it once it works. Raises `CommandError`."""
    if target.route.host == access.HERE:
        found = locate_port(root, target.name, request)
        raise UsageError(f"this machine is the node, so connect directly to {found.host}:{found.port}")
    other = request.options(10_000 + request.local % 10_000 + 1)
    require_free_port(request.local, f"gitmesh exec {target.name} {' '.join(other)}")
    found = _ask_node(target, request)

    def announce() -> None:
        for line in _describe(found, request.local):
            on_line(line)

    hold_tunnel(target.route, request.local, found.host, found.port, announce)


def _ask_node(target: access.Target, request: ForwardRequest) -> ForwardDestination:
    words = gitmesh_words(["exec", *request.options(request.local), "--locate", "--", target.name])
    done = run_as_root(target.route, words)
    try:
        # A login script may print something first.
        return msgspec.json.decode(done.stdout.strip().rpartition(b"\n")[2], type=ForwardDestination)
    except msgspec.DecodeError:
        message = done.stderr.decode(errors="replace").strip().removeprefix(f"{CommandError.word}: ")
        error = UsageError if done.returncode == UsageError.exit_code else CommandError
        raise error(message or f"{target.route.host} did not name the port's address") from None


def _describe(found: ForwardDestination, local: int) -> Iterator[str]:
    yield f"forwarding {LOOPBACK}:{local} to {found.id}; press Ctrl-C to stop"
    if found.user:
        yield f"  database  {found.database}"
        yield f"  user      {found.user}"
        yield f"  password  run `gitmesh reveal {found.id} --now`"
    if not found.is_stable:
        yield "  this port is not published, so run the command again after the container restarts"


def locate_port(root: Path, name: str, request: ForwardRequest) -> ForwardDestination:
    """Return an address of this node that accepts the request's connections. Raises `CommandError`."""
    with access.node_errors("exec"):
        found = _locate_database(root, name) if request.db else _locate_container_port(root, name, request)
    try:
        socket.create_connection((found.host, found.port), _CONNECT_SECONDS).close()
    except OSError:
        if found.is_stable:
            raise CommandError(f"{found.id} accepts no connection on that port", "gitmesh status") from None
        raise CommandError(
            f"nothing in the container listens on port {found.port}, except perhaps on its own loopback\n"
            "pass one of its `ports`, or select another container with --container",
            f"gitmesh show {found.id}",
        ) from None
    return found


def _locate_database(root: Path, name: str) -> ForwardDestination:
    found = find_local_database(root, name)
    host, port = found.provision.address, found.provision.port
    if not (host and port):
        raise unknown_server_error(found.id, found.provider)
    access.require_running(found.declaration, found.provider)
    login, _ = read_database_login(root, found, port)
    return ForwardDestination(found.id, host, port, user=login.user, database=login.database)


def _locate_container_port(root: Path, name: str, request: ForwardRequest) -> ForwardDestination:
    declaration, id_ = access.local_assignment(root, name)
    access.require_running(declaration, id_)
    containers = declaration.assignments[id_].containers
    published = {
        container: each
        for container, spec in containers.items()
        for each in spec.publish
        if each.listens == request.port and "tcp" in each.protocol.split("+")
    }
    only = next(iter(published)) if len(published) == 1 else None
    chosen = select_container(id_, containers, request.container or only)
    if containers[chosen].in_host_network and chosen not in published:
        return ForwardDestination(id_, LOOPBACK, request.port)
    if port := published.get(chosen):
        return ForwardDestination(id_, LOOPBACK if port.reach == "public" else port.address, port.port)
    address = _container_address(root, declaration, id_, chosen)
    return ForwardDestination(id_, address, request.port, is_stable=False)


def _container_address(root: Path, declaration: Declaration, id_: str, container: str) -> str:
    """Return the address of the container's serving slot in its service's network."""
    with RootDir(root) as files:
        slot = StateStore(files).slots(id_).get(container, container)
    unit = MeshOwner(declaration.mesh, declaration.name).unit(id_, slot)
    addresses = run("podman", "container", "inspect", f"--format={_ADDRESSES}", unit).stdout.split()
    if not addresses:
        raise CommandError(f"the container {unit} is not running", f"gitmesh status {id_}")
    return addresses[0]
