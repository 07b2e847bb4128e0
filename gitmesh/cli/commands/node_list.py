"""`gitmesh node list`: list the nodes with their state and capacity."""

from __future__ import annotations

import json
from pathlib import Path

import click

from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as


@click.command("list", epilog="Example: gitmesh node list")
@repo_option
@credentials_option
@format_option
def list_nodes(repo: Path | None, credentials: Path | None, form: str) -> None:
    """List nodes with their state, disk, memory and load.

    DISK is the fullest disk that holds images or service data, and LOAD is the 15-minute average. The figures
    come from each node's last report, which is normally up to an hour old.

    Exits with 0 even if a node has failed. Run `gitmesh status` for causes and fixes.
    """
    from gitmesh.app.status.query import read_status
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.report.status.nodes import node_table, nodes_as_json

    with report_errors_as(form):
        overview = read_status(repo, credentials)
    if form == "json":
        click.echo(json.dumps(nodes_as_json(overview)))
    else:
        click.echo("\n".join(node_table(overview, stdout_screen())))
