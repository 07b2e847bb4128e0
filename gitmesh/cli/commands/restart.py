"""`gitmesh restart`: recreate an assignment's containers."""

from __future__ import annotations

import json
from pathlib import Path

import click

from gitmesh.app.remote.access import Target
from gitmesh.app.services.inspect import restart_service
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.options import format_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import progress_line


@click.command(epilog="Example: gitmesh restart gitea")
@assignment_options
@format_option
def restart(
    name: str,
    container: str | None,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    form: str,
) -> None:
    """Restart a service and wait until it is healthy.

    NAME is a module or assignment. From another machine, connects to the node with your SSH login. Exits with
    1 if the service does not become healthy.
    """
    with report_errors_as(form):
        target = Target.of(name, on, root, repo, credentials)
        forward_if_remote(target, "restart", container and f"--container={container}", f"--format={form}")
        with progress_line() as show_progress:
            id_, restarted = restart_service(
                root, target.name, container, lambda id_: show_progress(f"restarting {id_}")
            )
    document = {"v": 1, "assignment": id_, "restarted": restarted}
    click.echo(json.dumps(document) if form == "json" else f"restarted {id_}: {', '.join(restarted)}")
