"""Print the progress and the outcome of a sync."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

import click
from msgspec import Struct

from gitmesh.app.waiting.await_deployment import Outcome, WaitResult
from gitmesh.app.waiting.sync import sync_mesh, unreachable_sites
from gitmesh.assess.causes import preview_of
from gitmesh.assess.serving import serving_versions
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.screen import stdout_screen
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.report.status.mesh import as_json
from gitmesh.text.safe import safe

_VERDICTS = {
    "healthy": "main is deployed and healthy",
    "paused": "main is deployed, and the node is paused",
    "failed": "sync failed; see the problems above",
    "refused": "main was refused, so the nodes keep the previous deployment",
    "awaits-approval": "main is waiting for approval\n  try: gitmesh approve && gitmesh sync",
    "incomplete": "main is not applied everywhere yet\n  try: gitmesh status --watch",
    "timed-out": "the wait timed out, and the deployment continues\n  try: gitmesh sync",
}
_SERVICE_COMMANDS = {
    (Outcome.INCOMPLETE, Reason.ASSIGNMENT_PAUSED): "resume",
    (Outcome.TIMED_OUT, Reason.STARTING): "logs",
}
_EXIT_CODES = {Outcome.HEALTHY: 0, Outcome.PAUSED: 0, Outcome.REFUSED: 3}


class SyncOutput(Struct, frozen=True):
    """The outcome of a sync in each output format. `document` follows schemas/synced.json."""

    text: str
    document: dict[str, object]
    exit_code: int


def sync_with_progress(
    repo: Path | None, names: Sequence[str], minutes: int, paused: str = "", *, judges_change: bool = False
) -> SyncOutput:
    """Deploy main and wait, printing progress to standard error. Raises `CommandError`.

    `paused` is a node that main is meant to pause. For `judges_change`, see `Goal`.
    """
    try:
        outcome, last = sync_mesh(
            repo, names, minutes, command_progress().update, judges_change=judges_change
        )
    except KeyboardInterrupt:
        click.echo("\nthe deployment continues\nto resume waiting: gitmesh sync", err=True)
        raise

    if outcome is Outcome.INCOMPLETE and last.has_paused(paused):
        outcome = Outcome.PAUSED
    result = WaitResult(outcome, last, names)
    overview = result.overview
    sites = unreachable_sites(repo, overview.status) if outcome is Outcome.HEALTHY else {}
    previews = {id_ for each in overview.causes if (id_ := preview_of(each, overview.status))}
    if sites:
        verdict = _describe_unreachable(sites)
    elif previews and outcome is Outcome.HEALTHY:
        verdict = safe(f"main is deployed, but not every preview is healthy: {', '.join(sorted(previews))}")
    elif last.earlier and outcome is Outcome.HEALTHY:
        subjects = ", ".join(sorted({each.condition.subject for each in last.earlier}))
        verdict = safe(f"warning: the failure of {subjects} above predates this change")
        verdict += "\nthe change is deployed and running"
    else:
        verdict = describe_verdict(outcome, last.conditions, names)
    document = {
        "v": 1,
        "result": outcome,
        "unreachable": last.unreachable,
        "serving": serving_versions(overview.status),
        "status": as_json(overview),
        "unreachable_sites": sites,
    }
    text = f"{result.describe(repo, stdout_screen())}\n{verdict}"
    return SyncOutput(text, document, _EXIT_CODES.get(outcome, 1))


def describe_verdict(outcome: Outcome, conditions: Sequence[Condition], names: Sequence[str] = ()) -> str:
    """Return the last lines of a sync, with a command for the first service that has delayed it."""
    verdict = _VERDICTS[outcome]
    if names and outcome in (Outcome.AWAITS_APPROVAL, Outcome.INCOMPLETE, Outcome.TIMED_OUT):
        verdict += f" {safe(shlex.join(names))}"
    for each in conditions:
        if command := _SERVICE_COMMANDS.get((outcome, each.reason)):
            return f"{verdict}\n  or: gitmesh {command} {safe(shlex.quote(each.subject))}"
    return verdict


def _describe_unreachable(sites: Mapping[str, str]) -> str:
    module, _, node = min(sites).partition("@")
    lines = (
        *(f"warning: {error}" for error in sites.values()),
        "main is deployed, but not every site responds through your proxy",
        f"  try: gitmesh add {module} --node {node}  # checks again, and explains the proxy's setup",
    )
    return "\n".join(map(safe, lines))
