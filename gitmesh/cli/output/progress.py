"""A progress indicator for the terminal."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import click

from gitmesh.cli.output.terminal import supports_colour
from gitmesh.text.safe import safe

_LONG_RUN_CPU_SECONDS = 2


def log_long_run() -> Callable[[str], None]:
    """Return a fallback for logs, which prints each stage once, but only after the work has proved long."""
    start, shown = time.process_time(), set()

    def log(stage: str) -> None:
        if time.process_time() - start >= _LONG_RUN_CPU_SECONDS and stage not in shown:
            shown.add(stage)
            click.echo(f"{stage}...", err=True)

    return log


def log_periodically(prefix: str = "", seconds: float = 10) -> Callable[[str], None]:
    """Return a function for frequent updates that prints one to standard error every `seconds`."""
    last = time.monotonic()

    def log(text: str) -> None:
        nonlocal last
        if time.monotonic() - last >= seconds:
            last = time.monotonic()
            click.echo(prefix + text, err=True)

    return log


def log_steps(seconds: float = 10) -> Callable[[str], None]:
    """Return a function that prints each new step with the elapsed time, and a sign of life if it lasts."""
    began = printed = time.monotonic()
    current = ""

    def log(step: str) -> None:
        nonlocal current, printed
        now = time.monotonic()
        if step != current or now - printed >= seconds:
            click.echo(f"{now - began:4.0f}s  {'still waiting' if step == current else safe(step)}", err=True)
            current, printed = step, now

    return log


@contextmanager
def progress_line(fallback: Callable[[str], None] = lambda text: None) -> Iterator[Callable[[str], None]]:
    """Yield a function that updates a status line on standard error, or `fallback` if it has no colour."""
    if not supports_colour(sys.stderr):
        yield fallback
        return
    from rich.console import Console  # imported late because only a terminal needs it

    with Console(stderr=True).status("") as status:
        yield status.update
