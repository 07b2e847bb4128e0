"""A progress indicator for the terminal."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from gitmesh.cli.output.terminal import colourful


@contextmanager
def progress_line(fallback: Callable[[str], None] = lambda text: None) -> Iterator[Callable[[str], None]]:
    """Yield a function that updates a status line on standard error, or `fallback` without a terminal."""
    if not colourful(sys.stderr):
        yield fallback
        return
    from rich.console import Console  # imported late because only a terminal needs it

    with Console(stderr=True).status("") as status:
        yield status.update
