"""Find the forge of an operator's clone."""

from __future__ import annotations

from pathlib import Path

import msgspec
import ryaml

from gitmesh.app.workspace.local_git import committed_text
from gitmesh.core.model.mesh import ForgeLocation


def reviewed_forge(folder: Path) -> ForgeLocation | None:
    """Return the `forge` of mesh.yaml on origin's main, or None if it has no valid one.

    The working tree is ignored, so that checking out a branch cannot redirect the operator's token.
    """
    text = committed_text(folder, "refs/remotes/origin/main", "mesh.yaml")
    try:
        return msgspec.convert(ryaml.loads(text)["forge"], ForgeLocation)
    except (ValueError, KeyError, TypeError, msgspec.ValidationError):
        return None
