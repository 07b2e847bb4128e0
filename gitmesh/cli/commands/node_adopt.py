"""`gitmesh node adopt`: write assignments for a node's existing containers."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from gitmesh.app.adopt.plan import plan_adoption
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.report.refusals import json as as_json
from gitmesh.report.results.adopt_result import adopt_lines


@click.command(
    "adopt",
    epilog="Example: gitmesh node adopt athens --from running.json",
)
@click.argument("name", shell_complete=completers.nodes)
@click.option(
    "--from",
    "source",
    type=click.Path(path_type=Path, dir_okay=False, allow_dash=True),
    help="A file with the node's `podman inspect` or `docker inspect` output, or `-` for standard input. "
    "Default: inspect this machine.",
)
@click.option(
    "--match",
    "pairs",
    multiple=True,
    metavar="CONTAINER=MODULE",
    help="Match a container to a module. If the module does not exist, a draft is generated.",
)
@edit_options()
def adopt_node(name: str, source: Path | None, pairs: tuple[str, ...], repo: Path | None, form: str) -> None:
    """Write assignments for a node's existing containers.

    Matches the containers running on the node NAME to modules by image. Each assignment keeps the container's
    data paths, ports and database name.

    This command changes nothing on the node. After deployment, each new service pulls its image and waits
    until you stop the container whose data it takes over.
    """
    with report_errors_as(form):
        plan = plan_adoption(open_to_edit(repo).require_settings(), name, source, pairs)
        for line in adopt_lines(plan.report) if form == "text" else ():
            click.echo(line)
        if plan.edit is None:
            message = f"no running container on {name} could be adopted"
            if form != "json":
                raise CommandError(message)
            click.echo(as_json.dump({**as_json.failed_result(message), **plan.report}))
            sys.exit(1)
        save_and_print(plan.edit, form, plan.report)
        if plan.invalid_draft:
            if form == "json":
                sys.exit(1)
            raise CommandError(
                "the drafted module is invalid\n  fix the module and run this command again", "gitmesh check"
            )
