"""Removes the podman secrets that no unit will remove. podman keeps them on disk."""

from __future__ import annotations

import re
from collections.abc import Callable

from gitmesh.host.node.programs import run

_LISTED = re.compile(r"^(\w+)\s+(gitmesh-[0-9a-f]{32})\s*$", re.MULTILINE)


def remove_podman_secrets(is_used: Callable[[str], bool] = lambda _: False) -> None:
    """Remove gitmesh's secrets, except the used ones. Raises `ContainerError`."""
    for id_, name in _LISTED.findall(run("podman", "secret", "ls", "--format={{.ID}} {{.Name}}").stdout):
        if not is_used(name):
            run("podman", "secret", "rm", id_)  # by ID, because a starting unit may have just replaced it
