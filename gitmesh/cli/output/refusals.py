"""Print refusals and warnings."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from typing import NoReturn

import click

from gitmesh.cli.output.terminal import supports_colour
from gitmesh.core.model.refusal import Refusal
from gitmesh.report.refusals import json as as_json
from gitmesh.report.refusals.terminal import DEFAULT_EFFECT, render, render_warnings


def refusals_text(
    refusals: Iterable[Refusal], files: Mapping[str, bytes], effect: str = DEFAULT_EFFECT
) -> str:
    """Render refusals, in colour if standard output supports it."""
    return render(refusals, files, colour=supports_colour(sys.stdout), effect=effect)


def exit_refused(
    refusals: Iterable[Refusal],
    files: Mapping[str, bytes],
    form: str,
    effect: str,
    *,
    commit: str | None = None,
    record: str | None = None,
) -> NoReturn:
    """Print refusals and exit with 3. Text output shows `effect`; JSON has `commit` and `record`."""
    if form == "json":
        click.echo(as_json.dump(as_json.refused_result(refusals, files, commit, record)))
    else:
        click.echo(refusals_text(refusals, files, effect), nl=False)
    sys.exit(3)


def print_warnings(
    warnings: tuple[Refusal, ...], files: Mapping[str, bytes], *, verbose: bool = False
) -> None:
    """Print warnings with their source lines on standard error."""
    click.echo(
        render_warnings(warnings, files, verbose=verbose, colour=supports_colour(sys.stderr)),
        nl=False,
        err=True,
    )
