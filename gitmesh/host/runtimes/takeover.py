"""Containers of others that a person on this machine said may end, once the mesh runs what takes their place
(E6, G12). They are kept by the engine's own number, so that no other one of that name is ever meant."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping

from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME

_FILE = f"{HOME}/taken-over.json"


class UnknownContainerError(Exception):
    """What a person named does not run here, or is the mesh's own."""


def load_takeovers(root: RootDir) -> dict[str, str]:
    """By the container's number, its engine. What is damaged lets nothing end: it is said again."""
    try:
        stored = json.loads(root.read(_FILE))
    except (FileNotFoundError, ValueError):
        return {}
    plain = isinstance(stored, dict) and all(isinstance(each, str) for each in stored.values())
    return stored if plain else {}


def allow_takeover(root: RootDir, running: Collection[RunningContainer], names: Collection[str]) -> None:
    """Keep that the containers called `names` may be ended. Raises `UnknownContainerError` before anything is
    kept."""
    takeovers = load_takeovers(root)
    for name in names:
        found = [each for each in running if each.name == name and not each.is_of_gitmesh]
        if not found:
            others = ", ".join(sorted(each.name for each in running if not each.is_of_gitmesh))
            raise UnknownContainerError(
                f"no running unmanaged container is named {name}; running: {others or 'none'}"
            )
        takeovers |= {each.id: each.engine for each in found}
    save_takeovers(root, takeovers)


def save_takeovers(root: RootDir, takeovers: Mapping[str, str]) -> None:
    """Write what is still to end."""
    if takeovers != load_takeovers(root):
        root.write(_FILE, json.dumps(takeovers, sort_keys=True).encode())
