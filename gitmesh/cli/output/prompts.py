"""Whether a person is there to be asked, and asking one who may not be."""

from __future__ import annotations

import sys

import click

from gitmesh.app.errors import UsageError


def is_interactive() -> bool:
    """Whether a person can be asked."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def confirm(question: str, unanswered: UsageError) -> bool:
    """Ask on standard error; the answer may come through a pipe. Raises `unanswered` where none comes."""
    try:
        return click.confirm(question, err=True)
    except click.Abort as ended:
        if sys.stdin.isatty() or not isinstance(ended.__context__, EOFError):
            raise
        click.echo(err=True)
        raise unanswered from None
