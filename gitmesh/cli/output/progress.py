"""Says what a command is at, or whom it waits for."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from gitmesh.cli.output.terminal import colourful


@contextmanager
def progress_line(otherwise: Callable[[str], None] = lambda text: None) -> Iterator[Callable[[str], None]]:
    """A function that shows on standard error what is done now, in place of what it showed before; it is
    `otherwise` where that is no terminal."""
    if not colourful(sys.stderr):
        yield otherwise
        return
    from rich.console import Console  # here, since a pipe needs none of it

    with Console(stderr=True).status("") as status:
        yield status.update
