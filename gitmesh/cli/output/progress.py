"""A progress indicator for the terminal."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from gitmesh.cli.output.terminal import supports_colour


@contextmanager
def progress_line(fallback: Callable[[str], None] = lambda text: None) -> Iterator[Callable[[str], None]]:
    """Yield a function that updates a status line on standard error, or `fallback` if it has no colour."""
    if not supports_colour(sys.stderr):
        yield fallback
        return
    from rich.console import Console  # imported late because only a terminal needs it

    with Console(stderr=True).status("") as status:
        yield status.update
