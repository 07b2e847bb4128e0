"""Installs the guard's script, and the systemd drop-ins that run it.

Every network's unit runs the script, and does so before each container or job starts, including at boot.
Drop-ins are not part of a container's identity, so changing them restarts nothing.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.isolation import Isolation
from gitmesh.fsops import RootDir
from gitmesh.host.node.ipv6 import CONNECT_SCRIPT
from gitmesh.host.node.programs import ContainerError, has_systemd, run, systemctl
from gitmesh.host.runtimes.dual_stack import connect_script
from gitmesh.host.runtimes.guard.port_rules import is_protected
from gitmesh.host.runtimes.guard.script import BRIDGES, RULES, guard_script, has_ipv6, needs_guard
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT, GUARD_TABLE
from gitmesh.host.runtimes.traffic_switch import SWITCH_RULES
from gitmesh.host.runtimes.units import GUARD_DROP_IN, PODMAN, UNITS, MeshOwner

_RELOADED = "run/gitmesh/guard"
"""The drop-ins that systemd has read. A pull may be killed before it reloads systemd."""
_RESTORE = f"-/bin/sh -c 'cat /{RULES} /{SWITCH_RULES}/*.nft 2>/dev/null | nft -f -'"
"""Debian's nftables.service flushes all tables. ufw and firewalld replace only their own."""


def install_guard(root: RootDir, declaration: Declaration) -> list[str]:
    """Install and load the node's rules. Return remarks, or raise `ContainerError` or OSError."""
    if declaration.isolation is not Isolation.REPORT:
        _install(root, declaration)
        return []
    try:
        _require_nft(root)
        _install(root, declaration)
    except ContainerError as error:
        # Reporting is the default, so it must not break a node that worked without it.
        _install(root, replace(declaration, isolation=None))
        return [f"cannot record undeclared connections: {error}"]
    return []


def _install(root: RootDir, declaration: Declaration) -> None:
    if not needs_guard(declaration):
        remove_guard(root)
        return
    try:
        root.update(GUARD_SCRIPT, guard_script(declaration).encode(), 0o755)
    finally:  # even an outdated script isolates a new service
        _set_drop_ins(root, _drop_ins(declaration))
    if has_ipv6(declaration):
        root.update(CONNECT_SCRIPT, connect_script(PODMAN).encode(), 0o755)
    else:
        root.remove(CONNECT_SCRIPT)
    # Also if the script is unchanged: a network may be gone, and other software may get its bridge's name.
    if has_systemd(root.path):
        load_guard(root)


def load_guard(root: RootDir) -> None:
    """Run the installed script. Raises `ContainerError`."""
    _require_nft(root)
    done = run("sh", f"/{GUARD_SCRIPT}")
    if done.returncode:
        raise ContainerError(done.stderr.strip().partition("\n")[0])


def remove_guard(root: RootDir) -> None:
    """Remove the rules and all of their files. Raises `ContainerError`."""
    if not root.exists(GUARD_SCRIPT) and not root.exists(_RELOADED):
        return
    _set_drop_ins(root, {})
    if has_systemd(root.path):
        with suppress(ContainerError):  # without nft, there is no table
            run("nft", "delete", "table", "inet", GUARD_TABLE)
    temporary = (f"{RULES}.lock", f"{RULES}.new", f"{BRIDGES}.new")
    for each in (RULES, BRIDGES, *temporary, _RELOADED, CONNECT_SCRIPT, GUARD_SCRIPT):
        root.remove(each)
    root.remove_directory(SWITCH_RULES)


def _require_nft(root: RootDir) -> None:
    if has_systemd(root.path) and shutil.which("nft") is None:
        raise ContainerError("nft is missing; install the package nftables on the node")


def _drop_ins(declaration: Declaration) -> dict[str, str]:
    """Return the drop-ins by path. A service that depends on the rules does not start without them."""
    owner = MeshOwner(declaration.mesh, declaration.name)
    required, optional = f"/{GUARD_SCRIPT}", f"-/{GUARD_SCRIPT}"
    restore = (f"Exec{each}={_RESTORE}" for each in ("StartPost", "Reload", "StopPost"))
    hooks = {"nftables.service": "\n".join(restore)}
    for id_, spec in declaration.assignments.items():
        in_host_network = required if is_protected(spec) else optional
        in_own_network = required if declaration.isolation is Isolation.ENFORCE else in_host_network
        hooks[f"{owner.unit(id_)}-network.service"] = f"ExecStartPost={in_own_network}"
        for name, container in spec.containers.items():
            if container.in_host_network:
                hooks[owner.service(id_, name)] = f"ExecStartPre={in_host_network}"
    return {f"{UNITS}/{unit}.d/{GUARD_DROP_IN}": f"[Service]\n{lines}\n" for unit, lines in hooks.items()}


def _set_drop_ins(root: RootDir, wanted: Mapping[str, str]) -> None:
    changes = [root.update(path, text.encode(), 0o644) for path, text in wanted.items()]
    for folder in root.entries(UNITS):
        path = f"{UNITS}/{folder}/{GUARD_DROP_IN}"
        if folder.endswith(".d") and path not in wanted and root.remove(path):
            root.remove_directory(f"{UNITS}/{folder}")
    listing = repr(sorted(wanted.items())).encode()
    if has_systemd(root.path) and (any(changes) or root.read_if_there(_RELOADED) != listing):
        systemctl("daemon-reload")
        root.write(_RELOADED, listing)
