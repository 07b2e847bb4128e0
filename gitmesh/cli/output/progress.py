"""Print a command's progress on standard error."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import click

from gitmesh.app.log import handling_ticks
from gitmesh.cli.output.terminal import supports_colour
from gitmesh.text.safe import safe

_PROGRESS = "gitmesh.progress"
_LONG_RUN_CPU_SECONDS = 2
_MIN_SILENCE_SECONDS, _MAX_SILENCE_SECONDS = 10, 60


class Progress:
    """Prints plain lines with the elapsed time, which read the same in a terminal and in a log."""

    def __init__(self, prefix: str = "") -> None:
        self._prefix, self._indent = prefix, ""
        self._began = self._printed_at = time.monotonic()
        self._shown: set[str] = set()

    def stage(self, title: str) -> None:
        """Begin a stage. Later lines are indented below it."""
        self._indent, self._shown = "  ", set()
        self._print(title, "")

    def update(self, text: str) -> None:
        """Print `text` once per stage. A repeat after a silence prints a sign of life."""
        if text in self._shown:
            self.tick()
        else:
            self._shown.add(text)
            self._print(text, self._indent)

    def tick(self) -> None:
        self.sample("still waiting")

    def sample(self, text: str) -> None:
        """Print `text`, such as a counter, only after a silence. Silences grow as the command goes on."""
        now = time.monotonic()
        silence = min(max(_MIN_SILENCE_SECONDS, (now - self._began) / 4), _MAX_SILENCE_SECONDS)
        if now - self._printed_at >= silence:
            self._print(text, self._indent)

    def _print(self, text: str, indent: str) -> None:
        self._printed_at = time.monotonic()
        minutes, seconds = divmod(int(self._printed_at - self._began), 60)
        elapsed = f"{minutes}m{seconds:02}s" if minutes else f"{seconds}s"
        with suppress(OSError):  # a lost connection must not abort the work, such as a restore
            for line in text.split("\n"):
                click.echo(f"{self._prefix}{elapsed:>6}  {indent}{safe(line)}", err=True)
                elapsed = ""


def command_progress() -> Progress:
    """Return the running command's `Progress`, so that all of its stages share one clock."""
    context = click.get_current_context(silent=True)
    if context is None:
        return Progress()
    progress: Progress | None = context.meta.get(_PROGRESS)
    if progress is None:
        progress = context.meta[_PROGRESS] = Progress()
        context.with_resource(handling_ticks(progress.tick))
    return progress


def log_long_run() -> Callable[[str], None]:
    """Return a fallback for logs, which prints stages only after the work has proved long."""
    start, progress = time.process_time(), command_progress()

    def log(stage: str) -> None:
        if time.process_time() - start >= _LONG_RUN_CPU_SECONDS:
            progress.update(stage)

    return log


@contextmanager
def progress_line(fallback: Callable[[str], None] = lambda text: None) -> Iterator[Callable[[str], None]]:
    """Yield a function that updates a temporary status line, or `fallback` if there is no colour terminal."""
    if not supports_colour(sys.stderr):
        yield fallback
        return
    from rich.console import Console  # imported late because only a terminal needs it
    from rich.text import Text

    with Console(stderr=True).status("") as status:
        yield lambda text: status.update(Text(safe(text)))
