"""What a pull finds around its services: neighbours that it can't reach, and disks that are full.

A machine that is dead says nothing, and its next sign of life may be an hour away. Those that use it notice
with their next pull.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.frozen_text import format_unreachable
from gitmesh.core.model.ids import assignment_of
from gitmesh.fsops import RootDir
from gitmesh.host.node.disks import full_disks
from gitmesh.host.node.home import HOME
from gitmesh.host.node.port_probe import Address, PortProbe, Reply, probe_ports
from gitmesh.host.node.wireguard import heard_peers, silent_tunnels
from gitmesh.host.pull.git_disk import keep_room_for_git

_SSH = 22
"""Asked where a service's port stays silent, to tell a firewall from a dead machine: firewalls leave it open,
and without one a machine at least refuses."""
_IMAGES = "var/lib/containers"
"""Where podman keeps images and volumes, unless it is told otherwise."""


class Surroundings(Struct, frozen=True):
    """What was looked at, for the next pull's glance: ports of `neighbours`, a folder on each disk, and
    the keys of its `peers` where the node is on WireGuard."""

    neighbours: tuple[PortProbe, ...] = ()
    disks: tuple[str, ...] = ()
    conditions: tuple[Condition, ...] = ()
    peers: tuple[str, ...] | None = None


def check_surroundings(
    root: RootDir, declaration: Declaration, running: Collection[str], now: int
) -> Surroundings:
    """Of a node on which these assignments are `running`."""
    specs = declaration.assignments
    used = {
        (id_, other): at
        for id_ in sorted(specs.keys() & set(running))
        for other, at in _used(declaration, specs[id_])
        if not other.endswith(f"@{declaration.node}")
    }
    replies = probe_ports(used.values())
    disks = (HOME, _IMAGES, *(each.location for spec in specs.values() for each in spec.directories.values()))
    folders = (*full_disks(root.path, disks), *keep_room_for_git(root, declaration))
    full = [disk_full(declaration.node, each) for each in _one_a_disk(root, folders)]
    knocks = tuple(PortProbe(*at, reply) for at, reply in replies.items())
    found = (*full, *_unreached(used, replies))
    if (network := declaration.wireguard) is None:
        return Surroundings(knocks, disks, found)
    heard = heard_peers(now)  # without an interface, the pull has said why
    silent = () if heard is None else silent_tunnels(declaration.node, network, heard)
    peers = tuple(sorted(each.key for each in network.peers.values()))
    return Surroundings(knocks, disks, (*found, *silent), peers)


def _one_a_disk(root: RootDir, folders: Iterable[str]) -> Iterable[str]:
    disks = {(root.path / each.lstrip("/")).stat().st_dev: each for each in reversed(list(folders))}
    return sorted(disks.values())


def disk_full(node: str, folder: str = f"/{HOME}") -> Condition:
    """That nothing more fits into a folder."""
    return Condition(node, Reason.DISK_FULL, f"has a full disk at {folder}")


def _used(declaration: Declaration, spec: AssignmentSpec) -> Iterator[tuple[str, Address]]:
    """The providers that it signs in at and the sites that it leads to, each with where that is. Only the
    mesh's own machines are asked, whatever a module says of a host."""
    for check in spec.checks.values():
        host, port = check.fields.get("host"), _port(check.fields.get("port"))
        provider = declaration.secrets[check.secret].by
        if provider and port and isinstance(host, str) and host in declaration.hosts:
            yield provider, (declaration.hosts[host], port)
    for provision in spec.provides.values():
        for consumer in provision.consumers if provision.adapter == "edge" else ():
            if port := _port(str(consumer.asks.get("upstream")).rpartition(":")[2]):
                yield assignment_of(consumer.to), (consumer.address, port)


def _port(text: object) -> int:
    """The port that a text says; 0 where it says none."""
    number = int(text) if isinstance(text, str) and text.isascii() and text.isdigit() else 0
    return number if number < 1 << 16 else 0


def _unreached(
    used: Mapping[tuple[str, str], Address], replies: Mapping[Address, Reply]
) -> Iterator[Condition]:
    alive = _alive(replies)
    alive |= _alive(probe_ports((address, _SSH) for address, _ in replies if address not in alive))
    for (id_, other), (address, port) in used.items():
        if not replies[address, port].taken:
            how = "connection refused" if replies[address, port] is Reply.REFUSED else "no response"
            reason = Reason.PORT_UNREACHABLE if address in alive else Reason.NODE_UNREACHABLE
            yield Condition(id_, reason, format_unreachable(other, f"{how} at {address}:{port}"), on=other)


def _alive(replies: Mapping[Address, Reply]) -> set[str]:
    return {address for (address, _), reply in replies.items() if reply is not Reply.NONE}
