"""Installs the guard's script, and the systemd drop-ins that run it.

Every network's unit runs the script, and does so before each container or job starts, including at boot.
Drop-ins are not part of a container's identity, so changing them restarts nothing. systemd reads them at the
runtime's next `reload_units`, which precedes every start.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.isolation import Isolation
from gitmesh.fsops import RootDir
from gitmesh.host.node.ipv6 import CONNECT_SCRIPT
from gitmesh.host.node.programs import ContainerError, has_systemd, run, systemctl
from gitmesh.host.runtimes.dual_stack import connect_script
from gitmesh.host.runtimes.guard.addresses import update_resolved_names, with_resolved_names
from gitmesh.host.runtimes.guard.closed_paths import PATHS, record_paths
from gitmesh.host.runtimes.guard.port_rules import is_protected
from gitmesh.host.runtimes.guard.script import (
    BRIDGES,
    LIST_RULES,
    LISTING,
    RULES,
    guard_script,
    has_ipv6,
    needs_guard,
)
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT, GUARD_TABLE
from gitmesh.host.runtimes.traffic_switch import SWITCH_RULES
from gitmesh.host.runtimes.units import (
    FIREWALL_SERVICE,
    GUARD_DROP_IN,
    PODMAN,
    UNITS,
    MeshOwner,
    guard_drop_in,
)

_CANDIDATE = "run/gitmesh/guard-candidate"
"""A script that has not loaded yet. Until it does, a reboot uses the last one that worked."""
_RESTORE = f"-/bin/sh -c 'cat /{RULES} /{SWITCH_RULES}/*.nft 2>/dev/null | nft -f -'"
"""Debian's nftables.service flushes all tables. ufw and firewalld replace only their own."""


def install_guard(root: RootDir, declaration: Declaration, *, repair: bool = True) -> list[str]:
    """Install and load the node's rules. Return remarks, or raise `ContainerError` or OSError.

    Without `repair`, unchanged rules are loaded again only if the kernel's differ.
    """
    remarks = []
    if declaration.isolation is not None:
        update_resolved_names(root, declaration)
        declaration = with_resolved_names(root, declaration)
    if declaration.isolation is Isolation.REPORT:
        try:
            _install_scripts(root, declaration, repair)
        except ContainerError as error:
            # Reporting is the default, so it must not break a node that worked without it.
            remarks.append(f"cannot record undeclared connections: {error}")
            declaration = replace(declaration, isolation=None)
        else:
            _set_drop_ins(root, _drop_ins(declaration))
            return []
    if not needs_guard(declaration):
        remove_guard(root)
        return remarks
    try:
        _install_scripts(root, declaration, repair)
    finally:  # a service must not start without any rules
        _set_drop_ins(root, _drop_ins(declaration))
    return remarks


def _install_scripts(root: RootDir, declaration: Declaration, repair: bool) -> None:
    if has_ipv6(declaration):
        root.update(CONNECT_SCRIPT, connect_script(PODMAN).encode(), 0o755)
    else:
        root.remove(CONNECT_SCRIPT)
    script = guard_script(declaration).encode()
    if root.read_if_there(GUARD_SCRIPT) != script or root.exists(_CANDIDATE):
        root.write(_CANDIDATE, script)
        load_guard(root)
    root.update(GUARD_SCRIPT, script, 0o755)
    # A starting container may just have run the previous script. A network may also be gone, and other
    # software may get its bridge's name.
    if repair or not is_guard_loaded(root):
        load_guard(root)
    root.remove(_CANDIDATE)  # last, because other rules may be loaded until now
    if declaration.isolation is not None:
        record_paths(root, declaration, time.monotonic())


def is_guard_loaded(root: RootDir) -> bool:
    """Return whether the latest script has loaded, and the kernel still has exactly its rules."""
    loaded = root.read_if_there(LISTING)
    if not loaded or root.exists(_CANDIDATE) or not root.exists(GUARD_SCRIPT):
        return False
    with suppress(ContainerError):  # loading reports the cause
        return run(*LIST_RULES).stdout.encode() == loaded
    return False


def load_guard(root: RootDir) -> None:
    """Load the latest rules. Raises `ContainerError`."""
    if not has_systemd(root.path):
        return
    if shutil.which("nft") is None:
        raise ContainerError("nft is missing; install the package nftables on the node")
    done = run("sh", str(root.path / (_CANDIDATE if root.exists(_CANDIDATE) else GUARD_SCRIPT)))
    if done.returncode:
        raise ContainerError(done.stderr.strip().partition("\n")[0])


def remove_guard(root: RootDir) -> None:
    """Remove the rules and all of their files. Raises `ContainerError`."""
    if not any(map(root.exists, (GUARD_SCRIPT, _CANDIDATE, guard_drop_in(FIREWALL_SERVICE)))):
        return
    _set_drop_ins(root, {})
    if has_systemd(root.path):
        systemctl("daemon-reload")  # before the script that the drop-ins name is removed
        with suppress(ContainerError):  # without nft, there is no table
            run("nft", "delete", "table", "inet", GUARD_TABLE)
    temporary = (_CANDIDATE, f"{RULES}.lock", f"{RULES}.new", f"{BRIDGES}.new")
    for each in (RULES, BRIDGES, LISTING, PATHS, *temporary, CONNECT_SCRIPT, GUARD_SCRIPT):
        root.remove(each)
    root.remove_directory(SWITCH_RULES)


def _drop_ins(declaration: Declaration) -> dict[str, str]:
    """Return the drop-ins by path. A service that depends on the rules does not start without them."""
    owner = MeshOwner(declaration.mesh, declaration.name)
    required, optional = f"/{GUARD_SCRIPT}", f"-/{GUARD_SCRIPT}"
    restore = (f"Exec{each}={_RESTORE}" for each in ("StartPost", "Reload", "StopPost"))
    hooks = {FIREWALL_SERVICE: "\n".join(restore)}
    for id_, spec in declaration.assignments.items():
        in_host_network = required if is_protected(spec) else optional
        in_own_network = required if declaration.isolation is Isolation.ENFORCE else in_host_network
        hooks[f"{owner.unit(id_)}-network.service"] = f"ExecStartPost={in_own_network}"
        for name, container in spec.containers.items():
            if container.in_host_network:
                hooks[owner.service(id_, name)] = f"ExecStartPre={in_host_network}"
    return {guard_drop_in(unit): f"[Service]\n{lines}\n" for unit, lines in hooks.items()}


def _set_drop_ins(root: RootDir, wanted: Mapping[str, str]) -> None:
    for path, text in wanted.items():
        root.update(path, text.encode(), 0o644)
    for folder in root.entries(UNITS):
        path = f"{UNITS}/{folder}/{GUARD_DROP_IN}"
        if folder.endswith(".d") and path not in wanted and root.remove(path):
            root.remove_directory(f"{UNITS}/{folder}")
