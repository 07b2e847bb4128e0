"""Warnings about what a transfer could not copy, such as a server's configuration files.

Nobody watches a transfer run, so the node reports them for a week after it is done.
"""

from __future__ import annotations

from collections.abc import Iterator

from gitmesh.fsops import RootDir
from gitmesh.host.node.home import HOME

_FOLDER = f"{HOME}/transfer-remarks"
_SHOWN_SECONDS = 7 * 86_400


def save_remarks(root: RootDir, transfer: str, part: str, remarks: tuple[str, ...]) -> None:
    if remarks:
        root.update(f"{_FOLDER}/{transfer}.{part}", "\0".join(remarks).encode(errors="replace"))


def current_remarks(root: RootDir, now: int) -> Iterator[str]:
    """Yield the saved warnings, and delete those that have expired."""
    for path in (f"{_FOLDER}/{name}" for name in root.entries(_FOLDER)):
        found = root.stat(path)
        if found and now < found.st_mtime + _SHOWN_SECONDS:
            yield from root.read(path).decode(errors="replace").split("\0")
        else:
            root.remove(path)
