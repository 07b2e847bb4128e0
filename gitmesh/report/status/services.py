"""Renders the table of `gitmesh list`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from gitmesh.assess.services import (
    Service,
    group_by_environment,
)
from gitmesh.report.screen import Screen
from gitmesh.report.status.backups import format_ago


def service_table(services: Iterable[Service], now: int, screen: Screen) -> Iterator[str]:
    """Yield a table for each environment, with one row per service."""
    for number, (environment, group) in enumerate(group_by_environment(services).items()):
        if number:
            yield ""
        if environment:
            yield f"{environment}:"
        yield from _format_rows(group, now, screen)


def _format_rows(services: Sequence[Service], now: int, screen: Screen) -> Iterator[str]:
    headings = ["SERVICE", "NODE", "STATE", "URL", "VERSION", "LAST BACKUP"]
    if any(each.expires for each in services):
        headings.append("EXPIRES")
    rows = []
    for each in services:
        backup = format_ago(each.last_backup, now) if each.last_backup else ""
        version = f"{each.versions} -> {each.update}" if each.update else str(each.versions)
        nodes = ",".join(each.nodes)
        row = (each.module, nodes, each.state_label, " ".join(each.urls), version, backup, each.expires)
        rows.append(row[: len(headings)])
    return screen.table(headings, rows)
