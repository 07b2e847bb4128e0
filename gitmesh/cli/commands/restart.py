"""`gitmesh restart`: recreate an assignment's containers."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

import click

from gitmesh.app.remote.access import HERE, Target
from gitmesh.app.remote.ssh import require_release
from gitmesh.app.services.fresh_reports import refresh_reports
from gitmesh.app.services.inspect import restart_service
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.options import format_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import log_steps
from gitmesh.core.model.format_versions import V0_5


@click.command(epilog="Example: gitmesh restart gitea")
@assignment_options
@click.option(
    "--stop-first",
    is_flag=True,
    help="Stop the old containers before their successors start. This interrupts the service.",
)
@format_option
def restart(
    name: str,
    container: str | None,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    stop_first: bool,
    form: str,
) -> None:
    """Restart a service and wait until it is healthy.

    NAME is a module or assignment. From another machine, connects to the node with your SSH login. Exits with
    1 if the service does not become healthy.

    Use --stop-first if a start-first container's successor cannot start beside it, for example because the
    old one holds all database connections. It restarts the version that is serving. The exception is a
    waiting or rejected rollback, which it applies if that configuration has been healthy on the node. If that
    fails, the service is down until the node has restored the previous version.
    """
    with report_errors_as(form):
        target = Target.of(name, on, root, repo, credentials)
        if stop_first and target.route.host != HERE:
            require_release(target.route, V0_5, "--stop-first")
        options = (container and f"--container={container}", "--stop-first" * stop_first, f"--format={form}")
        refresh = partial(refresh_reports, target.name, repo, credentials)
        forward_if_remote(target, "restart", *options, on_success=refresh)
        id_, outcome = restart_service(root, target.name, container, log_steps(), stop_first=stop_first)
    document = {"v": 1, "assignment": id_, "restarted": list(outcome.health)}
    text = f"restarted {id_}: {', '.join(outcome.health)}"
    if outcome.updated_to is not None:
        version = f" (now on version {', '.join(outcome.updated_to)})" if outcome.updated_to else ""
        text += f"\nthe update is applied and healthy{version}"
    click.echo(json.dumps(document) if form == "json" else text)
    if root == Path("/"):
        refresh()
