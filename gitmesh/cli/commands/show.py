"""`gitmesh show`: show the settings of an assignment's containers, with secrets masked."""

from __future__ import annotations

import json
import time
from pathlib import Path

import click

from gitmesh.app.errors import CommandError
from gitmesh.app.nodes.ssh_forward import Target, local_assignment, node_errors, select_containers
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.options import format_option
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(epilog="Example: gitmesh show gitea --on root@203.0.113.7")
@assignment_options
@format_option
def show(
    name: str,
    container: str | None,
    on: str | None,
    repo: Path | None,
    credentials: Path | None,
    root: Path,
    form: str,
) -> None:
    """Show the settings that a service runs with.

    Prints the image, environment variables, files, mounts and ports of NAME, a module or assignment. Secrets
    are masked.

    These are the settings that the node last applied, so after a rollback they differ from the deployment.
    From another machine, connects to the node with your SSH login.
    """
    from gitmesh.fsops import RootDir
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.pull.last_applied import last_applied
    from gitmesh.host.pull.local_node import LocalNode
    from gitmesh.host.runtimes.container_settings import as_text, settings_of
    from gitmesh.report.safe import safe

    with report_errors_as(form):
        target = Target.of(name, on, root, repo, credentials)
        forward_if_remote(target, "show", container and f"--container={container}", f"--format={form}")
        with node_errors("show"):
            _, id_ = local_assignment(root, target.name)
            with RootDir(root) as files:
                filled = last_applied(LocalNode.read(read_installation(root), files, int(time.time()))).get(
                    id_
                )
        if filled is None:
            raise CommandError(f"{id_} has not been applied on its node yet", f"gitmesh status {id_}")
        found = settings_of(filled, select_containers(container, id_, [*filled.containers, *filled.jobs]))
    if form == "json":
        click.echo(json.dumps({"v": 1, "assignment": id_, "containers": found}))
    else:
        click.echo("\n".join(map(safe, as_text(id_, found))))
