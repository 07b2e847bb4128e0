"""Stores the unmanaged containers that an operator has allowed the mesh to replace (E6, G12).

They are stored by ID, so the permission never applies to another container with the same name.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping

from gitmesh.core.adopt.inspect_output import RunningContainer
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME

_FILE = f"{HOME}/taken-over.json"


class UnknownContainerError(Exception):
    """The named container is not running on this node, or is managed by gitmesh."""


def load_takeovers(root: RootDir) -> dict[str, str]:
    """Return the engine of each replaceable container, by ID. A damaged file allows no takeover."""
    try:
        stored = json.loads(root.read(_FILE))
    except (FileNotFoundError, ValueError):
        return {}
    is_valid = isinstance(stored, dict) and all(isinstance(each, str) for each in stored.values())
    return stored if is_valid else {}


def allow_takeover(root: RootDir, running: Collection[RunningContainer], names: Collection[str]) -> None:
    """Record that the containers `names` may be replaced, or raise `UnknownContainerError` and save none."""
    takeovers = load_takeovers(root)
    for name in names:
        found = [each for each in running if each.name == name and not each.is_managed]
        if not found:
            others = ", ".join(sorted(each.name for each in running if not each.is_managed))
            raise UnknownContainerError(
                f"no running unmanaged container is named {name}; running: {others or 'none'}"
            )
        takeovers |= {each.id: each.engine for each in found}
    save_takeovers(root, takeovers)


def save_takeovers(root: RootDir, takeovers: Mapping[str, str]) -> None:
    """Save the pending takeovers if they have changed."""
    if takeovers != load_takeovers(root):
        root.write(_FILE, json.dumps(takeovers, sort_keys=True).encode())
