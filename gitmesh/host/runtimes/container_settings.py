"""Describes container settings for `gitmesh show` without reading any secret value. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping

from gitmesh.core.model import file_formats
from gitmesh.core.model.mesh import Json
from gitmesh.host.fill.redact import MASK
from gitmesh.host.fill.result import FilledAssignment, FilledContainer
from gitmesh.host.runtimes.base import file_path, job_unit_name


def container_settings(filled: FilledAssignment, names: Collection[str]) -> dict[str, dict[str, Json]]:
    """Return the settings of the assignment's containers and jobs in `names`, by name."""
    found = {name: _describe_container(filled.id, name, each) for name, each in filled.containers.items()}
    for name, job in filled.jobs.items():
        settings = _describe_container(filled.id, job_unit_name(name), job.container)
        found.setdefault(name, {**settings, "schedule": job.spec.schedule})
    return {name: each for name, each in found.items() if name in names}


def _describe_container(assignment: str, unit: str, container: FilledContainer) -> dict[str, Json]:
    spec = container.spec
    return {
        "image": spec.image,
        "user": spec.user,
        "entrypoint": list(container.entrypoint),
        "command": list(container.command),
        "variables": dict(sorted((dict(container.env) | dict.fromkeys(spec.env_file, MASK)).items())),
        "files": {
            path: MASK if each.secret else f"/{file_path(assignment, unit, container, path)}"
            for path, each in sorted(container.files.items())
        },
        "mounts": {
            path: each.location + " (read-only)" * each.read_only
            for path, each in sorted(spec.mounts.items())
        },
        "ports": {f"{each.listens}/{each.protocol}": f"{each.address}:{each.port}" for each in spec.publish},
        "health": spec.health,
        "options": dict(spec.plain),
    }


def format_settings(assignment: str, containers: Mapping[str, Mapping[str, Json]]) -> Iterator[str]:
    """Yield the result of `container_settings` as lines of text."""
    for name, container in containers.items():
        yield f"{assignment}, {'job' if 'schedule' in container else 'container'} {name}"
        for key, value in container.items():
            lines = list(_format_value(key, value)) if value else []
            yield from (f"  {'' if number else key:<11}{each}" for number, each in enumerate(lines))


def _format_value(key: str, value: Json) -> Iterator[str]:
    if isinstance(value, list):
        yield shlex.join(value)
    elif isinstance(value, dict) and key != "health":
        separator = {"variables": "=", "options": ": "}.get(key, "  <-  ")
        yield from (f"{name}{separator}{file_formats.as_text(each)}" for name, each in value.items())
    else:
        yield file_formats.as_text(value)
