"""Which path lies in which, by their text alone. Pure."""

from __future__ import annotations

from collections.abc import Iterable


def is_at_or_below(path: str, folder: str) -> bool:
    """Whether a path is that folder, or lies below it."""
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")


def holds_any(folder: str, paths: Iterable[str]) -> bool:
    """Whether one of the paths is `folder` or lies below it, so that it would be deleted with that."""
    return any(is_at_or_below(each, folder) for each in paths)


def innermost(path: str, folders: Iterable[str]) -> str | None:
    """The deepest of the folders that holds a path: of mounts, the one in which it ends up."""
    return max((each for each in folders if is_at_or_below(path, each)), key=len, default=None)
