"""`gitmesh unassign`: delete an assignment's file."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.edits.assignment_edits import unassign_module
from gitmesh.app.names import with_node
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.commands.remove import confirm_and_remove
from gitmesh.cli.output.json_errors import report_errors_as


@click.command(hidden=True, epilog="Example: gitmesh unassign gitea athens")
@click.argument("module", metavar="NAME[@NODE]", shell_complete=completers.services)
@click.argument("node", required=False, shell_complete=completers.assigned_nodes)
@edit_options()
def unassign(module: str, node: str | None, repo: Path | None, form: str) -> None:
    """Remove a service, like `gitmesh remove`.

    Unlike `remove`, it does not exclude the node from a spread or add it to `allow.drop`.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        assignment = require_assignment(checkout, with_node(module, node))
        confirm_and_remove(unassign_module(checkout, assignment), assignment.id, form)
