"""Helpers for messages: spelling suggestions and abbreviated lists."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence


def closest_match(name: str, known: Iterable[str], cutoff: float = 0.6) -> str | None:
    """Return the known name closest to `name`, or None if none reaches the similarity `cutoff`."""
    from difflib import get_close_matches  # imported late to save milliseconds on valid meshes

    return next(iter(get_close_matches(name, list(known), 1, cutoff)), None)


def split_command_hint(key: str, line: str) -> str:
    """Return how to write the command `line` as a list. One with options may hold a secret and is hidden."""
    words = line.split()
    if all(re.fullmatch(r"[a-z/][a-z./_-]*", word) for word in words):
        return f"write one list item per argument: `{key}: [{', '.join(words)}]`"
    return f"write `{key}: [PROGRAM, ARGUMENT, …]`, or `{key}: [sh, -c, 'SCRIPT']` if it needs a shell"


def first_and_more(names: Sequence[str], most: int = 3) -> str:
    """Join the first `most` names and count the rest: `a, b, c and 2 more`."""
    more = f" and {len(names) - most} more" if len(names) > most else ""
    return ", ".join(names[:most]) + more
