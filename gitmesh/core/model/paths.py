"""Path containment tests that compare text and never touch the file system."""

from __future__ import annotations

from collections.abc import Iterable


def is_at_or_below(path: str, folder: str) -> bool:
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")


def contains_any_path(folder: str, paths: Iterable[str]) -> bool:
    """Return whether any of `paths` is `folder` or is inside it."""
    return any(is_at_or_below(each, folder) for each in paths)


def innermost_folder(path: str, folders: Iterable[str]) -> str | None:
    """Return the deepest of `folders` that contains `path`, or None."""
    return max((each for each in folders if is_at_or_below(path, each)), key=len, default=None)


def normalise_path(path: str) -> str:
    """Return an absolute path without `.`, `..`, and repeated or trailing slashes."""
    parts: list[str] = []
    for each in path.split("/"):
        if each == "..":
            del parts[-1:]
        elif each not in ("", "."):
            parts.append(each)
    return "/" + "/".join(parts)
