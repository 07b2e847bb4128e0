"""The man page that every unit links to, for administrators who do not know gitmesh."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from gitmesh.fsops import RootDir

PAGE = "usr/local/share/man/man8/gitmesh.8"
DOCUMENTATION = ("Documentation", "man:gitmesh(8)")


def install_manual(root: RootDir) -> None:
    """Install the man page, ignoring errors because nothing depends on it."""
    with suppress(OSError):
        root.update(PAGE, Path(__file__).with_name("gitmesh.8").read_bytes())
