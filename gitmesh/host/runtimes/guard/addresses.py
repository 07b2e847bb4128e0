"""Finds the addresses of the mesh's nodes and of this node's DNS resolvers."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from functools import cache
from ipaddress import ip_network
from pathlib import Path

from gitmesh.core.model.declaration import Declaration
from gitmesh.host.runtimes.guard.nft_sets import Network, resolve

RESOLVER_FILES = (
    "/etc/resolv.conf",
    # podman reads these instead if the first names only a stub resolver on loopback.
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
)
_NAMESERVER = re.compile(r"^\s*nameserver\s+([0-9A-Fa-f.:]+)", re.MULTILINE)
_LOOKUP_THREADS, _LOOKUP_SECONDS = 16, 10


def node_addresses(declaration: Declaration) -> dict[str, set[Network]]:
    """Return each node's private and public addresses, except those of names that do not resolve."""
    hosts = [(name.partition(".")[0], address) for name, address in declaration.hosts.items()]
    for node, exposure in declaration.exposure.items():
        hosts += [(node, each) for each in exposure.addresses]
    resolved = _resolve_all(frozenset(host for _, host in hosts))
    found: dict[str, set[Network]] = {}
    for node, host in hosts:
        found.setdefault(node, set()).update(resolved.get(host, ()))
    return found


@cache  # a pull asks several times, and should wait for a failing resolver only once
def _resolve_all(hosts: frozenset[str]) -> dict[str, set[Network]]:
    found: dict[str, set[Network]] = {}
    for host in hosts:
        with suppress(ValueError):
            found[host] = {ip_network(host)}
    pool = ThreadPoolExecutor(_LOOKUP_THREADS)
    lookups = {pool.submit(resolve, name): name for name in hosts - found.keys()}
    finished, _ = wait(lookups, _LOOKUP_SECONDS)
    pool.shutdown(wait=False, cancel_futures=True)
    for each in finished:
        with suppress(OSError):
            found[lookups[each]] = each.result()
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
