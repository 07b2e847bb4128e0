"""Renders the files that podman and systemd need to run an assignment."""

from __future__ import annotations

import os
from collections.abc import Mapping

from gitmesh.core.model.declaration import Declaration
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.runtimes import traffic_switch
from gitmesh.host.runtimes.base import RuntimeFile, file_path, hosts_path, job_unit_name, text_file
from gitmesh.host.runtimes.job_units import job_files
from gitmesh.host.runtimes.run_options import has_mesh_hosts, single_files
from gitmesh.host.runtimes.units import BOOT_DROP_INS, PODMAN, MeshOwner, UnitPrinter, assignment_units


def runtime_files(
    owner: MeshOwner, printer: UnitPrinter, declaration: Declaration, filled: FilledAssignment
) -> Mapping[str, RuntimeFile]:
    """Return the assignment's units, boot drop-in, /etc/hosts files and switch scripts, by path."""
    items = {}
    head = owner.unit_header(filled.id)
    units = list(assignment_units(owner, filled))
    for unit in units:
        path, text = printer(unit)
        items[path] = text_file(head + text, unit.container, mode=0o600 if unit.root_only else 0o644)
    root_only = {job_unit_name(name) for name, job in filled.jobs.items() if job.container.holds_login}
    for path, text, job_name in job_files(owner, filled):
        items[path] = text_file(head + text, job_name, mode=0o600 if job_name in root_only else 0o644)
    started = [each.service_name for each in units if each.container]
    started += [path.rpartition("/")[2] for path in items if path.endswith(".timer")]
    if started:
        path = f"{BOOT_DROP_INS}/{owner.unit(filled.id)}.conf"
        items[path] = text_file(f"{head}[Unit]\nWants={' '.join(started)}\n", "")
    jobs = {
        job_unit_name(name): job.container for name, job in filled.jobs.items() if job.spec.where == "like"
    }
    addresses = {**filled.spec.hosts, **declaration.addresses}
    for name, container in (dict(filled.containers) | jobs).items():
        hosts = hosts_text(
            addresses | traffic_switch.switched_hosts(filled, name), container.spec.in_host_network
        )
        items[hosts_path(filled.id, name)] = text_file(hosts, name, applied=True)
    for slot, container in filled.containers.items():
        if container.spec.starts_first:
            script = traffic_switch.script_text(PODMAN, owner.unit(filled.id), slot, container.spec)
            items[traffic_switch.script_path(filled.id, slot)] = text_file(script, "", applied=True)
    return items


def hosts_text(hosts: Mapping[str, str], in_host_network: bool) -> str:
    """Return an /etc/hosts that lists the mesh's nodes.

    Container names are resolved by podman's DNS. In the host network, a container has the node's hostname.
    """
    lines = ["127.0.0.1 localhost", "::1 localhost ip6-localhost ip6-loopback"]
    lines += [f"127.0.1.1 {os.uname().nodename}"] if in_host_network else []
    return "".join(f"{each}\n" for each in (*lines, *(f"{hosts[name]} {name}" for name in sorted(hosts))))


def file_mount_sources(assignment: str, unit: str, container: FilledContainer) -> dict[str, str]:
    """Return the root-relative source of each individually mounted file, by container path."""
    files = {path: file_path(assignment, unit, container, path) for path in single_files(container)}
    return {"/etc/hosts": hosts_path(assignment, unit), **files} if has_mesh_hosts(container) else files
