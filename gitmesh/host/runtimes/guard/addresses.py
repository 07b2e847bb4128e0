"""Finds the addresses of the mesh's nodes and of this node's DNS resolvers."""

from __future__ import annotations

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from functools import cache
from ipaddress import ip_network
from pathlib import Path

from msgspec import DecodeError, json
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.isolation import NodeExposure
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME
from gitmesh.host.runtimes.guard.nft_sets import Network, resolve

RESOLVER_FILES = (
    "/etc/resolv.conf",
    # podman reads these instead if the first names only a stub resolver on loopback.
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
)
_RESOLVED_NAMES = f"{HOME}/resolved-names.json"
_NAMESERVER = re.compile(r"^\s*nameserver\s+([0-9A-Fa-f.:]+)", re.MULTILINE)
_LOOKUP_THREADS, _LOOKUP_SECONDS = 16, 10


def node_addresses(declaration: Declaration) -> dict[str, set[Network]]:
    """Return each node's private and public addresses. Names count only after `with_resolved_names`."""
    found: dict[str, set[Network]] = {}
    for node, host in _hosts(declaration):
        if not _is_name(host):
            found.setdefault(node, set()).add(ip_network(host))
    return found


def update_resolved_names(root: RootDir, declaration: Declaration) -> None:
    """Look up the nodes' host names. A name keeps its addresses while DNS fails, so no port opens."""
    names = frozenset(host for _, host in _hosts(declaration) if _is_name(host))
    saved = _saved_names(root)
    current = {name: saved[name] for name in names.intersection(saved)} | _resolve_all(names)
    if current != saved:
        root.write(_RESOLVED_NAMES, json.encode(current))


def with_resolved_names(root: RootDir, declaration: Declaration) -> Declaration:
    """Return the declaration, with the last known addresses of each node's names in `exposure`."""
    saved, exposure = _saved_names(root), dict(declaration.exposure)
    for node, host in _hosts(declaration):
        if host in saved:
            known = exposure.get(node, NodeExposure())
            exposure[node] = replace(known, addresses=(*known.addresses, *saved[host]))
    return replace(declaration, exposure=exposure)


def _hosts(declaration: Declaration) -> Iterator[tuple[str, str]]:
    for name, address in declaration.hosts.items():
        yield name.partition(".")[0], address
    for node, exposure in declaration.exposure.items():
        yield from ((node, each) for each in exposure.addresses)


def _is_name(host: str) -> bool:
    try:
        ip_network(host)
    except ValueError:
        return True
    return False


def _saved_names(root: RootDir) -> dict[str, list[str]]:
    try:
        return json.decode(root.read_if_there(_RESOLVED_NAMES) or b"{}", type=dict[str, list[str]])
    except DecodeError:  # the next lookup replaces the file
        return {}


@cache  # a pull asks twice, and should wait for a failing resolver only once
def _resolve_all(names: frozenset[str]) -> dict[str, list[str]]:
    pool = ThreadPoolExecutor(_LOOKUP_THREADS)
    lookups = {pool.submit(resolve, name): name for name in names}
    finished, _ = wait(lookups, _LOOKUP_SECONDS)
    pool.shutdown(wait=False, cancel_futures=True)
    found = {}
    for each in finished:
        with suppress(OSError):
            found[lookups[each]] = sorted(map(str, each.result()))
    return found


def resolvers() -> set[Network]:
    """Return the node's resolvers, which podman 4.3 passes to containers in addition to its own."""
    found: set[Network] = set()
    for file in RESOLVER_FILES:
        with suppress(OSError):
            for address in _NAMESERVER.findall(Path(file).read_text(errors="replace")):
                with suppress(ValueError):
                    found.add(ip_network(address))
    return {each for each in found if not each.is_loopback}
