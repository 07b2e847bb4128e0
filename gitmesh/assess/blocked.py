"""Describe the connections that a node blocked, each with the command to run next. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from ipaddress import ip_address

from msgspec.structs import replace

from gitmesh.core.model.ids import NAME, node_of
from gitmesh.core.model.isolation import MAX_BLOCKED, MAX_PORT, BlockedConnection, Destination, format_target
from gitmesh.core.model.mesh import PRODUCTION
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.replicas import all_copies
from gitmesh.trust.documents import Report


def blocked_remarks(report: Report, assignments: Collection[str], record: Record) -> Iterator[str]:
    """Yield a remark for each undeclared connection of the node's `assignments`."""
    for each in (report.blocked or ())[:MAX_BLOCKED]:
        if each.assignment in assignments and _is_well_formed(each):
            target, advice = _explain(_between_leads(each, record), record)
            verb = "blocked" if each.enforced else "would block"
            yield f"{each.assignment}: isolation {verb} a connection to {target}; {advice}"


def _is_well_formed(blocked: BlockedConnection) -> bool:
    """Return whether the fields are safe in a command. A compromised node chooses them."""
    try:
        ip_address(blocked.address)
    except ValueError:
        return False
    if blocked.node is not None and not re.fullmatch(NAME, blocked.node):
        return False
    if blocked.container_of is not None and not re.fullmatch(f"{NAME}@{NAME}", blocked.container_of):
        return False
    return "%" not in blocked.address and blocked.protocol in ("tcp", "udp") and 0 < blocked.port <= MAX_PORT


def _between_leads(blocked: BlockedConnection, record: Record) -> BlockedConnection:
    """Return the connection with leads in place of replicas, because only an assignment has settings."""
    leads, source, target = all_copies(record), blocked.assignment, blocked.container_of
    return replace(
        blocked, assignment=leads.get(source, source), container_of=leads.get(target or "", target)
    )


def _explain(blocked: BlockedConnection, record: Record) -> tuple[str, str]:
    """Return the connection's target and the advice for the operator."""
    port, advice = f"port {blocked.port}/{blocked.protocol}", "if it is intended"
    command = f"gitmesh set {blocked.assignment}"
    if blocked.container_of is not None:
        target = f"a container of {blocked.container_of} ({port})"
        advice = f"{advice}, use a published port and run: {command} connects+={blocked.container_of}"
        return target, _explain_crossing(blocked.assignment, blocked.container_of, record) or advice
    if blocked.node is None:
        if ip_address(blocked.address).is_link_local:
            advice = f"this address may reveal the server's cloud credentials; {advice}"
        return f"{blocked.address} ({port})", f"{advice}: {command} outbound+={blocked.address}"
    # The address shows if another device is mistaken for the node.
    place = f"{blocked.address}, {port}"
    for id_, entry in record.assignments.items():
        ports = entry.ports if node_of(id_) == blocked.node else entry.replicas.get(blocked.node, {})
        for name, number in ports.items():
            if number == blocked.port:
                advice = f"{advice}: {command} connects+={id_}:{name}"
                return f"{id_} ({place})", _explain_crossing(blocked.assignment, id_, record) or advice
    own_port = format_target(Destination(blocked.node, blocked.port, blocked.protocol))
    return f"the node {blocked.node} ({place})", f"{advice}: {command} connects+={own_port}"


def _explain_crossing(source_id: str, target_id: str, record: Record) -> str | None:
    """Return the advice for a target in another environment, where `check` may refuse `connects` (B24)."""
    source, target = record.assignments.get(source_id), record.assignments.get(target_id)
    if source is None or target is None or source.environment == target.environment:
        return None
    # The record does not store `shared`, but a binding across environments implies it.
    if target_id in source.providers.values():
        return None
    return (
        f"it is in `{target.environment or PRODUCTION}`, and `connects` accepts only services that are in "
        f"`{source.environment or PRODUCTION}` or shared: gitmesh explain {Code.ENVIRONMENT_CROSSED}"
    )
