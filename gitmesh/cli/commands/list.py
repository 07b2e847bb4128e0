"""`gitmesh list`: list the deployed services."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.cli import completers
from gitmesh.cli.options import credentials_option, format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as


def _complete_state(_context: click.Context, _parameter: click.Parameter, prefix: str) -> list[str]:
    from gitmesh.assess.states import SERVICE_STATES

    return [each for each in SERVICE_STATES if each.startswith(prefix)]


@click.command("list", epilog="Example: gitmesh list athens --state failed --state down")
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=completers.nodes_and_services)
@click.option(
    "--state",
    "states",
    metavar="STATE",
    multiple=True,
    shell_complete=_complete_state,
    help="List only services in this state, such as healthy, failed, rolled-back or down. Can be repeated.",
)
@repo_option
@credentials_option
@format_option
def list_services(
    names: Sequence[str], states: Sequence[str], repo: Path | None, credentials: Path | None, form: str
) -> None:
    """List services with their state, URL and version.

    Pass the NAME of a node, module, assignment or environment to list only its services. States and backups
    come from the nodes' signed reports. VERSION is the image tag. If an earlier version still runs, the
    deployed one is in brackets, as in `v4 (v5 rejected)`. An arrow points to a newer image that the weekly
    check found.

    A service with replicas has one row, with its lead's node first. It is `degraded` while only some copies
    serve, and `down` if none does.

    Exits with 0 even if a service has failed. Run `gitmesh status` for causes and fixes.
    """
    from gitmesh.app.remote.access import warn_if_demo_is_stopped
    from gitmesh.app.status.query import expand_environments, filter_status, read_status_with_versions
    from gitmesh.assess.services import services_of, with_merged_copies
    from gitmesh.assess.states import SERVICE_STATES
    from gitmesh.cli.output.screen import stdout_screen
    from gitmesh.report.status.services import service_table

    with report_errors_as(form):
        if unknown := [each for each in states if each not in SERVICE_STATES]:
            raise UsageError(f"unknown state `{unknown[0]}`; available: {', '.join(SERVICE_STATES)}")
        warn_if_demo_is_stopped(repo)
        overview = read_status_with_versions(repo, credentials)
        services = with_merged_copies(services_of(overview), overview.replicated)
        if names:
            named = filter_status(overview, expand_environments(overview.status, names), "gitmesh list")
            leads = {overview.status.lead_of(id_) for node in named.status.nodes for id_ in node.assignments}
            services = [each for each in services if each.id in leads]
    if states:
        services = [each for each in services if each.state in states or each.json_state in states]
    if form == "json":
        click.echo(json.dumps({"v": 1, "services": [each.as_json() for each in services]}))
    else:
        click.echo("\n".join(service_table(services, overview.status.now, stdout_screen())))
