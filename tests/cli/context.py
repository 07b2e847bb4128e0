"""Click contexts for tests that parse a command without running `gitmesh`."""

import click

from gitmesh.cli.main import cli


def context_of(command: click.Command) -> click.Context:
    """Use the settings of a real run, because Click caches a command's help option for later tests."""
    return click.Context(command, **{**cli.context_settings, **command.context_settings})
