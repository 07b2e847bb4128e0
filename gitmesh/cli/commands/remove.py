"""`gitmesh remove`: remove a service, keeping its directories and databases."""

from __future__ import annotations

from pathlib import Path

import click
from msgspec.structs import replace

from gitmesh.app.edits.assignment_edits import remove_service
from gitmesh.app.edits.save_edits import MeshEdit
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(epilog="Example: gitmesh remove gitea")
@click.argument("module", metavar="NAME[@NODE]", shell_complete=completers.services)
@edit_options()
def remove(module: str, repo: Path | None, form: str) -> None:
    """Remove a service from the mesh.

    Its directories and databases are kept until you delete them with `gitmesh purge`. Its volumes are deleted
    when the change is deployed. The command names them, and asks for confirmation in a terminal.

    If other services still need this service, lists them and exits with 3. Services that use it only through
    `auto-use` are disconnected if it is their last provider.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        assignment = require_assignment(checkout, module)
        _confirm_and_remove(remove_service(checkout, assignment), assignment.id, form)


def _confirm_and_remove(edit: MeshEdit, id_: str, form: str) -> None:
    options = change_options()
    if options.needs_confirmation() and options.can_ask:
        click.confirm("\n".join((*edit.notes, f"Remove {id_}?")), abort=True)
        edit = replace(edit, notes=())
    elif options.plans_later and form == "text" and not edit.checkout.resolve()[1]:
        edit = replace(edit, notes=())  # the plan states them
    save_and_print(edit, form)
