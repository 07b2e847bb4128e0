"""Closes private ports with nftables.

On a WireGuard node, other machines reach private ports only through the tunnel. The port behind a protected
route is also closed to everything that is not wired to it.

A node masquerades its containers, so the service's node can tell only which node a connection comes from.
The nodes that it admits therefore filter too, by the bridge of each assignment. A node's own processes are
not filtered, which keeps health checks working.

podman names a bridge when it creates the network, so a script builds the rules. Every network's unit runs the
script, and does so before each container starts, including at boot.
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.fsops import RootDir
from gitmesh.host.node.ipv6 import CONNECT_SCRIPT
from gitmesh.host.node.programs import ContainerError, has_systemd, run, systemctl
from gitmesh.host.node.routes import LOCAL_BRIDGES, ROUTES, default_interfaces
from gitmesh.host.node.wireguard import INTERFACE
from gitmesh.host.runtimes import dual_stack
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT, GUARD_TABLE, lacks_guard_rules
from gitmesh.host.runtimes.traffic_switch import RESTORE_SWITCHES, SWITCH_RULES
from gitmesh.host.runtimes.units import GUARD_DROP_IN, PODMAN, UNITS, MeshOwner

_RULES = "run/gitmesh-guard.nft"
_LOADED = "run/gitmesh/guard"
"""A copy of the script that a pull last ran successfully."""
_SCRIPT = """\
#!/bin/sh
# Written by gitmesh. Closes private ports outside WireGuard, and the ports behind protected routes.
set -e
exec 9>/{rules}.lock
flock 9
networks=$({podman} network ls --format '{{{{.Name}}}} {{{{.NetworkInterface}}}}' 9>&-)
bridge() {{
  echo "$networks" | awk -v name="$1" '$1 == name {{ it = $2 }} END {{ print it ? it : "none" }}'
}}
mesh_bridges=$(echo "$networks" | awk 'index($1, "{mesh}.") == 1 {{ printf "\\"%s\\", ", $2 }}')
cat >/{rules} <<END
table inet {table}
delete table inet {table}
table inet {table} {{
  chain private {{
    {private}
  }}
  chain published {{
    type filter hook prerouting priority dstnat - 10
    iifname "lo" accept
    ct direction reply accept
    {published}
  }}
  chain direct {{
    type filter hook forward priority filter - 10
    ct direction reply accept
    ct status dnat accept
    {direct}
  }}
{ipv6}}}
END
nft -f /{rules}
"""
_RESTORE = f"-/bin/sh -c 'cat /{_RULES} /{SWITCH_RULES}/*.nft 2>/dev/null | nft -f -'"
"""Debian's nftables.service flushes all tables."""


def guard_files(owner: MeshOwner, specs: Mapping[str, AssignmentSpec], tunnel: str | None) -> dict[str, str]:
    """Return the scripts and drop-ins by path, or nothing if the node has no port to filter or switch.

    `tunnel` is the node's WireGuard address, if it has one.
    """
    bridges = {id_: f'"$(bridge {owner.unit(id_)})"' for id_ in specs}
    clients: dict[tuple[str, int], set[str]] = {}
    for id_, spec in specs.items():
        consumers = (each for provision in spec.provides.values() for each in provision.consumers)
        ports = [(each.address, port) for each in consumers for port in each.guarded]
        for at in (*ports, *((each.address, each.port) for each in spec.guards)):
            clients.setdefault(at, set()).add(bridges[id_])
    # A service that is paused or held may still use IPv6 after the declaration has dropped it.
    has_ipv6 = dual_stack.any_needs_ipv6(specs.values()) or Path("/", dual_stack.OWNS_FORWARDING).exists()
    switches = any(each.starts_first for spec in specs.values() for each in spec.containers.values())
    if not clients and tunnel is None and not has_ipv6 and not switches:
        return {}
    own = [(id_, each) for id_, spec in sorted(specs.items()) for each in spec.guards if each.sources]
    sources = {(each.address, each.port): each.sources for _, each in own}
    protected = dict(own).keys()
    published = [
        rule for at in sorted(clients) for rule in _port_rules(*at, clients[at], sources.get(at, ()))
    ]
    direct = [f"oifname {bridges[id_]} iifname != {bridges[id_]} reject" for id_ in protected]
    if tunnel is not None:
        # Linux accepts packets for any of its addresses on any interface, and forwards those for containers.
        published.insert(0, f"ip daddr {tunnel} jump private")
        direct.insert(0, 'oifname { $mesh_bridges "none" } jump private')
    script = _SCRIPT.format(
        mesh=owner.name,
        private="\n    ".join(_private_rules()),
        podman=PODMAN,
        rules=_RULES,
        table=GUARD_TABLE,
        published="\n    ".join(published),
        direct="\n    ".join(direct),
        ipv6=dual_stack.GUARD_CHAINS if has_ipv6 else "",
    )
    if switches:
        script += RESTORE_SWITCHES
    hooks = {
        "nftables.service": "\n".join(
            f"Exec{each}={_RESTORE}" for each in ("StartPost", "Reload", "StopPost")
        )
    }
    for id_, spec in specs.items():
        command = (
            f"{'' if id_ in protected else '-'}/{GUARD_SCRIPT}"  # only a protected service needs success
        )
        hooks[f"{owner.unit(id_)}-network.service"] = f"ExecStartPost={command}"
        for name in (name for name, each in spec.containers.items() if each.in_host_network):
            hooks[owner.service(id_, name)] = f"ExecStartPre={command}"
    drop_ins = {f"{UNITS}/{unit}.d/{GUARD_DROP_IN}": f"[Service]\n{lines}\n" for unit, lines in hooks.items()}
    connect = {CONNECT_SCRIPT: dual_stack.connect_script(PODMAN)} if has_ipv6 else {}
    return {GUARD_SCRIPT: script, **connect, **drop_ins}


def _private_rules() -> Iterator[str]:
    """Yield the rules that drop a packet unless it comes from the tunnel or from a local container."""
    for uplink in default_interfaces(Path(ROUTES).read_text(errors="replace")):
        if uplink.startswith(LOCAL_BRIDGES):  # such as br-lan, which is not one of Docker's
            yield f'iifname "{uplink}" drop'
    yield f'iifname "{INTERFACE}" return'
    yield from (f'iifname "{each}*" return' for each in LOCAL_BRIDGES)
    yield "drop"


def _port_rules(address: str, port: int, bridges: Collection[str], sources: Collection[str]) -> Iterator[str]:
    """Yield the rules for a port, which is on this node if it has `sources`."""
    on_any_address = sources and "/" not in address  # a port on loopback is declared with that network
    for target in ["fib daddr type local"] if on_any_address else _address_matches("daddr", address):
        match = f"tcp dport {port} {target}"
        yield from (f"{match} iifname {each} accept" for each in sorted(bridges))
        for source in sources:
            yield from (
                f'{match} iifname != "podman*" {each} accept' for each in _address_matches("saddr", source)
            )
        yield f"{match} reject with tcp reset"


def _address_matches(field: str, host: str) -> list[str]:
    """Return a match for each address or network. Names are resolved now, as DNS may be down at boot."""
    try:
        found = {host} if "/" in host else {str(each[4][0]) for each in socket.getaddrinfo(host, None)}
    except OSError as error:
        raise ContainerError(f"cannot resolve {host}: {error.strerror}") from None
    return [f"{'ip6' if ':' in each else 'ip'} {field} {each}" for each in sorted(found)]


def install_guard(root: RootDir, files: Mapping[str, str]) -> None:
    """Install and run `guard_files`, or remove the guard if there are none. Raises `ContainerError`."""
    if not files and not root.exists(GUARD_SCRIPT):
        return
    script = files.get(GUARD_SCRIPT, "").encode()
    written = [
        root.update(path, text.encode(), 0o755 if path in (GUARD_SCRIPT, CONNECT_SCRIPT) else 0o644)
        for path, text in files.items()
    ]
    if CONNECT_SCRIPT not in files:
        root.remove(CONNECT_SCRIPT)
    drop_ins = {f"{UNITS}/{each}/{GUARD_DROP_IN}" for each in root.entries(UNITS) if each.endswith(".d")}
    removed = [each for each in sorted(drop_ins - files.keys()) if root.remove(each)]
    for each in removed:
        root.remove_directory(each.rpartition("/")[0])
    is_current = not any(written) and not removed and root.read_if_there(_LOADED) == script
    if not has_systemd(root.path) or (is_current and not lacks_guard_rules()):
        return
    root.remove(_LOADED)
    systemctl("daemon-reload")
    if files:
        done = run("sh", f"/{GUARD_SCRIPT}")
        if done.returncode:
            raise ContainerError(done.stderr.strip().partition("\n")[0])
        root.write(_LOADED, script)
        return
    with suppress(ContainerError):  # without nft, there is no table
        run("nft", "delete", "table", "inet", GUARD_TABLE)
    for each in (_RULES, f"{_RULES}.lock", GUARD_SCRIPT):
        root.remove(each)
    root.remove_directory(SWITCH_RULES)
