"""`gitmesh unassign`: remove an assignment and keep its data."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.workspace.assignment_edits import unassign_module
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, reject_assignment_id, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import is_interactive
from gitmesh.cli.pr_option import pr_option


@click.command(epilog="Example: gitmesh unassign gitea athens")
@click.argument("module", callback=reject_assignment_id, shell_complete=completers.assigned_modules)
@click.argument("node", shell_complete=completers.assigned_nodes)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@pr_option
@repo_option
@format_option
def unassign(module: str, node: str, yes: bool, repo: Path | None, form: str) -> None:
    """Remove a service from a node, keeping its data.

    The data of MODULE stays on NODE until you delete it with `gitmesh purge`. In a terminal, asks for
    confirmation first. If other services still need this service, lists them and exits with 3. Services that
    use it only through `auto-use` are disconnected if it is their last provider.
    """
    with report_errors_as(form):
        checkout = open_to_edit(repo)
        edit = unassign_module(checkout, module, node)
        if is_interactive() and form == "text" and not yes:
            click.confirm(f"Remove assignments/{node}/{module}.yaml?", abort=True)
        save_and_print(edit, form)
