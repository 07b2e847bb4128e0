"""Recognise the failures that predate a deployment, and that say nothing about whether it works."""

from __future__ import annotations

from gitmesh.assess.causes import Cause
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.frozen_text import parse_failed_job
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.schedule import EVENTS

_OF_MACHINE = (Reason.DISK_FULL, Reason.FIREWALL_DROPS, Reason.IPV6_UNAVAILABLE, Reason.NAMES_UNRESOLVED)
_CLOCK_SECONDS = 5
"""How far a node's clock may be behind the controller's."""
_PULL_SECONDS = 120
"""A machine's problem is dated at the start of a pull, which may then have applied the deployment."""


def is_earlier_failure(cause: Cause, status: MeshStatus, mesh: Mesh, awaited: set[str]) -> bool:
    """Return whether the cause is older than the deployment, and leaves the `awaited` subjects running.

    A service's other failures never qualify: a new version that fails like the old one inherits their time.
    """
    condition = cause.condition
    if cause.follow or not (condition.since and condition.severity.needs_attention):
        return False
    age = status.approved - condition.since
    if condition.reason in _OF_MACHINE:
        return age > _PULL_SECONDS and cause.concerns.isdisjoint(awaited)
    return age > _CLOCK_SECONDS and _is_of_scheduled_job(condition, mesh)


def _is_of_scheduled_job(condition: Condition, mesh: Mesh) -> bool:
    """Return whether a job has failed that an update does not run, unlike init and release jobs."""
    service = mesh.assignments.get(condition.subject)
    if condition.reason is not Reason.JOB_FAILED or service is None or service.module not in mesh.modules:
        return False
    job = mesh.modules[service.module].jobs.get(parse_failed_job(condition.message) or "")
    return job is not None and job.schedule not in EVENTS
