"""`gitmesh history`: list the deployments of one or all services."""

from __future__ import annotations

import json
from pathlib import Path

import click

from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.text.safe import safe


@click.command(epilog="Example: gitmesh history gitea")
@click.argument("service", required=False, metavar="[NAME[@NODE]]", shell_complete=completers.services)
@click.option(
    "--limit",
    "-n",
    type=click.IntRange(1, 1_000_000),
    default=20,
    show_default=True,
    metavar="N",
    help="List at most this many entries.",
)
@repo_option
@format_option
def history(service: str | None, limit: int, repo: Path | None, form: str) -> None:
    """List deployments with their version and outcome.

    Shows each deployment that changed the service NAME, or any service, newest first. NAME may also be a
    service that was removed. To return to an entry, run `gitmesh rollback NAME --to COMMIT`.

    The data comes from git, so no node is contacted. An outcome is `unknown` if no report has it.
    """
    from gitmesh.app.services.history import read_history
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.report.status.history import history_table

    with report_errors_as(form):
        page = read_history(repo, service, limit)
    if form == "json":
        entries = [each.as_json() for each in page.entries]
        click.echo(json.dumps({"v": 1, "history": entries, "more": page.has_more}))
    elif not page.entries:
        click.echo(safe(f"{service} has not been deployed" if service else "no service has been deployed"))
    else:
        click.echo("\n".join(history_table(page.entries, stdout_screen())))
        if page.has_more:
            click.echo(f"older entries exist; to list them, pass --limit {limit * 5}", err=True)
