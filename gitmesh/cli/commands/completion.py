"""`gitmesh completion`: print a shell completion script."""

from __future__ import annotations

import click

from gitmesh.cli.main import cli


@click.command(epilog="Example: gitmesh completion bash > ~/.local/share/bash-completion/completions/gitmesh")
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print a completion script for bash, zsh or fish."""
    from click.shell_completion import get_completion_class

    kind = get_completion_class(shell)
    assert kind is not None
    click.echo(kind(cli, {}, "gitmesh", "_GITMESH_COMPLETE").source())
