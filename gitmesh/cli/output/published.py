"""Print what becomes of a published change."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import click
from msgspec import to_builtins
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.publish.commit_check import CommitRefusedError
from gitmesh.app.publish.edit_scope import affected_services, publish_all_changes
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.waiting.pushed_change import main_before
from gitmesh.app.workspace.checkout import open_settings
from gitmesh.app.workspace.git_advice import PULL, switch_to_main_command
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.verdict import ChangeState, Outcome
from gitmesh.cli.output import sync
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.refusals import exit_refused
from gitmesh.cli.output.sync import SyncOutput
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and

_EXIT_AWAITS_MERGE = 75
_MAY_CONCERN_OTHERS = (Outcome.FAILED, Outcome.INCOMPLETE, Outcome.TIMED_OUT)


def publish_and_sync(repo: Path | None, form: str, names: Sequence[str], minutes: int) -> SyncOutput:
    """Publish all of the clone's changes, and wait for them unless they await a merge. Exit if refused."""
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
    if proposal:
        return awaiting_merge(clone, proposal)
    if names or not paths:
        return sync.sync_with_progress(repo, names, minutes, pushed=True)
    if open_settings(repo).mesh.ask_to_deploy:
        return sync.sync_with_progress(repo, _pushed_services(clone, paths), minutes, judges_change=True)

    whole = sync.sync_with_progress(repo, (), minutes, pushed=True)
    is_superseded = whole.document.get("verdict") is ChangeState.SUPERSEDED
    is_unclear = whole.document.get("result") in _MAY_CONCERN_OTHERS and not is_superseded
    if is_unclear and form == "text" and (services := _pushed_services(clone, paths)):
        with suppress(CommandError):  # the result is known, and must not be lost for this remark
            own = sync.sync_with_progress(repo, services, 0, judges_change=True)
            return replace(whole, text=f"{whole.text}\n{safe(_describe_own_change(own, services))}")
    return whole


def _pushed_services(clone: OperatorClone, paths: Sequence[str]) -> list[str]:
    return affected_services(clone, paths, main_before(clone.folder, clone.head()))


def _describe_own_change(own: SyncOutput, services: Sequence[str]) -> str:
    if broken := [each.subject for each in own.gaps if each.kind is GapKind.SITE_ERROR]:
        return f"your change is deployed, but the site of {join_with_and(broken)} fails"
    return f"your change to {join_with_and(services)} is {'not done' if own.exit_code else 'deployed'}"


def awaiting_merge(clone: OperatorClone, proposal: PushedBranch) -> SyncOutput:
    """Return the outcome of a sync that ended with a pull request."""
    switch = "" if clone.branch() == "main" else f"{switch_to_main_command(clone.folder)} && "
    lines = [*proposal.describe().splitlines(), f"next: {switch}{PULL} && gitmesh sync  # once merged"]
    document = {"v": 1, "result": "awaits-merge", "pull_request": to_builtins(proposal)}
    return SyncOutput("\n".join(map(safe, lines)), document, _EXIT_AWAITS_MERGE)
