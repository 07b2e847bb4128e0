"""Prepare a disposable copy of a service's container for an operator's command.

The copy has its own files, because a stopped service has none and a pull may replace those of a running one.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.isolation import Isolation
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.node.markers import expectations
from gitmesh.host.node.programs import DISPOSABLE_LABEL, ContainerError, last_line, podman, run
from gitmesh.host.runtimes import start_guard
from gitmesh.host.runtimes.base import FILES, SECRETS, container_files, hosts_path, text_file
from gitmesh.host.runtimes.guard.install import is_guard_loaded, load_guard
from gitmesh.host.runtimes.guard.script import BRIDGES
from gitmesh.host.runtimes.nat_rules import GUARD_SCRIPT
from gitmesh.host.runtimes.podman import subnets
from gitmesh.host.runtimes.podman.assignment_files import hosts_text
from gitmesh.host.runtimes.podman_secrets import MARKERS, podman_secrets
from gitmesh.host.runtimes.run_options import build_run_options
from gitmesh.host.runtimes.stable_address import forget_addresses_command
from gitmesh.host.runtimes.traffic_switch import switched_hosts
from gitmesh.host.runtimes.units import MeshOwner, mounted_host_paths, volume_name

_SERVICE_OPTIONS = ("publish", "network-alias", "entrypoint", "tty", "interactive", "user")
"""The options that would send the service's traffic to the copy, or that the operator chooses."""
_INIT = "usr/libexec/podman/catatonit"
"""Without this optional program, the command has PID 1, for which Ctrl-C has no default action."""


@contextmanager
def disposable_container(
    root: RootDir, declaration: Declaration, filled: FilledAssignment, name: str, user: str | None
) -> Iterator[list[str]]:
    """Yield the options and image for `podman run`, then remove the container. Raises `ContainerError`."""
    owner = MeshOwner(declaration.mesh, declaration.name, expectations(declaration))
    original, unit = filled.containers[name], f"{name}.exec-{os.getpid()}"
    container = replace(original, spec=replace(original.spec, health=None))
    _check_directories(owner, filled, name)
    if not container.spec.in_host_network:
        ensure_network(root, owner, declaration, filled.id)

    networks, volume = (owner.unit(filled.id),), partial(volume_name, owner, filled.id)
    service = build_run_options(filled.id, unit, container, networks, volume)
    has_init = (root.path / _INIT).exists() and container.spec.plain.get("pid") != "host"
    # An operator who selects root, for example to repair file owners, needs the default capabilities.
    omitted = (*_SERVICE_OPTIONS, "cap-drop") if user else _SERVICE_OPTIONS
    options = [
        ("name", owner.unit(filled.id, unit)),  # a backup pauses the containers with this prefix
        ("label", f"{DISPOSABLE_LABEL}={filled.id}"),
        ("log-driver", "none"),  # the output may be a dump or a secret
        ("init", str(has_init)),
        *owner.labels(filled.id),
        *(each for each in service.options if each[0] not in omitted),
    ]
    for number in (signal.SIGHUP, signal.SIGTERM):  # also clean up after a lost connection
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    with ExitStack() as cleanup:
        cleanup.callback(remove_files, root, filled.id, unit)
        secrets = podman_secrets(filled.id, unit, container)
        for secret in secrets:
            cleanup.callback(run, "podman", "secret", "rm", secret.name)
        cleanup.callback(run, "podman", "rm", "--force", "--ignore", "--volumes", owner.unit(filled.id, unit))
        for number in (signal.SIGHUP, signal.SIGTERM, signal.SIGINT):
            cleanup.callback(signal.signal, number, signal.SIG_IGN)
        write_files(root, declaration, filled, unit, container)
        for secret in secrets:
            root.write(f"{MARKERS}/{secret.name}", b"")
            podman("secret", "create", secret.name, secret.file)
        yield ["--rm", *(f"--{option}={value}" for option, value in options), service.image]


def _check_directories(owner: MeshOwner, filled: FilledAssignment, name: str) -> None:
    """Run the guard that systemd runs before the service starts."""
    guarded = owner.guarded_directories(filled.id, mounted_host_paths(filled.containers[name]))
    for location, expectation in guarded.items():
        checked = run("sh", f"/{start_guard.SCRIPT}", location, f"/{expectation}")
        if checked.returncode:
            raise ContainerError(last_line(checked.stdout + checked.stderr).removeprefix("Error: "))


def ensure_network(root: RootDir, owner: MeshOwner, declaration: Declaration, assignment: str) -> None:
    """Create the network of a stopped service, which reuses it when it resumes."""
    network, labels = owner.unit(assignment), [f"--{key}={value}" for key, value in owner.labels(assignment)]
    if _is_guarded(root, network):
        return
    if not _network_exists(network):
        run("sh", "-c", forget_addresses_command(network))
        subnets.create_network(network, labels, declaration.hosts.values())  # only if subnets could clash
    if not _network_exists(network):
        podman("network", "create", *labels, network)
    # The rules name the network's bridge.
    if declaration.isolation is Isolation.ENFORCE:
        load_guard(root)
    elif root.exists(GUARD_SCRIPT):
        run("sh", f"/{GUARD_SCRIPT}")


def _is_guarded(root: RootDir, network: str) -> bool:
    """Return whether the network exists, and the loaded rules name its current bridge."""
    bridge = run("podman", "network", "inspect", "--format={{.NetworkInterface}}", network).stdout.strip()
    known = (root.read_if_there(BRIDGES) or b"").decode().splitlines()
    return f"{network} {bridge}" in known and is_guard_loaded(root)


def _network_exists(network: str) -> bool:
    return run("podman", "network", "exists", network).returncode == 0


def write_files(
    root: RootDir, declaration: Declaration, filled: FilledAssignment, unit: str, container: FilledContainer
) -> None:
    """Write the files of a temporary `container` under the name `unit`."""
    files = container_files(replace(filled, containers={unit: container}, jobs={}))
    addresses = {**filled.spec.hosts, **declaration.addresses, **switched_hosts(filled)}
    hosts = hosts_text(addresses, container.spec.in_host_network)
    files[hosts_path(filled.id, unit)] = text_file(hosts, unit)
    root.make_directory(SECRETS, 0o700)
    for path, file in files.items():
        root.write(path, file.content, file.mode, file.owner)


def remove_files(root: RootDir, assignment: str, unit: str) -> None:
    for folder in (f"{FILES}/{assignment}", f"{SECRETS}/{assignment}"):
        root.remove_tree(f"{folder}/{unit}")
        for name in root.entries(folder):
            if name.startswith(f"{unit}."):
                root.remove(f"{folder}/{name}")
        root.remove_directory(folder)
