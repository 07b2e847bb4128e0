"""Recognise a clone of the mesh of `gitmesh demo`."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

DEMO_MARKER = ".git/gitmesh-demo"
"""A file in the clone of `gitmesh demo`, whose nodes are folders beside that clone."""
_LOCAL_ORIGIN = re.compile(r"^\s*url = (?:file://)?(/.*)/origin\.git/?$", re.MULTILINE)
"""A remote in git's configuration that may be a demo's, from which the user has made another clone."""


def demo_folder(clone: Path) -> Path | None:
    """Return the folder of the demo that `clone` belongs to, or None for a real mesh."""
    candidates = [clone.resolve().parent] if (clone / DEMO_MARKER).is_file() else []
    with suppress(OSError):  # read directly, because starting git would delay every real mesh
        origins = _LOCAL_ORIGIN.findall((clone / ".git/config").read_text("utf-8", "replace"))
        candidates += [Path(each) for each in origins if Path(each, "mesh", DEMO_MARKER).is_file()]
    return candidates[0].resolve() if candidates else None
