"""Refuse an alerts service that could not deliver anything."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.alerts import alert_senders, sends_alerts
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_alert_destinations(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse an assignment without a destination, or with an incomplete one (B5)."""
    modules = {name for name, module in draft.mesh.modules.items() if sends_alerts(module)}
    for each in draft.demand.assignments:
        if each.module in modules and (refusal := _destination_refusal(draft, each)):
            yield refusal


def watcher_obstacles(draft: ResolutionDraft, lead: Assignment) -> Iterator[tuple[Assignment, str]]:
    """Yield each other alerts service that shares a node with a watcher of `lead`, and that node."""
    senders = alert_senders(draft.mesh)
    if lead in senders:
        for other in senders:
            shared = {other.node, *other.replicas}.intersection(lead.replicas)
            yield from ((other, node) for node in sorted(shared) if other.module != lead.module)


def _destination_refusal(draft: ResolutionDraft, assignment: Assignment) -> Refusal | None:
    bindings = [draft.bindings.get((assignment.id, name)) for name in ("email", "server", "user")]
    values = [each.fields.get("value") for each in bindings if each]
    if len(values) < len(bindings):
        return None  # an invalid value has its own refusal
    email, server, user = values
    if not email and not assignment.opts_into("webhook"):
        code, key, why = Code.VALUE_MISSING, "email", "alerts need a webhook or an email address"
    elif email and not server and not assignment.opts_into("smtp"):
        code, key, why = Code.VALUE_MISSING, "server", "email needs `server`, or `smtp` under `uses`"
    elif email and server and user and not assignment.opts_into("password"):
        code, key, why = Code.HANDED_MISSING, "password", "`user` needs `password` under `uses`"
    else:
        return None
    instance = f" --instance {assignment.module}" if assignment.instance_of else ""
    fix = Fix("choose where alerts go", f"gitmesh add {assignment.source_module}{instance}")
    return Refusal(code, f"{assignment.id}.{key}", why, assignment.at, answers=(fix,))
