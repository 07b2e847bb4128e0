"""Ask before `restore` or `recover` uses a fallback point."""

from __future__ import annotations

import click

from gitmesh.app.errors import UsageError
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.core.model.backup import Point
from gitmesh.text.safe import safe
from gitmesh.text.wording import in_utc


def ask_for_fallback(id_: str, point: Point, consistent: Point | None, *, options: str, yes: bool) -> bool:
    """Return the operator's answer. `--yes` and piped input are none, and raise an error with `options`."""
    alternative = "it has no earlier consistent point"
    if consistent:
        alternative = f"its last consistent point is {safe(consistent.id)} from {in_utc(consistent.time)}"
    risk = (
        f"the restore point of {id_} from {in_utc(point.time)} is a fallback point\n"
        f"it was copied while the application ran, so its data may be inconsistent\n{alternative}"
    )
    if yes or not is_interactive():
        raise UsageError(f"{risk}\n{safe(options)}")
    click.echo(risk, err=True)
    return click.confirm("Use the fallback point?", err=True)
