"""Warnings about what will fail unless an operator acts. They change no state or exit code. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping

from msgspec import Struct

from gitmesh.assess.backups import format_size
from gitmesh.assess.hint import Hint
from gitmesh.assess.status import STOPPED, MeshStatus, NodeStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import assignment_of
from gitmesh.core.model.node_warning import (
    CERTIFICATE_WARN_SECONDS,
    NodeWarning,
    WarningKind,
)
from gitmesh.text.wording import in_utc, join_with_and
from gitmesh.trust.documents import SpaceUsage


class HealthWarning(Struct, frozen=True):
    """A warning about `node`. Its `key` starts with the node's name, and is stable while the warning lasts.

    If a failure replaces the warning, the key starts with that failure's key in `assess.notices`. The warning
    then does not count as resolved.
    """

    node: str
    key: str
    text: str
    hint: Hint


def warnings_in(status: MeshStatus) -> Mapping[str, str]:
    """Return each warning with its command, by key. None of them repeats a problem of `problems_in`."""
    return {each.key: f"{each.text}; try: {each.hint}" for each in health_warnings(status)}


def health_warnings(status: MeshStatus) -> list[HealthWarning]:
    """Return the warnings of the nodes that still report."""
    found: list[HealthWarning] = []
    for node in status.nodes:
        if not node.silent and not node.note:
            found += _capacity_warnings(node)
            found += _certificate_warnings(node, status)
    return found


def _capacity_warnings(node: NodeStatus) -> Iterator[HealthWarning]:
    name, figures = node.node, node.capacity
    is_full = any(each.reason is Reason.DISK_FULL for each in node.conditions)
    for each in node.warnings:
        if each.kind is WarningKind.DISK and each.subject and not is_full:
            used = _describe_use(figures.disk) if figures and figures.mount == each.subject else ""
            text = f"{name} has a nearly full disk at {each.subject}{used}"
            largest = Hint(f"du -xhd3 {shlex.quote(each.subject)} | sort -h | tail -20", name)
            yield HealthWarning(name, f"{name} {Reason.DISK_FULL}-soon {each.subject}", text, largest)
        elif each.kind is WarningKind.MEMORY:
            text = f"{name} is low on memory{_describe_use(figures.memory) if figures else ''}"
            yield HealthWarning(name, f"{name} memory-low", text, Hint(f"gitmesh top {name}"))


def _describe_use(usage: SpaceUsage) -> str:
    return f" ({usage.percent}% of {format_size(usage.total_mib << 20)} used)"


def _certificate_warnings(node: NodeStatus, status: MeshStatus) -> Iterator[HealthWarning]:
    """Yield the warnings by edge. Caddy's own certificates share one, because they share a cause."""
    expiring = [each for each in node.warnings if _needs_renewal(each, status)]
    for edge in sorted({each.edge for each in expiring if each.edge in node.assignments and each.edge}):
        key, automatic = f"{node.node} failed {edge} certificate", []
        for each in (one for one in expiring if one.edge == edge):
            start = f"the certificate of {each.subject} expires at {in_utc(each.expires or 0)}"
            if each.kind is WarningKind.SUPPLIED_CERTIFICATE:
                service, _, route = (each.route or "").partition(".")
                supply = Hint(f"cat FILE | gitmesh set {service} {route}.certificate --secret --sync")
                yield HealthWarning(node.node, f"{key} {each.subject}", start, supply)
            elif each.kind is WarningKind.PROVIDED_CERTIFICATE:
                text, logs = f"{start}, and its renewal is overdue", Hint(f"gitmesh logs {each.subject}")
                yield HealthWarning(node.node, f"{key} {each.subject}", text, logs)
            else:
                automatic.append(each)
        if automatic:
            names = join_with_and(each.subject or "" for each in automatic)
            first = in_utc(min(each.expires or 0 for each in automatic))
            text = f"{edge} has not renewed the certificate of {names}, which expires at {first}"
            yield HealthWarning(node.node, f"{key} renewal", text, Hint(f"gitmesh logs {edge} --since 1d"))


def _needs_renewal(warning: NodeWarning, status: MeshStatus) -> bool:
    """Return whether a certificate is in use and still valid. An expired one is a condition of its edge."""
    remaining = (warning.expires or 0) - status.now
    if not 0 < remaining < 2 * CERTIFICATE_WARN_SECONDS:  # the node's clock may differ
        return False
    if warning.kind is not WarningKind.AUTOMATIC_CERTIFICATE:
        return True  # it may also cover other services' names
    service = assignment_of(warning.route or "")
    is_stopped = any(node.assignments.get(service) == STOPPED for node in status.nodes)
    return not is_stopped and service not in status.previews
