"""Detect a terminal and ask for confirmation."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from gitmesh.app.errors import UsageError

if TYPE_CHECKING:
    from gitmesh.trust.secret import Secret


def is_interactive() -> bool:
    """Return whether standard input and output are both terminals."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def confirm(question: str, unanswered: UsageError) -> bool:
    """Ask a yes/no question on standard error. Raises `unanswered` if piped input has no answer."""
    try:
        return click.confirm(question, err=True)
    except click.Abort as ended:
        if sys.stdin.isatty() or not isinstance(ended.__context__, EOFError):
            raise
        click.echo(err=True)
        raise unanswered from None


def read_secret_input(name: str, file: Path | None, stdin: bool, keep: bool | None) -> Secret:
    """Read the secret from `file`, a pipe or a hidden prompt. `keep=False` strips a trailing newline."""
    from gitmesh.app.keys.hand import read_secret, read_secret_file, strip_newline
    from gitmesh.trust.secret import Secret

    if file is None and sys.stdin.isatty():
        if stdin:
            raise UsageError(
                "--stdin cannot be used in a terminal, which would show the secret as you type",
                f"gitmesh hand {name}",
            )
        return Secret(
            click.prompt(
                f"Value of {name}", hide_input=True, confirmation_prompt="Repeat the value", err=True
            )
        )
    value = read_secret(sys.stdin.buffer) if file is None else read_secret_file(file)
    if keep is None and value.reveal().endswith(b"\n") and sys.stdin.isatty():
        keep = click.confirm("The value ends in a newline. Keep the newline?", default=False, err=True)
    return strip_newline(value) if keep is False else value
