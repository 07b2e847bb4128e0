"""Describe the connections that a node blocked, each with the command that allows it. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from ipaddress import ip_address

from gitmesh.core.model.ids import NAME, node_of
from gitmesh.core.model.isolation import MAX_BLOCKED, MAX_PORT, BlockedConnection, Destination, format_target
from gitmesh.core.model.record import Record
from gitmesh.trust.documents import Report


def blocked_remarks(report: Report, assignments: Collection[str], record: Record) -> Iterator[str]:
    """Yield a remark for each undeclared connection of the node's `assignments`."""
    for each in (report.blocked or ())[:MAX_BLOCKED]:
        if each.assignment in assignments and _is_well_formed(each):
            target, advice, setting = _explain(each, record)
            verb = "blocked" if each.enforced else "would block"
            command = f"gitmesh set {each.assignment} {setting}"
            yield f"{each.assignment}: isolation {verb} a connection to {target}; {advice}: {command}"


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


def _explain(blocked: BlockedConnection, record: Record) -> tuple[str, str, str]:
    """Return the connection's target, the advice for the operator, and the setting that allows it."""
    port, advice = f"port {blocked.port}/{blocked.protocol}", "if it is intended"
    if blocked.container_of is not None:
        target = f"a container of {blocked.container_of} ({port})"
        return target, f"{advice}, use a published port and run", f"connects+={blocked.container_of}"
    if blocked.node is None:
        if ip_address(blocked.address).is_link_local:
            advice = f"this address may reveal the server's cloud credentials; {advice}"
        return f"{blocked.address} ({port})", advice, f"outbound+={blocked.address}"
    # The address shows if another device is mistaken for the node.
    place = f"{blocked.address}, {port}"
    for id_, entry in record.assignments.items():
        for name, number in entry.ports.items():
            if number == blocked.port and node_of(id_) == blocked.node:
                return f"{id_} ({place})", advice, f"connects+={id_}:{name}"
    own_port = format_target(Destination(blocked.node, blocked.port, blocked.protocol))
    return f"the node {blocked.node} ({place})", advice, f"connects+={own_port}"
