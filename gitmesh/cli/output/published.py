"""Print what becomes of a published change."""

from __future__ import annotations

from pathlib import Path

import click
from msgspec import to_builtins
from msgspec.structs import replace

from gitmesh.app.publish.commit_check import CommitRefusedError
from gitmesh.app.publish.edit_scope import publish_all_changes
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.workspace.checkout import open_settings
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.refusals import exit_refused
from gitmesh.cli.output.sync import SyncOutput
from gitmesh.text.safe import safe

_EXIT_AWAITS_MERGE = 75


def publish_and_print(repo: Path | None, form: str) -> SyncOutput | None:
    """Publish all of the clone's changes. Return the outcome if they await a merge, and exit if refused."""
    clone = OperatorClone(open_settings(repo).folder)
    try:
        paths, proposal = publish_all_changes(clone, pull_request=change_options().pr)
    except CommitRefusedError as error:
        exit_refused(error.checked.refusals, error.checked.checkout.files, form, "nothing was pushed")
    for path in paths:
        click.echo(safe(f"pushed {path}"), err=True)
    if change_options().pr:  # the pull request is the requested result
        unchanged = SyncOutput("no files changed, so nothing was pushed", {"v": 1, "result": "unchanged"}, 0)
        return replace(awaiting_merge(clone, proposal), exit_code=0) if proposal else unchanged
    return awaiting_merge(clone, proposal) if proposal else None


def awaiting_merge(clone: OperatorClone, proposal: PushedBranch) -> SyncOutput:
    """Return the outcome of a sync that ended with a pull request."""
    switch = "" if clone.branch() == "main" else "git switch main && "
    lines = [*proposal.describe().splitlines(), f"next: {switch}git pull && gitmesh sync  # once merged"]
    document = {"v": 1, "result": "awaits-merge", "pull_request": to_builtins(proposal)}
    return SyncOutput("\n".join(map(safe, lines)), document, _EXIT_AWAITS_MERGE)
