"""Detect a terminal and ask for confirmation."""

from __future__ import annotations

import sys

import click

from gitmesh.app.errors import UsageError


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
