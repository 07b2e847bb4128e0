"""Read the previous import's decisions from the module that it drafted. Pure.

Data depends on who provides a server and on whether a folder persists, so later imports keep both choices.
"""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json

EXTENSION_KEY = "x-gitmesh"
"""The service key whose value `container` prevents a provider from replacing the service."""
EMPTY_PASSWORDS = "empty-passwords"
"""The import record's key for the variables whose empty password was replaced by a generated one."""
FOLDERS = "folders"
"""The import record's key for the digest of each directory's original volume or folder."""


def section(before: Json, key: str) -> dict[str, dict[str, Json]]:
    """Return the mappings under `key` in a module document, which may be None."""
    value = (before or {}).get(key)
    entries = value.items() if isinstance(value, dict) else ()
    return {name: each for name, each in entries if isinstance(each, dict)}


def entry_of(before: Json, key: str, name: str) -> dict[str, Json]:
    """Return the mapping `before[key][name]` of a module document, or {}, without copying the section."""
    entries = (before or {}).get(key)
    found = entries.get(name) if isinstance(entries, dict) else None
    return found if isinstance(found, dict) else {}


def repository_of(container: dict[str, Json]) -> str:
    """Return a container's image without tag and digest."""
    return repository(str(container.get("image", "")))


def host_variables(value: Json, requirement: str) -> Iterator[str]:
    """Yield the environment variables in a module that refer to the host of `requirement`."""
    for name, each in value.items() if isinstance(value, dict) else ():
        if name in ("env", "file") and f"${{{requirement}:host}}" in str(each):
            texts = each.items() if isinstance(each, dict) else ()
            found = [key for key, text in texts if f"${{{requirement}:host}}" in str(text)]
            yield from (*found, *(key.removesuffix("_FILE").rstrip("_") for key in found))
        else:
            yield from host_variables(each, requirement)


def was_directory(before: Json, container: str, target: str) -> bool:
    """Return whether the previous import mounted a persistent directory at `target` in `container`."""
    name = entry_of(before, "containers", container).get("mounts", {}).get(target)
    name = name.get("from") if isinstance(name, dict) else name
    return entry_of(before, "requires", str(name)).get("host") == "directory"
