"""The service list: one row per deployed assignment, derived from the mesh's status. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct

from gitmesh.core.model.condition import BACKUP_REASONS, Severity
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_versions import tag_of
from gitmesh.report.backups import aligned, backups_of, format_ago
from gitmesh.report.overview import Overview
from gitmesh.report.safe import safe
from gitmesh.report.service_facts import ServiceFacts
from gitmesh.report.status import APPLIED, FAILED, PAUSED, STARTING, STATES, WAITING

HEALTHY = "healthy"
DOWN = "down"
SERVICE_STATES = (HEALTHY, DOWN, *(each for each in STATES if each != APPLIED))
"""The states of an assignment, with `applied` refined by its conditions. `down` is caused by a dependency."""
_STATE_BY_SEVERITY = {Severity.WAITING: WAITING, Severity.PAUSED: PAUSED}


class Service(Struct, frozen=True, rename="kebab"):
    """A deployed assignment. `images` is keyed by container, and `version` lists their distinct tags."""

    id: str
    module: str
    node: str
    state: str
    urls: tuple[str, ...]
    images: Mapping[str, str]
    version: str
    last_backup: int | None
    """The Unix time of the newest restore point."""


def services_of(overview: Overview) -> list[Service]:
    """Return the overview's services, sorted by module and node."""
    status, found = overview.status, []
    backups, impaired = backups_of(status).sets, _impaired_states(overview)
    for node in status.nodes:
        for id_, state in node.assignments.items():
            facts = status.services.get(id_, ServiceFacts())
            images = facts.selected_images()
            points = backups[id_].points if id_ in backups else ()
            is_refined = state == APPLIED or (state in (STARTING, WAITING) and impaired.get(id_) == DOWN)
            found.append(
                Service(
                    id=id_,
                    module=module_of(id_),
                    node=node.node,
                    state=impaired.get(id_, HEALTHY) if is_refined else state,
                    urls=facts.urls,
                    images=images,
                    version=", ".join(dict.fromkeys(map(tag_of, images.values()))),
                    last_backup=points[-1].time if points else None,
                )
            )
    return sorted(found, key=lambda each: (each.module, each.node))


def _impaired_states(overview: Overview) -> dict[str, str]:
    """Return the state of everything that a cause concerns. Causes are ordered, so the most severe wins."""
    states = dict.fromkeys(overview.down, DOWN)
    for cause in overview.causes:
        if cause.condition.reason not in BACKUP_REASONS:
            for name in cause.concerns:
                states.setdefault(name, _STATE_BY_SEVERITY.get(cause.condition.severity, FAILED))
    return states


def service_table(services: Iterable[Service], now: int) -> Iterator[str]:
    """Yield a heading and one terminal-safe row per service."""
    rows = [["SERVICE", "NODE", "STATE", "URL", "VERSION", "LAST BACKUP"]]
    for each in services:
        backup = format_ago(each.last_backup, now) if each.last_backup else ""
        cells = (each.module, each.node, each.state, " ".join(each.urls), each.version, backup)
        rows.append([safe(cell) or "-" for cell in cells])
    return aligned(rows)
