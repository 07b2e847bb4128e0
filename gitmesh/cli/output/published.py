"""Print what becomes of a published change."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import click
from msgspec import to_builtins
from msgspec.structs import replace

from gitmesh.app.errors import CommandError
from gitmesh.app.images.edited_tags import pin_edited_tags
from gitmesh.app.log import if_interrupted, warn
from gitmesh.app.publish.commit_check import CommitRefusedError
from gitmesh.app.publish.edit_scope import (
    EditScope,
    affected_services,
    publish_all_changes,
    unassigned_modules,
)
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
_LISTED_MODULES = 3
_MAY_CONCERN_OTHERS = (Outcome.FAILED, Outcome.INCOMPLETE, Outcome.TIMED_OUT)


def publish_and_sync(repo: Path | None, form: str, names: Sequence[str], minutes: int) -> SyncOutput:
    """Publish all of the clone's changes, and wait for them unless they await a merge. Exit if refused."""
    if_interrupted("nothing was deployed")
    clone = OperatorClone(open_settings(repo).folder)
    try:
        paths, proposal = publish_all_changes(clone, pull_request=change_options().pr, pin=pin_edited_tags)
    except CommitRefusedError as error:
        exit_refused(error.checked.refusals, error.checked.checkout.files, form, "nothing is pushed")
    for path in paths:
        click.echo(safe(f"pushed {path}"), err=True)
    if change_options().pr:  # the pull request is the requested result
        unchanged = SyncOutput("no files changed, so nothing was pushed", {"v": 1, "result": "unchanged"}, 0)
        return replace(awaiting_merge(clone, proposal), exit_code=0) if proposal else unchanged
    if proposal:
        return awaiting_merge(clone, proposal)
    synced = _sync_pushed(repo, clone, paths, form=form, names=names, minutes=minutes)
    return synced if names else _naming_unassigned(synced, clone, paths)


def _naming_unassigned(synced: SyncOutput, clone: OperatorClone, paths: Sequence[str]) -> SyncOutput:
    """Name the pushed modules that run nowhere. If nothing else changes, the change is not deployed."""
    if not (modules := unassigned_modules(clone, paths)):
        return synced
    remark = safe(
        f"no service uses {join_with_and(modules, _LISTED_MODULES)}; try: gitmesh assign {modules[0]}@NODE"
    )
    if (
        change_options().form == "text"
        and synced.exit_code == 0
        and _pushed_scope(clone, paths).names is None
    ):
        *problems, _ = synced.text.split("\n")
        return replace(synced, text="\n".join([*problems, f"the change is on main, but {remark}"]))
    warn(f"note: {remark}")
    return synced


def _sync_pushed(
    repo: Path | None,
    clone: OperatorClone,
    paths: Sequence[str],
    *,
    form: str,
    names: Sequence[str],
    minutes: int,
) -> SyncOutput:
    if names or not paths:
        return sync.sync_with_progress(repo, names, minutes, pushed=bool(paths))
    if open_settings(repo).mesh.ask_to_deploy:
        return _sync_own_change(repo, _pushed_scope(clone, paths), minutes)

    whole = sync.sync_with_progress(repo, (), minutes, pushed=True)
    if whole.exit_code == 0 and whole.deployed_commit not in ("", clone.head()):
        return _unless_replaced(whole, repo, _pushed_scope(clone, paths))
    is_superseded = whole.document.get("verdict") is ChangeState.SUPERSEDED
    is_unclear = whole.document.get("result") in _MAY_CONCERN_OTHERS and not is_superseded
    if is_unclear and form == "text" and (scope := _pushed_scope(clone, paths)).names:
        with suppress(CommandError):  # the result is known, and must not be lost for this remark
            own = _sync_own_change(repo, scope, 0)
            *problems, ending = whole.text.split("\n")
            ending = f"{safe(_describe_own_change(own, scope.names))}; for the whole mesh, {ending}"
            return replace(whole, text="\n".join([*problems, ending]))
    return whole


def _unless_replaced(whole: SyncOutput, repo: Path | None, scope: EditScope) -> SyncOutput:
    """The mesh is also healthy if a later commit has stopped or removed the services of the change."""
    own = _sync_own_change(repo, scope, 0) if scope.names else whole
    return own if own.document["verdict"] is ChangeState.SUPERSEDED else whole


def _pushed_scope(clone: OperatorClone, paths: Sequence[str]) -> EditScope:
    return affected_services(clone, paths, main_before(clone.folder, clone.head()))


def _sync_own_change(repo: Path | None, scope: EditScope, minutes: int) -> SyncOutput:
    return sync.sync_with_progress(
        repo, scope.names or (), minutes, judges_change=True, only_serving=scope.only_serving
    )


def _describe_own_change(own: SyncOutput, services: Sequence[str]) -> str:
    if broken := [each.subject for each in own.gaps if each.kind is GapKind.SITE_ERROR]:
        return f"your change is deployed, but the site of {join_with_and(broken)} fails"
    return f"your change to {join_with_and(services)} is {'not done' if own.exit_code else 'deployed'}"


def awaiting_merge(clone: OperatorClone, proposal: PushedBranch) -> SyncOutput:
    """Return the outcome of a sync that ended with a pull request."""
    switch = "" if clone.branch() == "main" else f"{switch_to_main_command(clone.folder)} && "
    ending = f"the change is not deployed until it is merged; after that: {switch}{PULL} && gitmesh sync"
    lines = [*proposal.describe().splitlines(), ending]
    document = {"v": 1, "result": "awaits-merge", "pull_request": to_builtins(proposal)}
    return SyncOutput("\n".join(map(safe, lines)), document, _EXIT_AWAITS_MERGE)
