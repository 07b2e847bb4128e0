"""Describes the jobs of an assignment that have failed or still run."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.schedule import job_timeout, zone_of
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.runtimes.job_results import TIMEOUT, failure_result
from gitmesh.host.runtimes.podman.init_job_runner import job_running_message
from gitmesh.host.runtimes.podman.installed_units import InstalledUnits
from gitmesh.host.runtimes.units import MeshOwner, job_service_name, post_start_jobs


def job_failures(
    root: RootDir, owner: MeshOwner, units: InstalledUnits, filled: FilledAssignment
) -> Mapping[str, str]:
    """Return the failure message of each job by name. A failed init job also fails the start."""
    found = {}
    for name, job in filled.jobs.items():
        unit, at = job_service_name(owner, filled.id, name), job.spec.schedule
        timer, how = f"{unit.removesuffix('.service')}.timer", failure_result(root, unit)
        if units.is_timer_broken(timer):
            zone = (
                f": the machine may lack the time zone {zone_of(at)} (package tzdata)" if zone_of(at) else ""
            )
            found[name] = f"the job never runs{zone}; see `systemctl status {timer}`"
        elif how == TIMEOUT:
            limit = job_timeout(at, job.spec.spec.plain)
            found[name] = (
                f"the job was stopped at its `within` limit of {limit}; see `journalctl --unit={unit}`"
            )
        elif how is not None or units.has_failed(unit):
            found[name] = f"the job failed; see `journalctl --unit={unit}`"
    return found


def post_start_waits(
    owner: MeshOwner, units: InstalledUnits, filled: FilledAssignment
) -> Iterator[Condition]:
    """Yield the init jobs that still run inside a container, which may already be healthy."""
    for container in filled.containers:
        for unit in post_start_jobs(owner, filled, container):
            if units.is_activating(unit):
                message = f"is waiting for a job: {job_running_message(unit)}"
                yield Condition(filled.id, Reason.AWAITS_JOB, message, Severity.WAITING)
