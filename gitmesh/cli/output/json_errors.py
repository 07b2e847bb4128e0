"""Report errors as JSON for `--format json`."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise

import click

from gitmesh.app.errors import CommandError, UsageError
from gitmesh.cli.output.terminal import command_errors


@contextmanager
def report_errors_as(form: str) -> Iterator[None]:
    """Print the block's expected errors on standard output and exit, if `form` is json."""
    try:
        with command_errors():
            yield
    except CommandError as error:
        if form != "json":
            raise
        _print_json_error(error.message, error.command)
        sys.exit(error.exit_code)


def report_usage_error(error: click.UsageError | UsageError, arguments: Sequence[str]) -> None:
    """Print an argument parsing error as JSON if `arguments` include `--format json`."""
    if "--format=json" not in arguments and ("--format", "json") not in pairwise(arguments):
        return
    if isinstance(error, UsageError):
        _print_json_error(error.message, error.command)
    elif error.ctx:
        _print_json_error(error.format_message(), f"{error.ctx.command_path} --help")


def _print_json_error(message: str, command: str | None) -> None:
    from gitmesh.report.refusals import json as as_json

    click.echo(as_json.dump(as_json.failed_result(message, command)))
