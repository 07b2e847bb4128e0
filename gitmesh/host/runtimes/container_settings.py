"""Describes container settings for `gitmesh show` without reading any secret value. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence

from gitmesh.core.model import file_formats
from gitmesh.core.model.declaration import ContainerSpec, Hole, SecretHole, file_holes, holes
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
        "ports": {
            f"{each.listens_text}/{each.protocol}": f"{each.address}:{each.port_text}"
            for each in spec.publish
        },
        "health": spec.health,
        "options": dict(spec.plain),
    }


def secret_uses(filled: FilledAssignment, names: Collection[str]) -> dict[str, list[str]]:
    """Return the secrets that the containers and jobs in `names` read, each with its variables and files."""
    specs = [*filled.spec.containers.items(), *((name, job.spec) for name, job in filled.spec.jobs.items())]
    uses: dict[str, set[str]] = {}
    for place, hole in (found for name, spec in specs if name in names for found in _holes_by_place(spec)):
        if isinstance(hole, SecretHole):
            uses.setdefault(hole.secret, set()).add(place)
    return {secret: sorted(places) for secret, places in uses.items()}


def _holes_by_place(spec: ContainerSpec) -> Iterator[tuple[str, Hole]]:
    """Yield each hole with its variable, or with its file if no variable has that file's path."""
    for name, text in (*spec.env.items(), *spec.env_file.items()):
        yield from ((name, hole) for hole in holes(text))
    for path, file in spec.files.items():
        place = next((name for name, text in spec.env.items() if text == path), path)
        yield from ((place, hole) for hole in file_holes(file))


def format_secrets(assignment: str, secrets: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield a section with the names and uses of `secrets`, if there are any."""
    if secrets:
        yield f"{assignment}, secrets"
    width = max(map(len, secrets), default=0)
    yield from (f"  {name:<{width}}  {', '.join(uses)}".rstrip() for name, uses in secrets.items())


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
