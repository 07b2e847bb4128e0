"""Wait for a published release, and print its outcome."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import click
from msgspec import to_builtins

from gitmesh.app.release.request import ReleaseRequest, ReleaseResult
from gitmesh.app.workspace.checkout import remembered_meshes
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.verdict import ChangeState
from gitmesh.cli.add_output import print_added, print_lines
from gitmesh.cli.output import sync
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.published import awaiting_merge

_EXIT_WAITING = 75


def finish_release(request: ReleaseRequest, released: ReleaseResult, form: str, shown: set[str]) -> int:
    """Print the outcome, after the deployment if main has the release. Return the exit code."""
    outcome = _await_outcome(request, released)
    is_superseded = outcome.document.get("verdict") == ChangeState.SUPERSEDED
    if form == "json":
        document = {
            "v": 1,
            "result": outcome.document["result"],
            "services": released.services,
            "image": None if is_superseded else released.image,
            "commit": request.source.commit,
            "uncommitted": request.source.is_uncommitted,
            "changed": released.is_changed,
            "addresses": released.addresses,
            "warnings": released.warnings,
            "pull_request": released.pull_request,
            "added": released.added,
            "sync": outcome.document if "status" in outcome.document else None,
        }
        click.echo(json.dumps(to_builtins(document)))
        return outcome.exit_code

    is_finished = outcome.exit_code == 0 and not released.pull_request
    for warning in released.warnings:  # the build's output has pushed them off the screen
        print_lines(f"warning: {warning}", err=True)
    folder = request.service.folder
    if not (is_finished or Path.cwd().is_relative_to(folder) or remembered_meshes(Path()) == [folder]):
        print_lines(f"other commands run in the mesh's clone: cd {shlex.quote(str(folder))}", err=True)
    if released.image and (is_finished or released.pull_request):
        print_lines(f"{'image' if is_finished else 'proposed'}: {released.image.partition('@')[0]}")
    if released.added:
        print_added(released.added, form, shown)
        return outcome.exit_code
    for address in released.addresses if is_finished else ():
        if address not in outcome.text:
            print_lines(f"address: {address}")
    click.echo(outcome.text)
    return outcome.exit_code


def _await_outcome(request: ReleaseRequest, released: ReleaseResult) -> sync.SyncOutput:
    service, proposal = request.service, released.pull_request
    # With --pr, an opened pull request is the requested result. A branch without one would go unnoticed.
    is_proposed = released.image and proposal and not proposal.problem
    waiting_code = 0 if change_options().pr and is_proposed else _EXIT_WAITING
    if added := released.added:
        if added.result == "running":
            return sync.SyncOutput("", {"result": "healthy"}, 0)
        return sync.SyncOutput("", {"result": added.result}, waiting_code)
    if proposal:
        waiting = awaiting_merge(OperatorClone(service.folder), proposal)
        return sync.SyncOutput(waiting.text, waiting.document, waiting_code)
    if not released.is_changed:
        click.echo("main already has this image", err=True)
        if service.pull_request:
            return sync.SyncOutput("no pull request is needed", {"result": "unchanged"}, 0)
    return sync.sync_with_progress(
        service.folder,
        released.services,
        service.wait_minutes,
        judges_change=True,
        image=released.image or "",
    )
