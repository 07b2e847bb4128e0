"""Names for the two copies of a start-first container. Pure.

The container `web` runs in the slot `web_a` or `web_b`. A runtime treats each slot as an ordinary container
with its own unit, files and secrets. Names in a module cannot contain an underscore.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.runtimes.base import FILES, SECRETS


def slots_of(container: str) -> tuple[str, str]:
    return f"{container}_a", f"{container}_b"


def declared_name(name: str) -> str:
    """Return the module's name for a container or slot."""
    return name.partition("_")[0]


def other_slot(slot: str) -> str:
    first, second = slots_of(declared_name(slot))
    return second if slot == first else first


def in_slots(filled: FilledAssignment, slots: Mapping[str, str]) -> FilledAssignment:
    """Return the assignment with the containers in `slots`, and all references to them, renamed."""
    if not slots:
        return filled
    containers = {}
    for name, container in filled.containers.items():
        spec = container.spec
        if "after" in spec.plain:
            after = [slots.get(each, each) for each in spec.plain["after"]]
            spec = replace(spec, plain={**spec.plain, "after": after})
        # podman publishes the hostname in DNS, where the declared name would lead to an unchecked copy.
        hostname = slots[name].replace("_", "-slot-") if name in slots else container.hostname
        containers[slots.get(name, name)] = replace(container, spec=spec, hostname=hostname)
    jobs = dict(filled.jobs)
    for name, job in filled.jobs.items():
        if job.spec.container is not None and job.spec.container in slots:
            jobs[name] = replace(job, spec=replace(job.spec, container=slots[job.spec.container]))
    sites = filter(None, (filled.spec.site, *filled.spec.more_sites))
    pages = [replace(each, container=slots.get(each.container, each.container)) for each in sites]
    renamed = replace(
        filled.spec,
        containers={name: each.spec for name, each in containers.items()},
        health_hosts={slots.get(name, name): host for name, host in filled.spec.health_hosts.items()},
        site=pages[0] if pages else None,
        more_sites=tuple(pages[1:]),
    )
    only = None if filled.only is None else frozenset(slots.get(each, each) for each in filled.only)
    return replace(filled, spec=renamed, containers=containers, jobs=jobs, only=only)


def files_of_slot(files: Mapping[str, str], assignment: str, slot: str) -> dict[str, str]:
    """Return the entries of an assignment's `files` that belong to `slot`."""
    folders = (f"{FILES}/{assignment}/", f"{SECRETS}/{assignment}/")
    prefixes = tuple(folder + slot + end for folder in folders for end in "/.")
    units = (f".{slot}.service", f".{slot}.container")
    return {path: mark for path, mark in files.items() if path.startswith(prefixes) or path.endswith(units)}
