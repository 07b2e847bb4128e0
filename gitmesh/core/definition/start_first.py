"""Refuse `update: start-first` for a container that cannot run alongside its replacement (A17)."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from gitmesh.core.definition.checker import ModuleChecker
from gitmesh.core.definition.variables import container_parts
from gitmesh.core.model.mesh import Container, Module
from gitmesh.core.model.port_range import port_count
from gitmesh.core.model.refusal import At, Code, RelatedPlace, drop_fix

_HOSTS = "/etc/hosts"


class UpdateObstacle(Struct, frozen=True):
    """A setting that rules out start-first updates."""

    at: At
    cause: str
    fix: str


def check_start_first(checker: ModuleChecker) -> None:
    for name, container in checker.module.containers.items():
        if container.starts_first and (found := list(start_first_obstacles(checker.module, container))):
            causes = dict.fromkeys(each.cause for each in found)
            fixes = dict.fromkeys(each.fix for each in found)
            checker.refuse(
                Code.START_FIRST_UNSAFE,
                name,
                f"`{name}` cannot run alongside its replacement: {'; '.join(causes)}",
                container.place("update"),
                "; ".join(fixes),
                drop_fix("or remove `update`, so that the old container stops first"),
                related=tuple(RelatedPlace(each.at, each.cause) for each in found),
            )


def start_first_obstacles(module: Module, container: Container) -> Iterator[UpdateObstacle]:
    """Yield the container's obstacles, including those in `when` sections that an assignment may enable."""
    if container.health is None:
        yield UpdateObstacle(container.at, "no health check shows when the new copy is ready", "add `health`")
    if container.plain.get("network") == "host":
        cause = "both copies would listen on the node's ports"
        yield UpdateObstacle(
            container.place("network"), cause, "replace `network: host` with published ports"
        )
    if container.plain.get("privileged"):
        cause = "both copies would control the node's devices"
        yield UpdateObstacle(container.place("privileged"), cause, "remove `privileged`")
    if container.hostname is not None:
        cause = "both copies would have the same host name"
        yield UpdateObstacle(container.place("hostname"), cause, "remove `hostname`")
    yield from _mount_obstacles(module, container)
    yield from _job_obstacles(module, container)
    yield from _port_obstacles(module, container)
    yield from _hosts_file_obstacles(module)


def _mount_obstacles(module: Module, container: Container) -> Iterator[UpdateObstacle]:
    for part in container_parts(container):
        for path, mount in part.of.mounts.items():
            name, at = mount.requirement, part.place("mounts", path)
            requirement = module.requires.get(name)
            if requirement is None:
                continue
            if requirement.contract == "device":
                fix = f"mount `{name}` in another container"
                yield UpdateObstacle(at, f"both copies would use the device `{name}`", fix)
            elif not mount.read_only and requirement.asks.get("allow") != "read":
                fix = f"mount `{name}` with `read-only: true`, or replace it with a bucket or `tmpfs`"
                yield UpdateObstacle(at, f"both copies could write to `{name}`", fix)


def _job_obstacles(module: Module, container: Container) -> Iterator[UpdateObstacle]:
    for job in module.jobs.values():
        if job.schedule == "init":
            cause = f"the `at: init` job `{job.name}` would run while the old copy serves"
            yield UpdateObstacle(job.at.child("at"), cause, f"run `{job.name}` with `at: release`")
        if job.where == "in" and job.container == container.name:
            yield from _mount_obstacles(module, job.spec)  # the container mounts these for the job


def _hosts_file_obstacles(module: Module) -> Iterator[UpdateObstacle]:
    cause = f"the module replaces {_HOSTS}, through which containers find the serving copy"
    for container in module.runs:
        for part in container_parts(container):
            if (_HOSTS,) in part.of.files:
                yield UpdateObstacle(part.place("files", _HOSTS), cause, f"remove the file {_HOSTS}")
            if _HOSTS in part.of.mounts:
                yield UpdateObstacle(part.place("mounts", _HOSTS), cause, f"remove the mount {_HOSTS}")


def _port_obstacles(module: Module, container: Container) -> Iterator[UpdateObstacle]:
    for name in container.all_ports:
        port = module.requires.get(name)
        if port and port.asks.get("protocol", "tcp") != "tcp":
            cause = f"the port `{name}` uses UDP, which has no connections to drain"
            yield UpdateObstacle(port.at.child("protocol"), cause, f"publish `{name}` from another container")
        elif port and port_count(port) > 1:
            cause = f"the port `{name}` is a range, which cannot be switched to the new copy"
            yield UpdateObstacle(port.at, cause, f"publish `{name}` from another container")
    for provision in module.provides.values():
        provisioner = provision.provisioner
        if provisioner is None:
            continue
        if provisioner.at in container.all_ports or provisioner.options.get("in") == container.name:
            cause = f"the new copy would lack what the adapter `{provisioner.adapter}` set up in the old one"
            fix = f"provide `{provision.contract}` from another container"
            yield UpdateObstacle(provision.at.child("provisioner"), cause, fix)
