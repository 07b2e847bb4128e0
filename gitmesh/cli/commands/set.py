"""`gitmesh set`: a value that an operator gives, for one assignment or for many."""

from __future__ import annotations

from pathlib import Path

import click

from gitmesh.app.errors import UsageError, did_you_mean, not_found_error
from gitmesh.app.workspace.assignment_draft import (
    AssignmentDraft,
    check_key,
    draft_edit,
    known_module,
    open_assignment,
    parse_value,
)
from gitmesh.app.workspace.behind_main import open_to_edit
from gitmesh.app.workspace.file_headings import add_values_headings
from gitmesh.app.workspace.save_edits import Edit
from gitmesh.cli import completers
from gitmesh.cli.options import format_option, repo_option
from gitmesh.cli.output.edits import save_and_print
from gitmesh.cli.output.json_errors import report_errors_as
from gitmesh.repo.load.assignments import without_empty_sections
from gitmesh.repo.yaml.document import read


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
        if for_mesh or label is not None:
            _set_shared(repo, assignment, key, value, label, form)
            return
        checkout = open_to_edit(repo)
        draft, module = open_assignment(checkout, assignment)
        if value is None:
            if not draft.says("values", key):
                check_key(checkout.mesh, module, key)
            draft.drop(["values", key])
        else:
            draft.put(["values", key], parse_value(checkout.mesh, module, key, value))
        save_and_print(draft_edit(draft, assignment), form)


def _set_shared(
    repo: Path | None, module: str, key: str, value: str | None, label: str | None, form: str
) -> None:
    """Write a value once for the mesh, or for a label (B5, G17)."""
    checkout = open_to_edit(repo)
    mesh = checkout.mesh
    definition = known_module(mesh, module)
    labels = sorted({each for node in mesh.nodes.values() for each in node.labels})
    if label is not None and label not in labels:
        raise not_found_error(f"no node has the label `{label}`{did_you_mean(label, labels)}", mesh.broken)
    if "." in key:
        raise UsageError(f"`{key}` can only be set per assignment", f"gitmesh set {module}@NODE {key} VALUE")
    path = f"values/{module}.yaml"
    draft = AssignmentDraft(checkout, path, checkout.files.get(path, b""))
    keys = ["mesh", key] if label is None else ["labels", label, key]
    if value is None:
        check_key(mesh, definition, key)
        draft.drop(keys)
    else:
        typed = parse_value(mesh, definition, key, value)
        if not draft.blob:
            add_values_headings(draft, definition)
        draft.put(keys, typed)
    touched = [each.id for each in checkout.assignments_of(module)]
    # A file that says nothing more is gone: an empty one is no layer.
    blob = (
        draft.blob
        if value is not None or without_empty_sections("values", read(path, draft.blob)[0])
        else None
    )
    save_and_print(Edit(checkout, {path: blob}, touched), form)
