"""Previews: disposable instances of a service, each with the image of one pull request."""

from __future__ import annotations

from msgspec import Struct

from gitmesh.core.model.ids import module_of

PREVIEW_PURGE_PREFIX = "preview."
"""Starts a purge request for all data of a closed preview, whose orphans have no IDs yet."""


class Disposable(Struct, frozen=True, order=True):
    """Marks a preview `of` a service, its template. `expires` is a UTC time that only `--prune` reads."""

    expires: str
    of: str


class PreviewSettings(Struct, frozen=True):
    """The `limit` of open previews, each container's `memory`, and the `lifetime` after an update."""

    limit: int = 5
    memory: str = "512m"
    lifetime: str = "7d"


def preview_purge_id(assignment: str) -> str:
    return PREVIEW_PURGE_PREFIX + module_of(assignment)


def preview_name(template: str, number: int) -> str:
    return f"{template}-pr-{number}"


def preview_number(name: str) -> str:
    return name.rpartition("-pr-")[2]
