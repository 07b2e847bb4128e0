"""Advice about committing, which does not apply if the command pushes its edit or offers to."""

import click

from gitmesh.cli.output.given_options import change_options

PAUSING = "gitmesh.pausing"
"""The context key of the node that the edit pauses, for which --sync expects that state."""
INCOMPLETE = "gitmesh.incomplete"
"""The context key of an edit that skipped a part. --pr proposes the rest, and then exits with 1."""


def is_proposing() -> bool:
    """Return whether the edit will be pushed, because of either --sync or --pr."""
    return change_options().is_pushing


def is_syncing() -> bool:
    return is_proposing() and bool(change_options().sync)


def print_commit_hint(text: str) -> None:
    """Print advice about uncommitted files, unless the command is about to commit them or to offer that."""
    if not (is_proposing() or change_options().reviews):
        click.echo(text)
