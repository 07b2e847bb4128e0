"""`gitmesh restart`: recreate an assignment's containers."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

import click

from gitmesh.app.remote.access import Target, locate_copies
from gitmesh.app.services.fresh_reports import refresh_reports
from gitmesh.app.services.inspect import restart_service
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.options import format_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import command_progress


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

    A service with replicas restarts one copy at a time, lead first, and a failure leaves the remaining copies
    running. NAME@NODE restarts one copy.

    Use --stop-first if a start-first container's successor cannot start beside it, for example because the
    old one holds all database connections. It restarts the version that is serving. The exception is a
    waiting or rejected rollback, which it applies if that configuration has been healthy on the node. If that
    fails, the service is down until the node has restored the previous version.
    """
    with report_errors_as(form):
        copies = locate_copies(name, on, root, repo, credentials, container=container)
        target, *replicas = copies.values()
        options = (container and f"--container={container}", "--stop-first" * stop_first)
        if replicas:
            _restart_all(copies, list(filter(None, options)), form)
            refresh_reports(name, repo, credentials)
            return
        refresh = partial(refresh_reports, target.name, repo, credentials)
        forward_if_remote(target, "restart", *options, f"--format={form}", on_success=refresh)
        id_, outcome = restart_service(
            root, target.name, container, command_progress().update, stop_first=stop_first
        )
    document = {"v": 1, "assignment": id_, "restarted": list(outcome.health)}
    text = f"restarted {id_}: {', '.join(outcome.health)}"
    if outcome.updated_to is not None:
        version = f" (now on version {', '.join(outcome.updated_to)})" if outcome.updated_to else ""
        text += f"\nthe update is applied and healthy{version}"
    click.echo(json.dumps(document) if form == "json" else text)
    if root == Path("/"):
        refresh()


def _restart_all(copies: Mapping[str, Target], options: Sequence[str], form: str) -> None:
    from gitmesh.app.services.copies import restart_copies
    from gitmesh.text.safe import safe

    restarted = restart_copies(copies, options, command_progress().update)
    lead = next(iter(restarted))
    document = {"v": 1, "assignment": lead, "restarted": restarted[lead], "copies": restarted}
    lines = (safe(f"restarted {id_}: {', '.join(names)}") for id_, names in restarted.items())
    click.echo(json.dumps(document) if form == "json" else "\n".join(lines))
