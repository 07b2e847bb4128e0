"""Who reads a service's variables besides its image's own start, which alone is known to take their files.
A reader too many costs an `env-file`; one that is missed finds its variable unset."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path

from gitmesh.composefile.analyse.analysis import ImportContext, short_image
from gitmesh.composefile.common.value import scalars
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.read.mount_index import ServiceMount
from gitmesh.composefile.read.mount_kinds import text_of

_MOST_FILES = 300
"""So many are read of a mounted folder, the uppermost first: it may hold a million pictures."""


def other_reader(context: ImportContext, part: str, variable: str) -> str:
    """What else of the service may read the variable; empty where nothing does."""
    value = context.project.parts[part]
    config = context.config(value)
    if "entrypoint" in value.map and value.map["entrypoint"].content is not None:
        return "its own entrypoint"
    command = [each.text for each in value.items_at("command")]
    usual = (short_image(value), *(config.get("Cmd") or ())[:1])
    # Entrypoints read the files for their own server, and start any other program as it is.
    if command and not command[0].startswith("-") and command[0] not in usual:
        return "its own command"
    named = re.compile(rf"(?<!\w){re.escape(variable)}(?!\w)")
    health = " ".join(each.text for each in scalars(value.map.get("healthcheck", value.of(None))))
    others = (each.text for each in value.under("environment").values() if variable not in each.variables)
    texts = {
        "its command": " ".join(command),
        "its health check": f"{health} {config.get('Healthcheck') or ''}",
        "another variable": " ".join(each for each in others if "$" in each),
    }
    for who, text in texts.items():
        if named.search(text):
            return who
    # What is mounted may be on another machine, or too large to read.
    if any(each.target in health for each in context.mounted(part)):
        return "its health check"
    return next(("a mounted file" for _, text in contents(context, part) if named.search(text)), "")


def contents(context: ImportContext, part: str) -> Iterator[tuple[str, str]]:
    """The small texts that a service has mounted, each behind its path in the container."""
    return mounted_texts(context.project, part, context.mounted(part))


def mounted_texts(project: Project, part: str, mounts: Iterable[ServiceMount]) -> Iterator[tuple[str, str]]:
    """Yield the container path and the text of each small file in a service's `mounts` and configs."""
    paths = [
        (each.target, each.source.path)
        for each in mounts
        if each.source.path and each.source.kind != "device"
        if each.source.kind != "access" or os.path.isfile(each.source.path)  # noqa: PTH113 - never raises
    ]
    for target, grant in project.parts[part].under("configs").items():
        config = project.sections.get("configs", {}).get(grant.text_at("source") or target)
        if config is not None and "content" in config.map:
            yield target, config.map["content"].text
        elif config is not None and "file" in config.map:
            paths.append((target, config.map["file"].text))
    for target, path in paths:
        inside = (Path(folder, name) for folder, _, names in os.walk(path) for name in names)
        for file in (Path(path), *islice(inside, _MOST_FILES)):
            if os.path.isfile(file) and (text := text_of(file)):  # noqa: PTH113 - never raises
                yield str(target / file.relative_to(path)), text
