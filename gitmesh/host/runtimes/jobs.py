"""Generates a systemd service for each job, and a timer for each scheduled job. Pure.

The services call podman directly, even if the node has Quadlet. An init job has no timer and must finish
before the assignment's containers start, except those listed in its `after`. An init job that runs `in` a
container runs after each start of that container instead.

The job format is described in docs/reference/configuration.md.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from gitmesh.core.model.controller_job import is_controller
from gitmesh.core.model.schedule import job_timeout
from gitmesh.host.fill.result import FilledAssignment, FilledJob
from gitmesh.host.runtimes import job_ended, job_turn
from gitmesh.host.runtimes.base import file_path, unit_of_job
from gitmesh.host.runtimes.container_exec import STARTED_BY
from gitmesh.host.runtimes.may_start import start_condition_lines
from gitmesh.host.runtimes.options import options_of
from gitmesh.host.runtimes.sandbox import controller_sandbox
from gitmesh.host.runtimes.unit_text import Lines, setting, unit_text, words
from gitmesh.host.runtimes.units import (
    BOOT,
    INIT,
    PODMAN,
    UNITS,
    MeshOwner,
    description_lines,
    init_jobs,
    job_unit,
    mount_guard_lines,
    needs_of,
    ordering_lines,
    places_of,
    podman_words,
    requires_lines,
    started_before,
    volume_name,
    wants_lines,
)


def job_files(owner: MeshOwner, filled: FilledAssignment) -> Iterator[tuple[str, str, str]]:
    """Yield (root-relative path, text, job unit name) for each job's service and timer."""
    for name, job in filled.jobs.items():
        unit = unit_of_job(name)
        path = f"{UNITS}/{owner.unit(filled.id, unit)}"
        yield f"{path}.service", _job(owner, filled, name, job), unit
        if job.spec.schedule != INIT:
            yield f"{path}.timer", _timer(filled.id, name, job), unit


def _job(owner: MeshOwner, filled: FilledAssignment, name: str, job: FilledJob) -> str:
    places, called = _places(owner, job), job_unit(owner, filled.id, name)
    looked_at = owner.looked_at(filled.id, places)
    unit = [
        *description_lines(f"job {name} of {filled.id}"),
        ("StartLimitIntervalSec", "0"),
        *wants_lines(BOOT),
    ]
    unit += mount_guard_lines(places, looked_at)
    service = [("Type", "oneshot"), ("SyslogIdentifier", "%N"), *start_condition_lines(looked_at)]
    service.append(("TimeoutStartSec", job_timeout(job.spec.schedule, job.spec.spec.plain)))
    timed = job.spec.schedule != INIT
    containers = [owner.service(filled.id, each) for each in filled.containers if timed]
    # A host job may stop the containers itself, for a backup, and its failure must still be reported.
    cut_off_by = () if job.spec.where == "host" else containers
    ended = " ".join((f"-+/bin/sh /{job_ended.SCRIPT}", called, *cut_off_by))
    service += job_ended.start_record_lines(called, job.spec.schedule) if timed else ()
    service += [("ExecStartPost", ended), ("ExecStopPost", ended)]
    if not timed and job.spec.where != "in":
        service.append(("RemainAfterExit", "yes"))
        # A pull runs init jobs in order, but at boot systemd starts them all at once.
        order = list(init_jobs(filled))
        unit += ordering_lines(job_unit(owner, filled.id, each) for each in order[: order.index(name)])
    if containers:
        unit += ordering_lines(containers)
        timer = f"{called.removesuffix('.service')}.timer"
        service.append(("ExecCondition", f"+/bin/sh /{job_turn.SCRIPT} {timer} {' '.join(containers)}"))
    match job.spec.where:
        case "host":
            service += _on_host(filled.id, unit_of_job(name), job)
            if is_controller(job.container.command):
                service += controller_sandbox(owner.origin, sorted(owner.directories))
        case "in":
            container = owner.unit(filled.id, job.spec.container or "")
            unit.append(("After", f"{container}.service"))
            service.append(("ExecStart", _in(container, called, job)))
        case _:
            unit += requires_lines(needs_of(owner, filled.id, job.container))
            before = started_before(filled, job.container)
            unit += ordering_lines(owner.service(filled.id, each) for each in before)
            service += _like(owner, filled.id, name, job)
    return unit_text({"Unit": unit, "Service": service})


def _places(owner: MeshOwner, job: FilledJob) -> list[str]:
    """Return the host paths that a job mounts, or that a host job's command or environment mentions.

    A job that runs `in` a container uses that container's paths.
    """
    if job.spec.where != "host":
        return places_of(job.container)
    text = " ".join((*job.container.env.values(), *job.container.command))
    return [each for each in owner.directories if re.search(rf"{re.escape(each)}(?![\w.-])", text)]


def _on_host(assignment: str, unit: str, job: FilledJob) -> Iterator[tuple[str, str]]:
    """Yield a host job's service lines. systemd passes in secret files, which its user cannot read."""
    credentials = {}
    for path in job.container.files:
        credentials[path] = path.rpartition("/")[2]
        yield "LoadCredential", f"{credentials[path]}:/{file_path(assignment, unit, job.container, path)}"
    for name, value in sorted(job.container.env.items()):
        read = next((each for each in credentials if value.endswith(each)), None)
        if read is None:
            yield "Environment", setting(f"{name}={value}")
        else:
            yield "Environment", setting(f"{name}={value.removesuffix(read)}", f"%d/{credentials[read]}")
    user, _, group = (job.container.spec.user or "").partition(":")
    if user:
        yield "User", user
    if group:
        yield "Group", group
    yield "ExecStart", words(job.container.command)


def _in(container: str, unit: str, job: FilledJob) -> str:
    """Return the `podman exec` command line that runs a job in an existing container."""
    options = [
        f"--env={name}={value}" for name, value in sorted({**job.container.env, STARTED_BY: unit}.items())
    ]
    if job.container.spec.user is not None:
        options.append(f"--user={job.container.spec.user}")
    return words([PODMAN, "exec", *options, container, *job.container.command])


def _like(owner: MeshOwner, assignment: str, name: str, job: FilledJob) -> Iterator[tuple[str, str]]:
    """Yield the service lines that run a job in a temporary container and log to the journal."""
    unit = unit_of_job(name)
    networks = tuple(each.name for each in needs_of(owner, assignment, job.container) if each.is_network)
    options = options_of(
        assignment, unit, job.container, networks, lambda at: volume_name(owner, assignment, at)
    )
    labels = owner.labels(assignment, job=name)
    called = owner.unit(assignment, unit)
    run = f"{PODMAN} run --name={called} --replace --rm --cgroups=split --log-driver=passthrough"
    yield "Delegate", "yes"
    yield "ExecStart", f"{run} {words(f'--{key}={value}' for key, value in labels)} {podman_words(options)}"
    yield "ExecStopPost", f"-{PODMAN} rm --force --ignore --volumes {called}"


def _timer(assignment: str, name: str, job: FilledJob) -> str:
    """Return a job's timer unit.

    `every 5m` counts from the last start. A calendar run that was missed while the node was off runs later.
    """
    schedule = job.spec.schedule
    if schedule.startswith("every "):
        every = schedule.removeprefix("every ")
        lines: Lines = [("OnActiveSec", every), ("OnUnitActiveSec", every), ("AccuracySec", "1s")]
    else:
        lines = [("OnCalendar", schedule), ("Persistent", "yes"), ("AccuracySec", "1s")]
    return unit_text({"Unit": description_lines(f"job {name} of {assignment}, {schedule}"), "Timer": lines})
