"""Convert the settings file of a node that an earlier release set up."""

from __future__ import annotations

import stat
from pathlib import Path

from gitmesh import fsops
from gitmesh.host.node.settings import OBSOLETE_KEY, SETTINGS_FILE
from gitmesh.repo.yaml import document
from gitmesh.repo.yaml.edit import UneditableError, drop


def remove_obsolete_setting(root: Path) -> None:
    """Remove `OBSOLETE_KEY`, with which an earlier release would point the timer at itself again."""
    path = root / SETTINGS_FILE
    try:
        before = path.read_bytes()
        after = drop(before, [OBSOLETE_KEY])
    except (FileNotFoundError, UneditableError):  # every release ignores a damaged file
        return
    if after == before:
        return
    if document.read(str(path), after)[0]:
        fsops.write(path, after, stat.S_IMODE(path.stat().st_mode))
    else:
        fsops.remove(path)  # a file without keys is invalid
