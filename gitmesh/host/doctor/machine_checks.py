"""Doctor checks for the machine's systemd, podman, kernel and network."""

from __future__ import annotations

import os
import re
import shutil
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.doctor.examine import (
    Check,
    DoctorContext,
    Finding,
    ok,
    problem_finding,
    run_query,
    warning_finding,
)
from gitmesh.host.node import wireguard
from gitmesh.host.node.enrolment import program_in, unit_texts
from gitmesh.host.node.firewall import allow_dns_command, blocking_rules
from gitmesh.host.node.home import SERVICE, TIMER, UNITS
from gitmesh.host.node.ipv6 import PRINT_PUBLIC_ADDRESS, public_address_in
from gitmesh.host.node.isolation import is_local_address
from gitmesh.host.pull.manual_pull import last_manual_pull
from gitmesh.host.pull.reporting.address_drift import address_drift
from gitmesh.host.runtimes.dual_stack import any_needs_ipv6
from gitmesh.host.runtimes.nat_rules import receives_ipv6
from gitmesh.host.runtimes.podman import state as podman_state
from gitmesh.host.runtimes.podman.dns import DnsFailure, failed_lookups
from gitmesh.host.runtimes.slots import declared_name

QUADLET_GENERATORS = tuple(
    Path(folder) / "systemd/system-generators/podman-system-generator"
    for folder in ("/usr/lib", "/lib", "/usr/local/lib", "/etc")
)
"""Possible paths of the Quadlet generator, which podman includes since 4.4."""
CGROUP = Path("/sys/fs/cgroup")
PI_CMDLINE = Path("/boot/firmware/cmdline.txt")
_CGROUP_CONTROLLERS = ("cpu", "memory", "pids")
SELINUX = Path("/sys/fs/selinux/enforce")
_MIN_PODMAN_VERSION = (4, 3)
"""The podman version in Debian 12."""
_RELOAD = "podman network reload --all"
_INSTALL_DNS = "sudo apt-get install netavark aardvark-dns  # then restart the containers"
_MAX_LOOKUPS = 5
"""A limit on node name lookups, because an unresponsive resolver delays each lookup."""
_REINSTALL_TIMER = "sudo gitmesh enrol --timer"


def check_time(_: DoctorContext) -> Iterator[Finding]:
    """Check that the clock is synchronised over the network."""
    reply = run_query("timedatectl", "show", "--property=NTPSynchronized", "--value")
    if reply.code != 0:
        yield warning_finding(
            "time", "systemd does not report whether the clock is synchronised", "timedatectl"
        )
    elif reply.out == "yes":
        yield ok("time", "the clock is synchronised over the network")
    else:
        yield warning_finding("time", "the clock is not synchronised", "sudo timedatectl set-ntp true")


def check_timer(context: DoctorContext) -> Iterator[Finding]:
    """Check that the pull timer is enabled, its units are current and the last pull succeeded."""
    timer = _unit_properties(TIMER, "LoadState", "ActiveState", "UnitFileState", "LastTriggerUSec")
    if timer is None:
        yield problem_finding(
            "timer", "systemd is not responding, so pulls do not run automatically", "systemctl status"
        )
        return
    if timer["LoadState"] != "loaded":
        yield problem_finding(
            "timer", f"{TIMER} is not installed, so pulls do not run automatically", _REINSTALL_TIMER
        )
        return
    if timer["ActiveState"] != "active" or timer["UnitFileState"] != "enabled":
        state = f"{timer['ActiveState']} and {timer['UnitFileState'] or 'not enabled'}"
        yield problem_finding("timer", f"{TIMER} is {state}", f"sudo systemctl enable --now {TIMER}")
        return
    yield ok("timer", f"pulls run every minute; last run: {timer['LastTriggerUSec'] or 'not yet'}")
    yield from _check_last_pull(context.root)
    yield from _check_unit_files(context)


def _check_unit_files(context: DoctorContext) -> Iterator[Finding]:
    """Check that the installed units start this gitmesh installation and match its templates."""
    texts = {name: _read_text_or_empty(context.root / UNITS / name) for name in (SERVICE, TIMER)}
    ours = unit_texts()
    if program_in(texts[SERVICE]) != program_in(ours[SERVICE]):
        program = program_in(texts[SERVICE])
        yield warning_finding(
            "timer", f"the timer runs a different gitmesh installation: {program}", f"{program} doctor"
        )
    elif texts != ours:
        yield warning_finding(
            "timer", "the units were edited or come from an older gitmesh version", _REINSTALL_TIMER
        )


def _check_last_pull(root: Path) -> Iterator[Finding]:
    """Report whether the last pull succeeded; yield nothing if the pull service never ran."""
    last = _unit_properties(
        SERVICE, "Result", "ExecMainStatus", "ExecMainExitTimestamp", "ExecMainExitTimestampMonotonic"
    )
    if last is None or not last["ExecMainExitTimestamp"]:
        return
    log = "journalctl -t gitmesh -n 20"  # the unit's log is mostly systemd's messages
    when, status = last["ExecMainExitTimestamp"], last["ExecMainStatus"]
    if last_manual_pull(root) > int(last["ExecMainExitTimestampMonotonic"] or 0):
        yield ok("last pull", f"succeeded, run manually after {when}")
    elif last["Result"] != "success":
        why = run_query(
            "journalctl", "--quiet", "--boot", "--lines=1", "--output=cat", "--identifier=gitmesh"
        ).out
        how = f"failed ({last['Result']}, exit code {status}), {when}"
        yield problem_finding("last pull", f"{how}: {why}" if why else how, log)
    elif status != "0":
        yield warning_finding("last pull", f"accepted no new deploy (exit code {status}), {when}", log)
    else:
        yield ok("last pull", f"succeeded, {when}")


def with_usable_command(finding: Finding) -> Finding:
    """Remove `sudo` from the fix if root runs it without sudo installed, as on a minimal Debian."""
    if os.geteuid() or shutil.which("sudo"):
        return finding
    return replace(finding, command=re.sub(r"(?<!\S)sudo ", "", finding.command))


def _unit_properties(unit: str, *properties: str) -> Mapping[str, str] | None:
    """Return a unit's systemd properties, or None if systemctl fails."""
    reply = run_query("systemctl", "show", unit, f"--property={','.join(properties)}")
    if reply.code != 0:
        return None
    return dict.fromkeys(properties, "") | dict(
        line.split("=", 1) for line in reply.out.splitlines() if "=" in line
    )


def _read_text_or_empty(path: Path) -> str:
    return path.read_text("utf-8") if path.exists() else ""


def check_units(context: DoctorContext) -> Iterator[Finding]:
    """Report the mesh's failed systemd units."""
    reply = run_query("systemctl", "list-units", "--state=failed", "--plain", "--no-legend", "--full")
    if reply.code != 0:
        return  # `check_timer` reports this
    declaration = context.declaration()
    ours = ("gitmesh", *([] if declaration is None else [f"{declaration.name}."]))
    failed = [line.split()[0] for line in reply.out.splitlines() if line.startswith(ours)]
    for unit in failed:
        if unit != SERVICE:  # reported as "last pull"
            yield problem_finding("units", f"{unit} failed", f"journalctl -u {unit} -n 20")
    if not failed:
        yield ok("units", "no unit of the mesh has failed")


def check_podman(context: DoctorContext) -> Iterator[Finding]:
    """Check that podman is installed if needed, and that its version and netavark's are supported."""
    declaration = context.declaration()
    wanted = declaration is not None and any(each.containers for each in declaration.assignments.values())
    if shutil.which("podman") is None:
        if wanted:
            yield problem_finding(
                "podman", "not installed, but containers are declared", "apt-get install podman"
            )
        else:
            yield ok("podman", "not installed, and no container is declared")
        return
    reply = run_query("podman", "version", "--format", "{{.Client.Version}}")
    version = re.match(r"(\d+)\.(\d+)", reply.out)
    if reply.code != 0 or version is None:
        yield problem_finding(
            "podman", f"fails to start: {reply.error.rpartition(chr(10))[2]}", "podman version"
        )
        return
    quadlet = any(each.exists() for each in QUADLET_GENERATORS)
    how = "with Quadlet" if quadlet else "without Quadlet, so containers run as plain units"
    if (int(version[1]), int(version[2])) < _MIN_PODMAN_VERSION:
        yield problem_finding(
            "podman", f"{reply.out} is too old; 4.3 or later is required", "apt-get install podman"
        )
    else:
        yield ok("podman", f"{reply.out}, {how}")
    backend = run_query("podman", "info", "--format", "{{.Host.NetworkBackendInfo.Version}}").out
    if backend.startswith("netavark 2.0."):
        message = "version 2.0 blocks connections between services on this node; upgrade to 2.1 or later"
        yield problem_finding("netavark", message, "sudo apt-get install netavark  # then reboot")


def check_firewall(context: DoctorContext) -> Iterator[Finding]:
    """Check whether the firewall blocks traffic between containers and other machines."""
    declaration = context.declaration()
    specs = () if declaration is None else declaration.assignments.values()
    ports = [port for each in specs for one in each.containers.values() for port in one.publish]
    make_finding = problem_finding if any(each.reach != "local" for each in ports) else warning_finding
    found = blocking_rules(doubts=True)
    for each in found:
        if each.blocks_outbound and specs:
            yield problem_finding(
                "firewall",
                f"{each.firewall} blocks traffic between containers and other machines",
                each.command,
            )
        elif not each.traffic:
            message = (
                f"{each.firewall} drops traffic by default, and no rule clearly allows incoming traffic to "
                "podman's ports"
            )
            yield warning_finding("firewall", message, each.command)
        elif each.by:
            # Mesh ports may still be reachable through another interface.
            how = problem_finding if any(port.reach == "public" for port in ports) else warning_finding
            yield how(
                "firewall",
                f"{each.firewall} drops incoming traffic on {each.by} to podman's ports",
                each.command,
            )
        else:
            message = f"{each.firewall} drops incoming traffic to podman's ports"
            yield make_finding("firewall", message, each.command)
    if not found:
        yield ok("firewall", "no rule clearly drops incoming traffic to podman's ports")


def check_ipv6(context: DoctorContext) -> Iterator[Finding]:
    """Check that the machine and its public containers have IPv6, if the node publishes ports on it."""
    declaration = context.declaration()
    if declaration is None or not any_needs_ipv6(declaration.assignments.values()):
        return
    if address := public_address_in(run_query("sh", "-c", PRINT_PUBLIC_ADDRESS).out):
        yield ok("IPv6", f"the address for AAAA records is {address}")
    else:
        message = (
            "the machine has no public address or default route, or ufw has IPV6=no; restore IPv6, or delete "
            f"the AAAA records and set `ipv6: false` in nodes/{declaration.node}.yaml"
        )
        yield warning_finding("IPv6", message, "ip -6 address && ip -6 route")
    for each in podman_state.list_containers(declaration.mesh) if shutil.which("podman") else ():
        assignment = declaration.assignments.get(each.assignment)
        spec = assignment.containers.get(declared_name(each.container)) if assignment else None
        if spec and spec.needs_ipv6 and each.runs and not receives_ipv6(each.pid):
            message = f"{each.name} serves only IPv4; for the cause, see `journalctl -u {each.name}`"
            yield problem_finding("IPv6", message, "sudo gitmesh pull")


def check_interface_addresses(context: DoctorContext) -> Iterator[Finding]:
    """Check that the other nodes know this machine's addresses, if they enforce isolation."""
    declaration = context.declaration()
    if declaration is None:
        return
    with RootDir(context.root) as root:
        drift = address_drift(root, declaration)
    if drift:
        yield warning_finding("interfaces", drift.message(), "ip -brief address")


def check_name_server(context: DoctorContext) -> Iterator[Finding]:
    """Check that containers can resolve each other's names and external names."""
    declaration = context.declaration()
    if declaration is None or shutil.which("podman") is None:
        return
    running = [each for each in podman_state.list_containers(declaration.mesh) if each.runs]
    found = failed_lookups(
        podman_state.dns_lookups(running, podman_state.inspect_containers(running)).values()
    )
    if not podman_state.has_name_server():
        message = "podman has no DNS server, so containers cannot resolve each other's names"
        yield (problem_finding if found else warning_finding)("name server", message, _INSTALL_DNS)
    elif DnsFailure.FOREIGN in found.values():
        message = "another program listens on port 53 of podman's networks; bind it to another address"
        yield problem_finding("name server", message, f"ss -ulpn 'sport = :53'  # afterwards: sudo {_RELOAD}")
    elif found and run_query("pgrep", "-x", "aardvark-dns").code == 1:
        yield problem_finding(
            "name server", "podman's DNS server has exited or cannot bind port 53", f"sudo {_RELOAD}"
        )
    elif found:
        yield problem_finding(
            "name server",
            "the firewall drops queries from containers to podman's DNS server",
            allow_dns_command(),
        )
    else:
        yield ok("name server", "containers can resolve names")


def check_boot(_: DoctorContext) -> Iterator[Finding]:
    """Check for openssl, which restores secrets at boot without gitmesh (`runtimes.boot_secrets`)."""
    if shutil.which("openssl") is None:
        message = (
            "openssl is not installed, so there is no fallback copy of the secrets if gitmesh fails at boot"
        )
        yield warning_finding("boot", message, "sudo apt-get install openssl")


def check_selinux(_: DoctorContext) -> Iterator[Finding]:
    """Report enforcing SELinux, because gitmesh targets Debian and does not label mounts."""
    if _read_text_or_empty(SELINUX).strip() == "1":
        message = "enforcing mode denies containers access to their files; gitmesh is designed for Debian"
        yield problem_finding("SELinux", message, "sudo setenforce permissive")


def check_limits(_: DoctorContext) -> Iterator[Finding]:
    """Check that the kernel has the cgroup controllers for container limits."""
    unified = CGROUP / "cgroup.controllers"
    available = (
        unified.read_text().split()
        if unified.exists()
        else [each for each in _CGROUP_CONTROLLERS if (CGROUP / each).exists()]
    )
    lacking = [each for each in _CGROUP_CONTROLLERS if each not in available]
    if "memory" in lacking:
        yield warning_finding(
            "limits",
            f"the kernel has no cgroup controller for {', '.join(lacking)}, so previews and other containers "
            "with such a limit may not start; add cgroup_enable=memory to the kernel command line and reboot",
            f"sudo sed -i '1s/$/ cgroup_enable=memory/' {PI_CMDLINE}" if PI_CMDLINE.exists() else "",
        )
    elif lacking:
        yield warning_finding(
            "limits",
            f"the kernel has no cgroup controller for {', '.join(lacking)}, so these limits are ignored or "
            "prevent containers from starting",
            "cat /proc/cmdline",
        )
    else:
        yield ok("limits", "the kernel enforces cpu, memory and task limits")


def check_names(context: DoctorContext) -> Iterator[Finding]:
    """Check that the node has its declared address and that mesh host names do not resolve elsewhere."""
    declaration = context.declaration()
    if declaration is None:
        return
    if is_local_address(declaration.address):
        yield ok("address", f"{declaration.address} belongs to this machine")
    else:
        yield problem_finding(
            "address",
            f"{declaration.address} is not an address of this machine, so no port can be bound to it",
            "ip -brief address",
        )
    others = {
        name: each
        for name, each in _sample_hosts(declaration).items()
        if _resolve_host(name) not in (None, each)
    }
    for name, address in others.items():
        yield warning_finding(
            "names",
            f"{name} resolves to {_resolve_host(name)} on this machine, but to {address} in the mesh",
            f"getent hosts {name}",
        )
    if not others:
        yield ok("names", "containers get the mesh's host names, and no conflict with local names was found")


def check_wireguard(context: DoctorContext) -> Iterator[Finding]:
    """Check that the WireGuard interface is up and that every peer responds."""
    declaration = context.declaration()
    if declaration is None or (spec := declaration.wireguard) is None:
        return
    if package := wireguard.missing_package():
        yield problem_finding("WireGuard", f"{package} is not installed", f"sudo apt-get install {package}")
    elif (connected := wireguard.connected_peers(context.now)) is None:
        yield problem_finding(
            "WireGuard", "the interface is not up", f"sudo journalctl --unit {wireguard.SERVICE}"
        )
    elif silent := list(wireguard.tunnel_conditions(declaration.node, spec, connected)):
        look = f"sudo wg show {wireguard.INTERFACE}"
        yield from (problem_finding("WireGuard", f"{each.subject} {each.message}", look) for each in silent)
    else:
        yield ok("WireGuard", f"listening on UDP port {spec.port}, with no unresponsive peers")


def _sample_hosts(declaration: Declaration) -> dict[str, str]:
    """Return a few mesh host names with their addresses, preferring the nodes of required providers."""
    needed = {need.rpartition("@")[2] for each in declaration.assignments.values() for need in each.needs}
    first = sorted(declaration.hosts, key=lambda name: (name.partition(".")[0] not in needed, name))
    return {name: declaration.hosts[name] for name in first[:_MAX_LOOKUPS]}


def _resolve_host(name: str) -> str | None:
    try:
        return str(socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)[0][4][0])
    except OSError:
        return None


CHECKS: Mapping[str, Check] = {
    "time": check_time,
    "timer": check_timer,
    "units": check_units,
    "podman": check_podman,
    "firewall": check_firewall,
    "IPv6": check_ipv6,
    "interfaces": check_interface_addresses,
    "name server": check_name_server,
    "boot": check_boot,
    "SELinux": check_selinux,
    "limits": check_limits,
    "address": check_names,
    "WireGuard": check_wireguard,
}
