"""Find the route to a node: the operator's SSH login, or none if this machine is the node."""

from __future__ import annotations

import getpass
import os
import re
import shlex
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from ipaddress import IPv4Address
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from msgspec import Struct

from gitmesh.app.errors import CommandError, UsageError, did_you_mean
from gitmesh.app.log import warn
from gitmesh.app.names import matching_ids, select_id
from gitmesh.app.workspace.demo_clone import demo_folder
from gitmesh.core.model.ids import module_of, node_of

if TYPE_CHECKING:
    from gitmesh.app.status.published import PublishedMesh
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.core.model.declaration import Declaration
    from gitmesh.core.model.mesh import Node

HERE = "."
"""The host name that means this machine."""
REAL_MESH_COMMAND = "gitmesh start DOMAIN root@ADDRESS"
_PLAIN_HOST = re.compile(r"\w[\w.:-]*|::[0-9a-f:]+", re.ASCII)
"""Host names from node files that are safe for ssh, which passes jump hosts to a shell."""


class Route(Struct, frozen=True):
    """An SSH destination, which may be `HERE`, and an optional jump host.

    For a node of the demo, which no SSH command may contact, `demo` is the demo's folder.
    """

    host: str
    jump: str = ""
    demo: str = ""

    @property
    def demo_root(self) -> Path | None:
        """Return the root directory of a demo node's files."""
        return Path(self.demo, "nodes", self.host) if self.demo else None

    def ssh(self, *options: str) -> list[str]:
        """Return the ssh arguments that precede the remote command."""
        return ["ssh", *options, *(("-J", self.jump) if self.jump else ()), "--", self.host]

    @property
    def command_line(self) -> str:
        """Return the ssh command as an operator would type it."""
        return shlex.join(word for word in self.ssh() if word != "--")


class Target(Struct, frozen=True):
    """The name of an assignment or module, and the route to the node that runs it."""

    name: str
    route: Route

    @classmethod
    def of(cls, name: str, on: str | None, root: Path, repo: Path | None, credentials: Path | None) -> Target:
        """Locate the node that runs `name`, or its lead. Raises `CommandError` and `RepoError`.

        A module name is looked up in the current deployment, except on a node outside a clone.
        """
        if on is not None or root != Path("/"):
            return cls(name, Route(on or HERE))
        if "@" not in name and not is_node_without_clone(root, repo):
            from gitmesh.app.status.published import fetch_published

            name = _deployed_id(name, fetch_published(repo, credentials))
        elif "@" in name and (repo or in_a_clone()):
            _check_against_clone(name, repo)
        return cls(name, route_to(node_of(name), repo) if "@" in name else Route(HERE))


def locate_copies(
    name: str,
    on: str | None,
    root: Path,
    repo: Path | None,
    credentials: Path | None,
    *,
    container: str | None = None,
) -> dict[str, Target]:
    """Locate like `Target.of`, but return every copy that a module name selects, by node and lead first.

    A `container` that is a job or `lead-only` selects only the lead.
    """
    if "@" in name or on is not None or root != Path("/") or is_node_without_clone(root, repo):
        return {node_of(name): Target.of(name, on, root, repo, credentials)}
    from gitmesh.app.status.published import fetch_published
    from gitmesh.core.model.replicas import copies

    published = fetch_published(repo, credentials)
    lead, *replicas = copies(published.record, _deployed_id(name, published))
    if replicas and container:
        outline = published.outlines().get(node_of(lead))
        spec = outline.assignments[lead] if outline else None
        replicas = replicas if spec and container in spec.containers.keys() - spec.lead_only else []
    return {node_of(id_): Target(id_, route_to(node_of(id_), repo)) for id_ in (lead, *replicas)}


def _deployed_id(name: str, published: PublishedMesh) -> str:
    return select_id(name, published.record.assignments, "deployed service", fix="gitmesh status")


def names_service(name: str, root: Path, repo: Path | None) -> bool:
    """Return whether `name`, which may be a node or a service, is a service. A node takes precedence."""
    from gitmesh.app.workspace.checkout import open_mesh

    if "@" in name:
        return True
    if repo is None and not in_a_clone():
        return this_node(root) not in ("", name)
    mesh = open_mesh(repo, quiet=True).mesh
    return name not in mesh.nodes and bool(matching_ids(name, mesh.assignments))


def _check_against_clone(id_: str, repo: Path | None) -> None:
    """Raise `UsageError` if the node looks misspelt, and warn if the service is assigned elsewhere.

    The node may run it all the same, because the node or this clone may be behind.
    """
    from gitmesh.app.workspace.checkout import open_mesh
    from gitmesh.core.model.replicas import lead_of

    mesh, node = open_mesh(repo).mesh, node_of(id_)
    if node not in mesh.nodes and (hint := did_you_mean(node, list(mesh.nodes))):
        raise UsageError(
            f"unknown node `{node}`{hint}", f"gitmesh … --on {node}  # if the node is not in this clone yet"
        )
    is_assigned = lead_of(mesh, id_) in mesh.assignments
    if not is_assigned and (others := matching_ids(module_of(id_), mesh.assignments)):
        warn(f"warning: this clone assigns {module_of(id_)} elsewhere: {', '.join(others)}")


def this_node(root: Path) -> str:
    """Return this machine's node name, or "" if it is not enrolled or the name is unreadable."""
    from gitmesh.host.node.installation import NotEnrolledError, read_installation

    try:
        return read_installation(root).node
    except (NotEnrolledError, OSError):
        return ""


def is_node_without_clone(root: Path, repo: Path | None) -> bool:
    """Return whether this machine is a node and no clone is given, so that a command concerns only it."""
    return bool(this_node(root)) and repo is None and not in_a_clone()


def warn_if_demo_is_stopped(repo: Path | None) -> None:
    """Warn in a stopped demo, whose last reports still describe running services."""
    start = (repo or Path()).resolve()
    if folder := next(filter(None, map(demo_folder, (start, *start.parents))), None):
        from gitmesh.app.remote.demo import is_running, serve_command

        if not is_running(folder):
            warn(f"warning: the demo and its services are not running\n  try: {serve_command(folder)}")


def require_real_mesh(clone: Path, command: str) -> None:
    """Raise `CommandError` in the demo, whose nodes lack the containers or units that `command` needs."""
    if demo_folder(clone):
        problem = f"`{command}` needs a real server, but the demo's nodes are only folders"
        raise CommandError(problem, REAL_MESH_COMMAND)


def route_to(node: str, repo: Path | None) -> Route:
    """Return the default SSH route to a node, using the clone at `repo` or the current directory.

    An unknown node is addressed by its name. Raises `CommandError` and `RepoError`.
    """
    from gitmesh.app.workspace.checkout import open_mesh

    needs_clone = node != this_node(Path("/")) and (repo or in_a_clone())
    return route_in(open_mesh(repo) if needs_clone else None, node)


def route_in(checkout: Checkout | None, node: str) -> Route:
    """Return the default SSH route to a node, using a clone that is already loaded."""
    if node == this_node(Path("/")):
        return Route(HERE)
    if checkout and (demo := demo_folder(checkout.folder)):
        return Route(node, demo=str(demo))
    if checkout is None or node not in checkout.mesh.nodes:
        return Route(node)
    target = checkout.mesh.nodes[node]
    if host := _direct_host(target, checkout):
        return Route(host)
    jump_nodes = (
        each
        for each in checkout.mesh.nodes.values()
        if each.state != "revoked" and (each.public or each.endpoint or _hosts_origin(each, checkout))
    )
    jump = next(filter(None, (_direct_host(each, checkout) for each in jump_nodes)), None)
    address = _root_destination(target.address)
    return Route(address, jump) if address and jump else Route(node)


def _direct_host(node: Node, checkout: Checkout) -> str | None:
    """Return an SSH destination that needs no jump through another node, or None.

    Prefer the user's SSH configuration, then the host used at enrolment, then the mesh's addresses.
    """
    from gitmesh.app.workspace.local_git import remembered_host

    settings = ssh_settings(node.name)
    if settings.get("hostname", node.name) != node.name:
        return node.name
    if node.keys and (host := remembered_host(checkout.folder, node.keys.sign)):
        return _at_current_address(host, node, checkout)
    if "proxyjump" in settings or "proxycommand" in settings:
        return node.name
    with suppress(OSError, UnicodeError):
        socket.getaddrinfo(node.name, None)
        return node.name
    endpoint = (node.endpoint or "").rpartition(":")[0].strip("[]")
    of_git = _git_host(checkout) if _hosts_origin(node, checkout) else None
    return of_git or _root_destination(node.public) or _root_destination(endpoint)


def _at_current_address(host: str, node: Node, checkout: Checkout) -> str:
    """Return a remembered login, at the node's public address if its file has dropped the remembered one."""
    from gitmesh.app.workspace.local_git import ever_mentioned

    user, at, address = host.rpartition("@")
    current = (node.public, node.address, (node.endpoint or "").rpartition(":")[0])
    with suppress(ValueError):  # names follow DNS
        # A login within a private network survives a change of the router's address.
        is_same_kind = IPv4Address(address).is_private == IPv4Address(node.public).is_private
        path = f"nodes/{node.name}.yaml"
        if is_same_kind and address not in current and ever_mentioned(checkout.folder, path, address):
            return f"{user}{at}{node.public}"
    return host


def _hosts_origin(node: Node, checkout: Checkout) -> bool:
    """Return whether origin is on the node."""
    from gitmesh.assess.hint import git_node

    return git_node(checkout.mesh) == node.name


def _git_host(checkout: Checkout) -> str | None:
    """Return root's SSH destination on origin's host and port, or None if origin does not use SSH."""
    from gitmesh.app.workspace.local_git import clone_origin_url

    origin = clone_origin_url(checkout.folder) or ""
    with suppress(ValueError):
        url = urlsplit(origin if "://" in origin else f"ssh://{origin.partition(':')[0]}")
        if url.scheme == "ssh":
            return _root_destination(url.hostname, url.port)
    return None


def _root_destination(host: str | None, port: int | None = None) -> str | None:
    """Return root@host in a form valid as SSH destination and jump host, or None for an unsafe host."""
    if not host or not _PLAIN_HOST.fullmatch(host):
        return None
    if ":" in host:
        return f"ssh://root@[{host}]:{port}" if port else f"ssh://root@[{host}]"
    return f"ssh://root@{host}:{port}" if port else f"root@{host}"


def ssh_settings(host: str) -> dict[str, str]:
    """Return the user's SSH settings for `host` by lowercase keyword, or {} if ssh is not installed."""
    try:
        done = subprocess.run(
            ["ssh", "-G", "--", host], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
    except FileNotFoundError:
        return {}
    return dict(line.partition(" ")[::2] for line in done.stdout.splitlines())


def ssh_prefix_lookup(repo: Path | None) -> Callable[[str], str]:
    """Return a cached function that maps a node to the prefix for running a command there as root."""
    from gitmesh.app.workspace.checkout import open_mesh
    from gitmesh.report.status.ssh_commands import SUDO_SHELL

    clone = cache(lambda: open_mesh(repo) if repo or in_a_clone() else None)

    @cache
    def ssh(node: str) -> str:
        route = route_in(None if node == this_node(Path("/")) else clone(), node)
        if route.demo:  # its nodes are folders of this user
            return "sh -c"
        if route.host == HERE:
            return "sudo sh -c" if os.geteuid() else "sh -c"
        if _needs_sudo(route, node):
            return route.command_line + SUDO_SHELL
        return (Route(f"root@{node}") if route.host == node else route).command_line

    return ssh


def _needs_sudo(route: Route, node: str) -> bool:
    """Return whether the operator chose another login than root for the node."""
    user = ssh_settings(route.host).get("user", "root")
    is_default = route.host == node and user == getpass.getuser()
    return user != "root" and not is_default


def with_route(text: str, node: str, repo: Path | None) -> str:
    """Replace `ssh NODE` in `text` with the ssh command that reaches the node's container engine."""
    by_name = f"ssh {node} "
    route = route_to(node, repo) if by_name in text else Route(HERE)
    if route.host == HERE:
        return text
    if _needs_sudo(route, node):
        text = re.sub(rf"({by_name}'?|\$\()(?=docker |podman )", r"\1sudo ", text)
    return text.replace(by_name, f"{route.command_line} ")


def in_a_clone() -> bool:
    """Return whether the current directory belongs to a mesh, or to an application of exactly one mesh."""
    from gitmesh.app.workspace.checkout import find_default_mesh

    with suppress(CommandError):
        return find_default_mesh() is not None
    return False


@contextmanager
def missing_ssh_errors() -> Iterator[None]:
    """Convert `FileNotFoundError` into a `CommandError` that explains how to install ssh."""
    try:
        yield
    except FileNotFoundError:
        raise CommandError("ssh is not installed on this machine", "apt-get install openssh-client") from None


@contextmanager
def node_errors(command: str) -> Iterator[None]:
    """Convert errors from this node's permissions, state, keys and containers into `CommandError`."""
    from gitmesh.host.node.home import DamagedStateError
    from gitmesh.host.node.installation import NotEnrolledError
    from gitmesh.host.node.programs import ContainerError
    from gitmesh.trust.keys import InvalidKeyError

    try:
        yield
    except PermissionError as error:
        raise CommandError(
            f"{error.filename}: only the root user can access this path", f"sudo gitmesh {command} …"
        ) from None
    except (NotEnrolledError, DamagedStateError, InvalidKeyError, ContainerError) as error:
        raise CommandError(str(error), "sudo gitmesh doctor") from None


def local_declaration(root: Path) -> Declaration:
    """Return the declaration that this node last accepted. Call it inside `node_errors`."""
    from gitmesh.fsops import RootDir
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.node.state import StateStore
    from gitmesh.trust.declaration_bytes import read_declaration

    node = read_installation(root).node
    with RootDir(root) as files:
        accepted = StateStore(files).accepted()
    if not accepted:
        raise CommandError(f"{node} has not accepted a deploy yet", "sudo gitmesh pull")
    return read_declaration(accepted["declaration.json"], accepted)


def local_assignment(root: Path, name: str) -> tuple[Declaration, str]:
    """Return this node's declaration and the ID of the assignment that `name` refers to."""
    declaration, node = local_declaration(root), this_node(root)
    if node_of(name) not in ("", node):
        raise UsageError(f"{name} does not run on this machine, which is {node}")
    elsewhere = f"gitmesh … {module_of(name)}@NODE  # if it runs on another node than {node}"
    return declaration, select_id(name, declaration.assignments, "local service", fix=elsewhere)


def require_running(declaration: Declaration, id_: str) -> None:
    """Raise `CommandError` if the assignment is declared as stopped."""
    if (spec := declaration.assignments[id_]).stopped:
        raise CommandError(f"{id_} is stopped", f"gitmesh resume {spec.lead or id_} --sync")
