"""`gitmesh restart`: recreate an assignment's containers."""

from __future__ import annotations

import json
import time
from pathlib import Path

import click

from gitmesh.app.errors import CommandError
from gitmesh.app.log import announce_lock_wait
from gitmesh.app.nodes.ssh_forward import Target, local_assignment, node_errors, select_containers
from gitmesh.cli.forwarding import forward_if_remote
from gitmesh.cli.node_options import assignment_options
from gitmesh.cli.options import format_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.progress import progress_line


@click.command(epilog="Example: gitmesh restart gitea@athens")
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
    from gitmesh.host.node.installation import read_installation
    from gitmesh.host.pull.restart import restart as restart_here

    with report_errors_as(form):
        target = Target.of(name, on, root, repo, credentials)
        forward_if_remote(target, "restart", container and f"--container={container}", f"--format={form}")
        with node_errors("restart"), progress_line() as doing:
            declaration, id_ = local_assignment(root, target.name)
            names = select_containers(container, id_, list(declaration.assignments[id_].containers))
            doing(f"restarting {id_}")
            found = restart_here(
                read_installation(root), declaration, id_, names, int(time.time()), announce_lock_wait
            )
        wrong = [f"container {each}: {health.why}" for each, health in found.items() if not health.works]
        if wrong:
            raise CommandError(
                f"{id_} was restarted but is not healthy: {'; '.join(wrong)}", f"gitmesh logs {id_}"
            )
    document = {"v": 1, "assignment": id_, "restarted": list(found)}
    click.echo(json.dumps(document) if form == "json" else f"restarted {id_}: {', '.join(found)}")
