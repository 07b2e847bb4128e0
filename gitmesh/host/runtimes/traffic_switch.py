"""Sends a start-first container's traffic to the slot that serves it.

podman cannot hand a published port to another container, so a script forwards the ports with nftables
instead. Its rules change in one transaction, and established connections stay with their container. The
units of both slots run the script, so it follows crashes and reboots without gitmesh.

The assignment's other containers reach the slot through a virtual address in their /etc/hosts. DNS would not
do, because programs such as nginx resolve names only at start.
"""

from __future__ import annotations

import shutil
import socket
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from gitmesh.core.model.declaration import DUAL_STACK, ContainerSpec, PublishSpec
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ERROR, ContainerError, run
from gitmesh.host.runtimes.base import FILES
from gitmesh.host.runtimes.slots import declared_name
from gitmesh.host.runtimes.stable_address import NET_ADDR_SET
from gitmesh.host.runtimes.unit_text import quote_command

SWITCH_RULES = "run/gitmesh-switch"
"""The folder with the loaded rules, from which they are restored after a firewall reload."""
RESTORE_SWITCHES = f"""\
test ! -d /{SWITCH_RULES} || flock /{SWITCH_RULES} find /{SWITCH_RULES} -name '*.nft' -exec nft -f {{}} ';'
"""
"""A shell command that also covers the services that a pull leaves unchanged."""
_PRIORITY = -105
"""After the port guard, and before podman's rules."""
_ALL_ADDRESSES = ("0.0.0.0", DUAL_STACK)  # noqa: S104 - only compared
_SCRIPT = """\
# Written by gitmesh. Usage: up|down CONTAINER. Only the serving container has an effect.
set -e
test "$2" = {container} || exit 0
mkdir -p /{folder}
exec 9</{folder}
flock 9
# A switch may have replaced this file during the wait.
grep -qF "= {container} " "$0" || exit 0
rules=/{folder}/{table}.nft
if test "$1" = down; then
  rm -f $rules $rules.loaded
  exec nft 'table inet {table}; delete table inet {table}'
fi
set -- $({podman} container inspect --format '{addresses}' {container} 9<&-)
address=${{1:?{container} has no address}} length=$2 ipv6=$3
bridge=$({podman} network inspect --format '{{{{.NetworkInterface}}}}' {network} 9<&-)
{route_loopback}
# Otherwise a bridge may take another MAC address when a slot comes or goes, and cut off the other slot.
for each in $bridge $(test -z "$ipv6" || ip -o -6 route get "$ipv6" | sed 's/.* dev //; s/ .*//'); do
  cd /sys/class/net/$each
  test ! -d bridge || grep -qx {mac_is_set} addr_assign_type || ip link set dev $each address $(cat address)
done
before=$(nft list table inet {table} 2>/dev/null || true)
cat >$rules.new <<END
table inet {table}
flush table inet {table}
table inet {table} {{
  chain ports {{
    {ports}
  }}
  chain incoming {{
    type nat hook prerouting priority {priority}
    iifname "$bridge" ip daddr {virtual} dnat ip to $address
    ip daddr 127.0.0.0/8 return
    jump ports
  }}
  chain from_host {{
    type nat hook output priority {priority}
    jump ports
  }}
  chain hairpin {{
    type nat hook postrouting priority 95
    ct status dnat ip daddr $address ip saddr 127.0.0.0/8 masquerade
    ct status dnat ip daddr $address ip saddr $address/$length masquerade
  }}
}}
END
nft -f $rules.new
mv $rules.new $rules
after=$(nft list table inet {table})
{{ echo "$bridge"; cat "/sys/class/net/$bridge/ifindex" "$0"; echo "$after"; }} >$rules.loaded
test "$before" = "$after" || echo "forwarding traffic to {container}"
"""
_ADDRESSES = (
    "{{range .NetworkSettings.Networks}}{{if .IPAddress}}{{.IPAddress}} {{.IPPrefixLen}} {{end}}{{end}}"
    "{{range .NetworkSettings.Networks}}{{.GlobalIPv6Address}} {{end}}"
)
_ROUTE_LOOPBACK = "echo 1 >/proc/sys/net/ipv4/conf/$bridge/route_localnet"
_LISTENING, _FINISHED = "0A", ("05", "06", "07")
"""TCP states in /proc/net/tcp. In FIN_WAIT2, TIME_WAIT and CLOSE, the whole response has been delivered."""


def script_path(assignment: str, slot: str) -> str:
    """Return the root-relative path of the script that both slots share."""
    return f"{FILES}/{assignment}/{declared_name(slot)}.switch"


def script_text(podman: str, network: str, slot: str, spec: ContainerSpec) -> str:
    """Return the script that makes `slot` serve. `network` is the name of the assignment's network."""
    on_loopback = any(each.address in ("127.0.0.1", *_ALL_ADDRESSES) for each in spec.publish)
    return _SCRIPT.format(
        podman=podman,
        network=network,
        container=f"{network}.{slot}",
        table=_table(network, slot),
        folder=SWITCH_RULES,
        addresses=_ADDRESSES,
        route_loopback=_ROUTE_LOOPBACK if on_loopback else "",
        mac_is_set=NET_ADDR_SET,
        priority=_PRIORITY,
        virtual=_virtual_address(declared_name(slot)),
        ports="\n    ".join(_port_rules(spec)),
    )


def _table(network: str, slot: str) -> str:
    return f"gitmesh.{network}.{declared_name(slot)}"


def _port_rules(spec: ContainerSpec) -> Iterator[str]:
    for each in spec.publish:
        target = "fib daddr type local" if each.address in _ALL_ADDRESSES else f"ip daddr {each.address}"
        match = f"{target} tcp dport {each.port}"
        yield f"meta nfproto ipv4 {match} dnat ip to $address:{each.listens}"
        if each.address == DUAL_STACK:
            yield f"${{ipv6:+meta nfproto ipv6 {match} dnat ip6 to [$ipv6]:{each.listens}}}"


def require_nft() -> None:
    """Raise `ContainerError` if this node could not forward any traffic to a slot."""
    if shutil.which("nft") is None:
        raise ContainerError("`update: start-first` needs nft; install the package nftables on the node")


def _free_port_command(port: PublishSpec) -> str:
    """Return a command that fails like podman if a program has the port. The rules would take its traffic."""
    rivals = ("",) if port.address in _ALL_ADDRESSES else (f" {port.address}", " 0.0.0.0", " *")
    patterns = " ".join(f"-e '{each}:{port.port} '" for each in rivals)
    error = f"{ERROR}cannot forward port {port.port}: address already in use"
    script = f"if ss -Hltn | grep -qF {patterns}; then echo '{error}'; exit 1; fi"
    return quote_command(["/bin/sh", "-c", script])


def service_lines(assignment: str, slot: str, spec: ContainerSpec) -> Iterator[tuple[str, str]]:
    """Yield a slot's unit lines. If the script fails, the next pull runs it again and reports why."""
    for port in spec.publish:
        yield "ExecStartPre", _free_port_command(port)
    yield "ExecStartPost", f"-/bin/sh /{script_path(assignment, slot)} up %N"
    yield "ExecStopPost", f"-/bin/sh /{script_path(assignment, slot)} down %N"


def load_rules(assignment: str, slot: str, container: str) -> bool:
    """Run the script for the podman `container`. Return whether rules changed, or raise `ContainerError`."""
    done = run("sh", f"/{script_path(assignment, slot)}", "up", container)
    if done.returncode:
        why = done.stderr.strip().partition("\n")[0]
        raise ContainerError(f"cannot forward its traffic with nftables: {why}")
    return bool(done.stdout)


def are_rules_loaded(root: RootDir, assignment: str, network: str, slot: str, address: str) -> bool:
    """Return whether the kernel has exactly the rules that the current script loaded for this `address`.

    The bridge must also be the same, because `podman network reload` replaces it and drops its settings.
    """
    table = _table(network, slot)
    script = root.read_if_there(script_path(assignment, slot)) or b""
    loaded = root.read_if_there(f"{SWITCH_RULES}/{table}.nft.loaded") or b""
    bridge, _, loaded = loaded.partition(b"\n")
    with suppress(ContainerError, OSError):  # the script reports the cause
        index = b"%d\n" % socket.if_nametoindex(bridge.decode())
        listing = run("nft", "list", "table", "inet", table).stdout
        return loaded == index + script + listing.encode() and address in listing.split()
    return False


def switched_hosts(filled: FilledAssignment, reader: str = "") -> dict[str, str]:
    """Return the /etc/hosts entries by which the container `reader` finds the start-first containers."""
    hosts = {}
    for slot, container in filled.containers.items():
        if container.spec.starts_first:
            name = declared_name(slot)
            hosts[name] = "127.0.0.1" if slot == reader else _virtual_address(name)
    return hosts


def _virtual_address(name: str) -> str:
    """Return a fixed address from the range that RFC 2544 reserves for benchmarks."""
    digest = sha256(name.encode()).digest()
    return f"198.19.{digest[0]}.{digest[1]}"


def has_inbound_connections(pid: int) -> bool:
    """Return whether another host is connected to a TCP port in the network namespace of `pid`."""
    sockets = []
    for table in ("tcp", "tcp6"):
        with suppress(OSError):  # the process has exited, or the kernel has no IPv6
            rows = Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]
            sockets += [row.split()[1:4] for row in rows]
    ports = {local.partition(":")[2] for local, _, state in sockets if state == _LISTENING}
    for local, remote, state in sockets:
        address, _, port = local.partition(":")
        if port in ports and state not in (_LISTENING, *_FINISHED) and not remote.startswith(address):
            return True
    return False
