"""`gitmesh resume`: end a stop or a pause."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.node_options import hidden_root_option, on_option
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(epilog="Example: gitmesh resume gitea --sync")
@click.argument(
    "names", metavar="NAME[@NODE]...", nargs=-1, required=True, shell_complete=completers.services
)
@on_option
@hidden_root_option
@edit_options()
def resume(names: tuple[str, ...], on: str | None, root: Path, repo: Path | None, form: str) -> None:
    """Start a stopped or paused service.

    Removes `stopped: true` from the assignment. If the service is not stopped in git, connects to its node
    with your SSH login, and immediately ends a `gitmesh node pause` or `systemctl stop` of the service.

    If NAME is a node, removes its pause from the mesh repository.
    """
    from gitmesh.app.remote.access import Target
    from gitmesh.app.services.stop import end_pause, plan_resume
    from gitmesh.app.workspace.behind_main import open_to_edit
    from gitmesh.cli.output.edits import save_and_print

    with report_errors_as(form):
        plan = plan_resume(open_to_edit(repo), names, one_node=on is not None or root != Path("/"))
        if plan.on_nodes:
            change_options().refuse_immediate(f"{plan.on_nodes[0]} is not stopped in git, so it is resumed")
        for id_ in plan.on_nodes:
            end_pause(Target.of(id_, on, root, repo, None), root)
            click.echo(f"{id_} is not stopped in git; any pause of the service has ended", err=True)
        if not plan.edit.checkout.differing(plan.edit.changes):  # saving prints notes only if it writes
            for note in plan.edit.notes:
                click.echo(note, err=True)
        save_and_print(plan.edit, form)
