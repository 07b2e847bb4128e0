"""Print the application layer's errors and warnings, and detect colour support."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import IO, Any

import click

from gitmesh.app.errors import CommandError, MeshNotFoundError, UsageError, expected_errors, hide_private_keys
from gitmesh.app.log import checking_attendance, handling_warnings
from gitmesh.cli.options import repo_hint


def supports_colour(stream: IO[Any]) -> bool:
    """Return whether `stream` is a terminal and neither NO_COLOR nor TERM=dumb is set."""
    return stream.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def print_error(error: CommandError) -> None:
    """Print an error and its fix on standard error.

    Control characters are escaped, because a remote, a file name or a server may have supplied the text (F6).
    """
    from gitmesh.text.safe import safe  # imported late to keep startup fast

    fix = "" if error.command is None else f"\n  try: {command_for_reader(error.command)}"
    for line in f"{error.word}: {error.message}{fix}".split("\n"):
        click.echo(safe(line), err=True)


def command_for_reader(command: str) -> str:
    """Return a suggested `command` as it is for a script, or reworded for a person at a terminal."""
    if not _has_terminal():
        return command
    from gitmesh.app.workspace.deploy_hints import fix_for_terminal  # imported late to keep startup fast

    return fix_for_terminal(command)


def _has_terminal() -> bool:
    from gitmesh.cli.output import prompts  # imported late to keep startup fast

    return prompts.is_interactive()


def _prints_text_to_terminal() -> bool:
    context = click.get_current_context(silent=True)
    return context is not None and context.params.get("form", "text") == "text" and _has_terminal()


class CommandFailure(click.ClickException):
    """A `CommandError` in the form that Click prints and turns into an exit code."""

    def __init__(self, error: CommandError) -> None:
        super().__init__(error.message)
        self.error = error
        self.exit_code = error.exit_code  # type: ignore[misc]  # Click reads it from the instance

    def show(self, file: IO[Any] | None = None) -> None:
        print_error(self.error)


@contextmanager
def command_errors() -> Iterator[None]:
    """Convert expected errors to CommandError, adapt the --repo hint, and hide private keys."""
    try:
        with expected_errors(click.ClickException, click.Abort, click.exceptions.Exit):
            yield
    except MeshNotFoundError as error:
        raise CommandError(error.message, repo_hint() or error.command) from None
    except click.UsageError as error:
        message = error.format_message()
        if hide_private_keys(message) != message:
            raise UsageError(message) from None
        raise


@contextmanager
def printing_warnings() -> Iterator[None]:
    """Print the application layer's warnings on standard error, and tell it who reads its hints."""
    printed_details = False

    def print_warning(message: str, details: Callable[[bool], str] | None) -> None:
        nonlocal printed_details
        if details is None:
            click.echo(message, err=True)
        elif not printed_details:
            printed_details = True
            click.echo(details(supports_colour(sys.stderr)), err=True)

    with handling_warnings(print_warning), checking_attendance(_prints_text_to_terminal):
        yield
