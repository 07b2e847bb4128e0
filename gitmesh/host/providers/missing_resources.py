"""Explain how to recover a consumer's resource that its server lacks."""

from __future__ import annotations

from gitmesh.core.data.copy_commands import COPIED
from gitmesh.host.fill.result import assign_command
from gitmesh.host.node.clock import format_utc


def describe_missing_resource(
    resource: str, to: str, adapter: str | None, since: int, *, arrives: bool
) -> str:
    """Return the provider's complaint for the requirement `to`. `arrives` means that it was never here."""
    assignment, _, requirement = to.rpartition(".")
    how = f" with gitmesh restore {to} DUMP" if adapter in COPIED else ""
    fixes = f"restore the data{how}, or start empty: {assign_command(assignment, f'--fresh {requirement}')}"
    if arrives:
        return f"lacks {resource}, although a commit marks the data as moved there; copy or {fixes}"
    return f"has lost {resource} (missing since {format_utc(since)}); {fixes}"
