"""`gitmesh set`: set a configuration value for one or many assignments."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.assignment_edits import set_assignment_value, set_shared_value
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.cli.pr_option import pr_option


@click.command(
    "set",
    context_settings={"ignore_unknown_options": True},
    epilog="Example: gitmesh set gitea@athens web.name git.example.org",
)
@click.argument("assignment", metavar="ASSIGNMENT|MODULE", shell_complete=completers.assignments_and_modules)
@click.argument("key", shell_complete=completers.keys)
@click.argument("value", type=click.UNPROCESSED, required=False)
@click.option("--unset", is_flag=True, help="Remove the value from the assignment, label or mesh.")
@click.option("--mesh", "for_mesh", is_flag=True, help="Set the value for every assignment of MODULE.")
@click.option("--label", metavar="LABEL", help="Set the value for MODULE on nodes with this label.")
@pr_option
@repo_option
@format_option
def set_value(
    assignment: str,
    key: str,
    value: str | None,
    unset: bool,
    for_mesh: bool,
    label: str | None,
    repo: Path | None,
    form: str,
) -> None:
    """Set or remove a service's configuration value.

    Write ASSIGNMENT as module@node. KEY is a requirement, such as `workers`, or one of its parameters, such
    as `web.name`. Unless KEY expects a string, VALUE is parsed as YAML, so 4 is a number and true is a
    boolean.

    With --mesh or --label, pass a MODULE to write a shared value to values/MODULE.yaml. An assignment's own
    value overrides a label's value, which overrides the mesh's value.
    """
    with report_errors_as(form):
        if unset is (value is not None):
            raise UsageError(
                "pass either VALUE, as its own argument, or --unset", "gitmesh set ASSIGNMENT KEY VALUE"
            )
        if for_mesh and label is not None:
            raise UsageError("--mesh and --label cannot be combined")
        checkout = open_to_edit(repo)
        if for_mesh or label is not None:
            edit = set_shared_value(checkout, assignment, key, value, label)
        else:
            edit = set_assignment_value(checkout, assignment, key, value)
        save_and_print(edit, form)
