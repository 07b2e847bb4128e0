"""`gitmesh assign`: assign a module to a node."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from gitmesh.app.edits.assign import AssignOptions
from gitmesh.app.images.bundled import assign_with_copy
from gitmesh.app.workspace.arguments import assignment_target
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.assign_options import TerminalPrompter, assign_options
from gitmesh.cli.change_options import edit_options
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.output.prompts import is_interactive


@click.command(epilog="Example: gitmesh assign gitea@athens --use smtp --set web.name=git.example.org")
@click.argument("module", metavar="NAME[@NODE]", shell_complete=completers.modules)
@click.argument("node", required=False, shell_complete=completers.nodes)
@assign_options
@click.option(
    "--fresh",
    multiple=True,
    metavar="REQUIREMENT",
    help="Start this requirement's directory or database without its old data.",
)
@click.option(
    "--moved",
    multiple=True,
    metavar="REQUIREMENT",
    help="Confirm that this requirement's data is in its new location. This option copies nothing.",
)
@edit_options()
def assign(module: str, node: str | None, repo: Path | None, form: str, **options: Any) -> None:
    """Assign a module to a node, or edit the assignment.

    In a terminal, you are prompted for missing values, and for a provider if several can satisfy a
    requirement. Without a terminal, an ambiguous provider is refused (exit code 3) and the possible --pin
    options are listed. Only a provider that you choose is pinned.

    If the mesh lacks the module, the bundled one is copied in, as by `gitmesh add`.

    The public name defaults to NAME.DOMAIN. Change it later with `gitmesh set`.

    Without options, adds the comments that prevent merge conflicts to an existing assignment file.
    """
    with report_errors_as(form):
        wishes = AssignOptions(**options)
        prompter = TerminalPrompter() if is_interactive() and form == "text" else None
        checkout = open_to_edit(repo)
        module, node = assignment_target(checkout, module, node)
        edit, fresh_notes = assign_with_copy(checkout, module, node, wishes, prompter=prompter)
        save_and_print(edit, form)
        if fresh_notes and form == "text" and not edit.checkout.differing(edit.changes):
            click.echo("\n".join(fresh_notes))
