"""Advice about committing, which does not apply with `--pr`."""

import click

PROPOSING = "gitmesh.proposing"


def is_proposing() -> bool:
    context = click.get_current_context(silent=True)
    return context is not None and PROPOSING in context.meta


def print_commit_hint(text: str) -> None:
    """Print advice about uncommitted files, unless --pr is about to commit them."""
    if not is_proposing():
        click.echo(text)
