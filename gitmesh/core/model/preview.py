"""Previews: disposable instances of a service, each with the image of one pull request."""

from __future__ import annotations

from msgspec import Struct

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.refusal import At, Code, Cost, Fix, Refusal

PREVIEW_PURGE_PREFIX = "preview."
"""Starts a purge request for all data of a closed preview, whose orphans have no IDs yet."""


class Disposable(Struct, frozen=True, order=True):
    """Marks a preview `of` a service, its template. `expires` is a UTC time that only `--prune` reads."""

    expires: str
    of: str


class PreviewCi(Struct, frozen=True):
    """The forge `account` that pushes previews to main, and the `services` that CI may request them for."""

    account: str
    services: tuple[str, ...]


class PreviewSettings(Struct, frozen=True):
    """The `limit` of open previews, each container's `memory`, and the `lifetime` after an update."""

    limit: int = 5
    memory: str = "512m"
    lifetime: str = "7d"
    ci: PreviewCi | None = None


def preview_purge_id(assignment: str) -> str:
    return PREVIEW_PURGE_PREFIX + module_of(assignment)


def preview_name(template: str, number: int) -> str:
    return f"{template}-pr-{number}"


def preview_number(name: str) -> str:
    return name.rpartition("-pr-")[2]


def preview_host(host: str, number: str, *, is_apex: bool) -> str:
    """Return a preview's host name: below its template's `host` if that is a domain, otherwise beside it."""
    label, _, parent = host.partition(".")
    return f"pr-{number}.{host}" if is_apex else f"{label}-pr-{number}.{parent}"


def close_command(template: str) -> str:
    return f"gitmesh preview {template} --close"


def close_fix(template: str) -> Fix:
    return Fix("or close the template's open previews", close_command(template), cost=Cost.LOSES_DATA)


def preview_refusal(id_: str, at: At, message: str, *fixes: Fix) -> Refusal:
    """Return a refusal of `disposable` in the assignment file `at`."""
    return Refusal(Code.PREVIEW_REFUSED, id_, message, at.child("disposable"), answers=fixes)
