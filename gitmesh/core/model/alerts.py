"""Recognise the alerts job, and choose the node that watches the alerting node.

That *watcher* is a replica of the alerts service. It runs the job too.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from gitmesh.core.model.mesh import Assignment, Mesh, Module

_JOB_COMMAND = ("gitmesh", "status", "--as-node")
"""The start of the job's command. The module's name proves nothing, because a mesh may have its own."""


def is_alerts_command(command: Sequence[object]) -> bool:
    """Return whether a declared command is that of the alerts job."""
    return tuple(command[: len(_JOB_COMMAND)]) == _JOB_COMMAND


def sends_alerts(module: Module) -> bool:
    texts = tuple((word,) for word in _JOB_COMMAND)
    return any(job.spec.command[: len(texts)] == texts for job in module.jobs.values())


def alert_senders(mesh: Mesh) -> list[Assignment]:
    modules = {name for name, module in mesh.modules.items() if sends_alerts(module)}
    return [each for each in mesh.assignments.values() if each.module in modules]


def lone_sender(mesh: Mesh) -> Assignment | None:
    """Return the alerts service if there is exactly one. Several watch each other."""
    senders = alert_senders(mesh)
    return senders[0] if len(senders) == 1 else None


def choose_watcher(mesh: Mesh, excluded: Collection[str]) -> str | None:
    """Return a working node that is not `excluded`, or None."""
    working = (name for name, node in mesh.nodes.items() if node.is_member and node.state == "active")
    staying = {name for name in working if not mesh.nodes[name].successor}
    return min(staying.difference(excluded), default=None)
