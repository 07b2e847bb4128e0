"""Refusals on standard output."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from typing import NoReturn

import click

from gitmesh.cli.output.terminal import colourful
from gitmesh.core.model.refusal import Refusal
from gitmesh.report import json as as_json
from gitmesh.report.terminal import DEPLOYS, render, render_warnings


def refusals_text(refusals: Iterable[Refusal], files: Mapping[str, bytes], effect: str = DEPLOYS) -> str:
    """As `report.terminal.render` has them, in colour where standard output takes it."""
    return render(refusals, files, colour=colourful(sys.stdout), effect=effect)


def end_refused(
    refusals: Iterable[Refusal],
    files: Mapping[str, bytes],
    form: str,
    effect: str,
    *,
    commit: str | None = None,
    record: str | None = None,
) -> NoReturn:
    """Print them, and end with exit code 3. A person reads the `effect`, a program `commit` and `record`."""
    if form == "json":
        click.echo(as_json.dump(as_json.refused(refusals, files, commit, record)))
    else:
        click.echo(refusals_text(refusals, files, effect), nl=False)
    sys.exit(3)


def print_warnings(warnings: tuple[Refusal, ...], files: Mapping[str, bytes]) -> None:
    """Print warnings with their source lines on standard error."""
    click.echo(render_warnings(warnings, files, colour=colourful(sys.stderr)), nl=False, err=True)
