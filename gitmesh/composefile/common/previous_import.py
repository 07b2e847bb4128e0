"""What the last import chose, read from the module that it drafted. Data depends on whether a server is the
mesh's and on whether a folder is kept, so a later import does not choose anew. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json

OWN_KEY = "x-gitmesh"
"""Of a service: with the value `container`, a person says that it stays one."""
EMPTY_PASSWORDS = "empty-passwords"
"""Beside a remembered module: the variables whose empty password was replaced by a generated one."""
FOLDERS = "folders"
"""Beside a remembered module: by directory, a digest of the volume or folder that it stands for."""


def section(before: Json, key: str) -> dict[str, dict[str, Json]]:
    """The maps under a key of a drafted module; none where there is no module."""
    value = (before or {}).get(key)
    entries = value.items() if isinstance(value, dict) else ()
    return {name: each for name, each in entries if isinstance(each, dict)}


def entry_of(before: Json, key: str, name: str) -> dict[str, Json]:
    """Return one map of a `section`, or an empty one, without copying the section."""
    entries = (before or {}).get(key)
    found = entries.get(name) if isinstance(entries, dict) else None
    return found if isinstance(found, dict) else {}


def repository_of(container: dict[str, Json]) -> str:
    """A drafted container's image, without tag and digest."""
    return repository(str(container.get("image", "")))


def host_variables(value: Json, requirement: str) -> Iterator[str]:
    """The variables, anywhere in a module, that have the host of a requirement."""
    for name, each in value.items() if isinstance(value, dict) else ():
        if name in ("env", "file") and f"${{{requirement}:host}}" in str(each):
            texts = each.items() if isinstance(each, dict) else ()
            found = [key for key, text in texts if f"${{{requirement}:host}}" in str(text)]
            yield from (*found, *(key.removesuffix("_FILE").rstrip("_") for key in found))
        else:
            yield from host_variables(each, requirement)


def was_directory(before: Json, container: str, target: str) -> bool:
    """Whether a container had a directory that is kept at `target`."""
    name = entry_of(before, "containers", container).get("mounts", {}).get(target)
    name = name.get("from") if isinstance(name, dict) else name
    return entry_of(before, "requires", str(name)).get("host") == "directory"
