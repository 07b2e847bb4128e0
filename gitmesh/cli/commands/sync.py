"""`gitmesh sync`: deploy main now instead of waiting for the timers."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from time import monotonic

import click

from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option, wait_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.report.safe import safe

_VERDICTS = {
    "healthy": "main is deployed and healthy",
    "failed": "sync failed; see the problems above",
    "refused": "main was refused, so the nodes keep the previous deployment",
    "awaits-approval": "main is waiting for approval\n  try: gitmesh approve && gitmesh sync",
    "incomplete": "main is not applied everywhere yet\n  try: gitmesh status --watch",
    "timed-out": "the wait timed out, and the deployment continues\n  try: gitmesh sync",
}


@click.command(epilog="Example: gitmesh sync gitea")
@click.argument("names", nargs=-1, metavar="[NAME]...", shell_complete=completers.nodes_and_services)
@wait_option("the outcome", minimum=1)
@repo_option
@format_option
def sync(names: Sequence[str], wait: int, repo: Path | None, form: str) -> None:
    """Deploy main now and wait until it is healthy.

    Run it after `git push`. It starts the controller and the pulls of the affected nodes over SSH, as root or
    with passwordless sudo. Nodes verify the deployment as usual. If SSH cannot reach a node, sync reports it
    and continues with the others. Ctrl-C stops only the wait.

    Pass the NAME of a node, module or assignment to ignore problems elsewhere. Other nodes still apply main
    on their timers.

    Exits with 0 if everything is healthy, 3 if main is refused, 75 if the deployment has expired or fails
    verification, and otherwise 1.
    """
    from gitmesh.app.nodes.access import ssh_prefix_lookup
    from gitmesh.app.sync import Outcome, sync_mesh, unreachable_sites
    from gitmesh.report.overview import Overview, as_json, render

    began = monotonic()

    @cache
    def print_once(line: str) -> None:
        click.echo(f"{monotonic() - began:4.0f}s  {safe(line)}", err=True)

    try:
        with report_errors_as(form):
            outcome, last = sync_mesh(repo, names, wait, print_once)
    except KeyboardInterrupt:
        click.echo("\nthe deployment continues\nto resume waiting: gitmesh sync", err=True)
        raise
    overview = Overview.of(last.status)
    if names:
        overview = Overview(overview.about(names).status, last.causes, narrowed=True)
    with report_errors_as(form):
        sites = unreachable_sites(repo, overview.status) if outcome is Outcome.HEALTHY else {}
    if form == "json":
        document = {"v": 1, "result": outcome, "unreachable": last.unreachable, "status": as_json(overview)}
        click.echo(json.dumps({**document, "unreachable_sites": sites}))
    else:
        click.echo(render(overview, ssh_prefix_lookup(repo)))
        for node, error in sorted(last.unreachable.items()):
            click.echo(safe(f"unreachable: {node}: {error}"))
        click.echo(_describe_unreachable(sites) if sites else _VERDICTS[outcome])
    sys.exit({Outcome.HEALTHY: 0, Outcome.REFUSED: 3}.get(outcome, 1))


def _describe_unreachable(sites: Mapping[str, str]) -> str:
    module, _, node = min(sites).partition("@")
    lines = (
        *(f"warning: {error}" for error in sites.values()),
        "main is deployed, but not every site responds through your proxy",
        f"  try: gitmesh add {module} --node {node}  # checks again, and explains the proxy's setup",
    )
    return "\n".join(map(safe, lines))
