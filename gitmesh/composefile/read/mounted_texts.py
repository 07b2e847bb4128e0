"""Read the small text files that a service mounts."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path

from gitmesh.composefile.read.load import Project
from gitmesh.composefile.read.mount_index import ServiceMount
from gitmesh.composefile.read.mount_kinds import read_small_text

_MAX_FILES = 300
"""The number of files read from a mounted folder, top down. It may hold a million pictures."""


def mounted_texts(
    project: Project, service: str, mounts: Iterable[ServiceMount]
) -> Iterator[tuple[str, str]]:
    """Yield the container path and the text of each small file in a service's `mounts` and configs."""
    paths = [
        (each.target, each.source.path)
        for each in mounts
        if each.source.path and each.source.kind != "device"
        if each.source.kind != "access" or os.path.isfile(each.source.path)  # noqa: PTH113 - never raises
    ]
    for target, grant in project.services[service].under("configs").items():
        config = project.sections.get("configs", {}).get(grant.text_at("source") or target)
        if config is not None and "content" in config.map:
            yield target, config.map["content"].text
        elif config is not None and "file" in config.map:
            paths.append((target, config.map["file"].text))
    for target, path in paths:
        inside = (Path(folder, name) for folder, _, names in os.walk(path) for name in names)
        for file in (Path(path), *islice(inside, _MAX_FILES)):
            if os.path.isfile(file) and (text := read_small_text(file)):  # noqa: PTH113 - never raises
                yield str(target / file.relative_to(path)), text
