"""Choose the addresses and WireGuard endpoint that `node add` and `node replace` write to a node file."""

from __future__ import annotations

import re
from ipaddress import IPv4Network
from pathlib import Path

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.remote.access import HERE, Route, ssh_settings
from gitmesh.app.remote.ssh import run_as_root
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.wireguard import endpoint_at, free_address, free_network, network_of, port_of
from gitmesh.core.resolve.grants import is_private_address
from gitmesh.host.node.routes import ROUTES, routed_networks
from gitmesh.host.node.wireguard import INTERFACE


def joins_wireguard(mesh: Mesh, name: str, address: str | None) -> bool:
    """Return whether the node should join the mesh's WireGuard network, given the --address option.

    Raises `UsageError` if the mesh uses another private network and `address` is missing, and `CommandError`
    if the mesh's release does not support WireGuard.
    """
    if name in mesh.nodes:
        return mesh.nodes[name].wireguard
    if any(each.wireguard for each in mesh.nodes.values()):
        return True
    if address is not None:
        return False
    if other := next(iter(mesh.nodes.values()), None):
        raise UsageError(
            f"the mesh uses your own private network (`{other.name}` is {other.address}), so gitmesh does "
            "not set up WireGuard\n"
            f"pass the address of `{name}` in that network with --address"
        )
    return True


def wireguard_entries(
    mesh: Mesh, name: str, host: str | None, address: str | None = None, public: str | None = None
) -> dict[str, Json]:
    """Return the node file's `address` and `wireguard` entries, inspecting the SSH `host` if given.

    Explicit values take precedence over detected ones. Raises `CommandError`.
    """
    node = mesh.nodes.get(name)
    routes = [] if host is None else _routes_of(host)
    address = address or _private_address(mesh, name, routes)
    network = network_of(address)
    if network and (clash := next(filter(network.overlaps, routes), None)):
        raise CommandError(
            f"{host} has a route to {clash}, which overlaps the mesh's WireGuard network {network}; nothing "
            "was written\n"
            "move the machine's network to a different address range"
        )
    before = node.endpoint if node else None
    if before and node and node.keys is None:  # the operator set this machine's endpoint
        return {"address": address}
    endpoint_host = _endpoint_host(host, public or (node.public if node else None))
    return {
        "address": address,
        "wireguard": {"endpoint": endpoint_at(endpoint_host, port_of(before))} if endpoint_host else {},
    }


def public_entry(mesh: Mesh, name: str, host: str | None) -> dict[str, Json]:
    """Return a node file's `public` entry with the address of the SSH `host`, or {} to leave it unchanged.

    An existing entry is replaced only if it repeats the endpoint's IP address. An address that may belong to
    the operator's own private network is not used.
    """
    node = mesh.nodes.get(name)
    if node and node.public:
        is_a_name = re.search(r"[a-z]", node.public) and ":" not in node.public
        if is_a_name or node.endpoint != endpoint_at(node.public, port_of(node.endpoint)):
            return {}
    endpoint_host = _endpoint_host(host, None)
    on_wireguard = any(each.wireguard for each in mesh.nodes.values())
    return (
        {"public": endpoint_host}
        if endpoint_host and (on_wireguard or not is_private_address(endpoint_host))
        else {}
    )


def _private_address(mesh: Mesh, name: str, routes: list[IPv4Network]) -> str:
    """Return the node's private address, or allocate one. The first node's routes determine the network."""
    node, others = mesh.nodes.get(name), [each for each in mesh.nodes.values() if each.name != name]
    if node is not None and (others or node.keys is not None):
        return node.address
    networks = (network_of(each.address) for each in others if each.wireguard)
    network = next(filter(None, networks), None) or free_network(routes)
    address = network and free_address(network, {each.address for each in others})
    if not address:
        raise CommandError(f"no private address is free for `{name}`", f"gitmesh node add {name} --address …")
    return address


def _routes_of(host: str) -> list[IPv4Network]:
    """Return the host's routes, except the mesh's own, which a former node still has."""
    if host == HERE:
        return routed_networks(Path(ROUTES).read_text(), excluded=INTERFACE)
    done = run_as_root(Route(host), ["cat", ROUTES], options=())
    if done.returncode:
        raise CommandError(f"cannot read {ROUTES} on {host}; nothing was written")
    return routed_networks(done.stdout.decode(errors="replace"), excluded=INTERFACE)


def _endpoint_host(host: str | None, public: str | None) -> str | None:
    """Return the host that other nodes connect to: the SSH address, or `public` if that is private."""
    found = None if host is None or host == HERE else ssh_settings(host).get("hostname")
    if found is None or found in ("localhost", "::1") or found.startswith("127."):
        return public
    return public if public and is_private_address(found) else found
