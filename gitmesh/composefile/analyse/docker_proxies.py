"""Remove reverse proxies that discover their targets through Docker, which sees no container of a mesh."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import EXTENSION_KEY, entry_of
from gitmesh.composefile.common.services import short_image
from gitmesh.composefile.common.value import ComposeValue, scalars
from gitmesh.composefile.read.load import Project
from gitmesh.core.model.mesh import Json
from gitmesh.credentials.words import to_module_name

_IMAGES = ("traefik", "nginx-proxy", "acme-companion", "caddy-docker-proxy")


def remove_docker_proxies(project: Project, before: Json, ledger: Ledger) -> Project:
    """Return `project` with its Docker proxies inactive, except those that the import `before` kept."""
    proxies = {
        name: service
        for name, service in project.services.items()
        if _is_docker_proxy(service) and EXTENSION_KEY not in service.map
        if not entry_of(before, "containers", to_module_name(name))
    }
    others = {name: service for name, service in project.services.items() if name not in proxies}
    if project.is_running or not others:
        return project
    for name, service in proxies.items():
        why = (
            "the mesh's routes replace this proxy; check its own configuration for access rules and other "
            f"sites, or set `{EXTENSION_KEY}: container` to keep it"
        )
        ledger.ask(service.at, name, why)
    return replace(project, services=others, inactive={**project.inactive, **proxies})


def _is_docker_proxy(service: ComposeValue) -> bool:
    return short_image(service) in _IMAGES and any(
        "docker.sock" in each.text or each.text.startswith("--providers.docker") for each in scalars(service)
    )
