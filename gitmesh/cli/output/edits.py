"""Print the result of a command that edits the mesh repository."""

from __future__ import annotations

from collections.abc import Mapping

import click

from gitmesh.app.edits.save_edits import MeshEdit, adds_plaintext_password, next_step, save_edit
from gitmesh.app.images.architectures import require_images
from gitmesh.app.workspace.local_git import is_unpublished
from gitmesh.cli.output.commit_hints import is_proposing, is_syncing, print_commit_hint
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.refusals import refusals_text
from gitmesh.core.model.mesh import Json
from gitmesh.report.refusals import json as as_json
from gitmesh.report.results.edit_result import edit_result_json


def save_and_print(edit: MeshEdit, form: str, extra_json: Mapping[str, Json] | None = None) -> None:
    """Save an edit, then print the written files, notes, remaining refusals and next step."""
    require_images(edit.checkout, edit.checkout.with_files(edit.changes))
    saved = save_edit(edit)
    if form == "json":
        result = edit_result_json(saved.actions, saved.refusals, saved.after.files, saved.notes)
        click.echo(as_json.dump({**result, **(extra_json or {})}))
        return
    for path, action in saved.actions:
        if action != "unchanged":
            click.echo(f"{'removed' if action == 'removed' else 'wrote'} {path}")
        elif not saved.written:
            click.echo(f"{path} is already up to date; nothing was written")
    # An earlier run may have left the same edit unpublished.
    if not (saved.written or (saved.actions and is_unpublished(saved.after.folder, *dict(saved.actions)))):
        return
    for note in edit.notes if change_options().reviews else saved.notes:  # the plan has the warnings
        click.echo(f"  {note}")
    if saved.refusals and not (is_syncing() or change_options().reviews):  # both report the refusals later
        click.echo("\nstill to fix:\n")
        click.echo(refusals_text(saved.refusals, saved.after.files))
    if adds_plaintext_password(edit.checkout, saved.after):  # publishing would be refused
        print_commit_hint("the edit is not deployed; first replace its plaintext password, as shown above")
    else:
        print_commit_hint(next_step(saved.after, saved.actions, is_new=bool(saved.written)))


def print_staged(form: str, *, with_undo: bool = True) -> None:
    """Report that `stage_with_rotations` staged the changed files."""
    if form == "text" and not (is_proposing() or change_options().reviews):
        click.echo("staged the changed files, which must be committed together: git diff --staged")
        if with_undo:
            click.echo("to undo all uncommitted changes: git stash")
