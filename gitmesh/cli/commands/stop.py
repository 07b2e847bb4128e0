"""`gitmesh stop` and `gitmesh resume`: switch services off and on, keeping their data."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.cli import completers
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.pr_option import pr_option

_names_argument = click.argument(
    "names", metavar="NAME[@NODE]...", nargs=-1, required=True, shell_complete=completers.services
)


@click.command(epilog="Example: gitmesh stop gitea --sync")
@_names_argument
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@pr_option
@repo_option
@format_option
def stop(names: tuple[str, ...], yes: bool, repo: Path | None, form: str) -> None:
    """Stop a service, keeping its data.

    Sets `stopped: true` in the assignment. The service runs no containers or jobs, even after a reboot, until
    you run `gitmesh resume`. It keeps its directories, volumes, databases, secrets, ports and backups.

    If other services cannot run without it, lists them and exits with 3; name them too to stop them together.
    If they only lose a feature, such as their route, lists them and asks for confirmation in a terminal.
    """
    from gitmesh.app.stop import plan_stop
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.cli.output.edits import save_and_print
    from gitmesh.cli.output.prompts import is_interactive

    with report_errors_as(form):
        plan = plan_stop(open_to_edit(repo), names)
        if plan.dependants:
            click.echo(f"warning: still used by {', '.join(plan.dependants)}", err=True)
            if is_interactive() and form == "text" and not yes:
                click.confirm(f"Stop {', '.join(plan.edit.about)}?", abort=True)
        save_and_print(plan.edit, form)


@click.command(epilog="Example: gitmesh resume gitea --sync")
@_names_argument
@on_option
@hidden_root_option
@pr_option
@repo_option
@format_option
def resume(names: tuple[str, ...], on: str | None, root: Path, repo: Path | None, form: str) -> None:
    """Start a stopped or paused service.

    Removes `stopped: true` from the assignment. If the service is not stopped in git, connects to its node
    with your SSH login, and immediately ends a `gitmesh node pause` or `systemctl stop` of the service.

    If NAME is a node, removes its pause from the mesh repository.
    """
    from gitmesh.app.nodes.access import Target
    from gitmesh.app.stop import end_pause, plan_resume
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.cli.output.edits import save_and_print

    with report_errors_as(form):
        plan = plan_resume(open_to_edit(repo), names)
        for id_ in plan.on_nodes:
            end_pause(Target.of(id_, on, root, repo, None), root)
            click.echo(f"{id_} is not stopped in git; any pause of the service has ended", err=True)
        if not plan.edit.changes:  # notes are otherwise printed with the written files
            for note in plan.edit.notes:
                click.echo(note, err=True)
        save_and_print(plan.edit, form)
