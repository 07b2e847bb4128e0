"""`gitmesh show`: show the settings of an assignment's containers, with secrets masked."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

import click

from gitmesh.app.remote.access import Target, in_a_clone
from gitmesh.app.services.inspect import deployed_connection_limits, read_service_settings
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.options import format_option
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(epilog="Example: gitmesh show gitea --on root@203.0.113.7")
@assignment_options
@click.option("--limit", "given_limits", type=(str, int), multiple=True, hidden=True)
@format_option
def show(
    name: str,
    container: str | None,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    given_limits: Sequence[tuple[str, int]],
    form: str,
) -> None:
    """Show the settings that a service runs with.

    Prints the image, environment variables, files, mounts and ports of NAME, a module or assignment. Secrets
    are masked, and listed by the name that `gitmesh reveal` takes. In a clone, also lists its deployed
    connection limits.

    These are the settings that the node last applied, so after a rollback they differ from the deployment.
    From another machine, connects to the node with your SSH login.
    """
    from gitmesh.host.runtimes.container_settings import format_secrets, format_settings
    from gitmesh.text.safe import safe

    with report_errors_as(form):
        target, limits = Target.of(name, on, root, repo, credentials), dict(given_limits)
        if container is None and (repo or (on is None and root == Path("/") and in_a_clone())):
            limits = deployed_connection_limits(target.name, repo, credentials)
        # The node prints the limits too. A mesh that has any needs a release that knows the option.
        passed = (word for key, limit in limits.items() for word in ("--limit", key, str(limit)))
        options = container and f"--container={container}", f"--format={form}", *passed
        forward_if_remote(target, "show", *options)
        id_, found, secrets = read_service_settings(root, target.name, container)
    if form == "json":
        document = {"v": 1, "assignment": id_, "containers": found, "secrets": secrets}
        click.echo(json.dumps(document | ({"connections": limits} if limits else {})))
    else:
        lines = [*format_settings(id_, found), *format_secrets(id_, secrets)]
        lines += (f"{key.replace('.', ', ', 1)}.connections: {limit}" for key, limit in limits.items())
        click.echo("\n".join(map(safe, lines)))
