"""`gitmesh stop`: stop services, keeping their data."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(epilog="Example: gitmesh stop gitea --sync")
@click.argument(
    "names", metavar="NAME[@NODE]...", nargs=-1, required=True, shell_complete=completers.services
)
@edit_options()
def stop(names: tuple[str, ...], repo: Path | None, form: str) -> None:
    """Stop a service, keeping its data.

    Sets `stopped: true` in the assignment. The service runs no containers or jobs, even after a reboot, until
    you run `gitmesh resume`. It keeps its directories, volumes, databases, secrets, ports and backups.

    If other services cannot run without it, lists them and exits with 3; name them too to stop them together.
    If they only lose a feature, such as their route, lists them and asks for confirmation in a terminal.
    """
    from gitmesh.app.services.stop import plan_stop
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.cli.output.edits import save_and_print

    with report_errors_as(form):
        plan = plan_stop(open_to_edit(repo), names)
        if plan.dependants:
            click.echo(f"warning: still used by {', '.join(plan.dependants)}", err=True)
            if change_options().needs_confirmation() and change_options().can_ask:
                click.confirm(f"Stop {', '.join(plan.edit.about)}?", abort=True)
        save_and_print(plan.edit, form)
