"""Print the progress and the outcome of a sync."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence
from pathlib import Path

import click
from msgspec import Struct, to_builtins

from gitmesh.app.waiting.await_deployment import describe_wait, final_overview
from gitmesh.app.waiting.pushed_change import REVIEW_LATER_COMMITS
from gitmesh.app.waiting.sync import SyncRequest, sync_mesh
from gitmesh.assess.causes import preview_of
from gitmesh.assess.expectation import SiteAnswer
from gitmesh.assess.gaps import Gap, GapKind
from gitmesh.assess.serving import serving_versions
from gitmesh.assess.status import STOPPED
from gitmesh.assess.verdict import ChangeState, ChangeVerdict, Outcome
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.screen import stdout_screen
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.format_versions import V0_7, can_read
from gitmesh.report.status.endings import edge_lines, revocation_lines
from gitmesh.report.status.mesh import as_json
from gitmesh.text.safe import safe

_VERDICTS = {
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
_SUPERSEDED = f"this change was pushed, but a later commit has replaced it\n  try: {REVIEW_LATER_COMMITS}"
_EXIT_CODES = {Outcome.HEALTHY: 0, Outcome.PAUSED: 0, Outcome.REFUSED: 3}


class SyncOutput(Struct, frozen=True):
    """The outcome of a sync in each output format. `document` follows schemas/synced.json."""

    text: str
    document: dict[str, object]
    exit_code: int
    gaps: Sequence[Gap] = ()
    deployed_commit: str = ""


def sync_with_progress(
    repo: Path | None,
    names: Sequence[str] | None,
    minutes: int,
    paused: str = "",
    *,
    judges_change: bool = False,
    pushed: bool = False,
    image: str = "",
    only_serving: Collection[str] = (),
) -> SyncOutput:
    """Deploy main and wait, printing progress to standard error. Raises `CommandError`.

    `pushed` expects the commit that the publisher has just left the clone on. So does `judges_change`, which
    also tolerates earlier failures. For the others, see `SyncRequest`.
    """
    request = SyncRequest(
        names=names,
        is_pushed=pushed or judges_change,
        image=image,
        paused=paused,
        tolerates_earlier=judges_change,
        only_serving=only_serving,
        awaits_reporting_nodes=change_options().reviews or change_options().is_patient,
    )
    try:
        verdict = sync_mesh(repo, request, minutes, command_progress().update)
    except KeyboardInterrupt:
        again = safe(shlex.join(["gitmesh", "sync", *(names or ())]))
        click.echo(f"\nthe deployment continues\nto resume waiting: {again}", err=True)
        raise
    overview = final_overview(verdict, repo)
    document = {
        "v": 1,
        "result": verdict.outcome,
        "verdict": verdict.state,
        "unmet": to_builtins(verdict.gaps),
        "unreachable": verdict.evidence.unreachable,
        "serving": serving_versions(overview.status),
        "status": as_json(overview),
        "unreachable_sites": _unforwarded_sites(verdict),
        "unverified_sites": verdict.unverified,
    }
    text = f"{describe_wait(verdict, repo, stdout_screen(), overview)}\n{_conclusion(verdict)}"
    return SyncOutput(
        text, document, _EXIT_CODES.get(verdict.outcome, 1), verdict.gaps, verdict.status.commit
    )


def _conclusion(verdict: ChangeVerdict) -> str:
    if verdict.state is ChangeState.SUPERSEDED:
        return _SUPERSEDED
    remaining = [*revocation_lines(verdict), *edge_lines(verdict)] if verdict.is_deployed else []
    if verdict.outcome is Outcome.HEALTHY:
        headline = [_deployed(verdict)] if remaining else _describe_success(verdict)
        return "\n".join(map(safe, [*headline, *remaining]))
    if remaining and _has_only_absences(verdict):
        return "\n".join(map(safe, [f"{_deployed(verdict)}, but not everything runs", *remaining]))
    if verdict.outcome is Outcome.FAILED and verdict.evidence.is_descendant:
        remaining += [
            "later commits are deployed too, and may be the cause",
            f"  try: {REVIEW_LATER_COMMITS}",
        ]
    return "\n".join([_describe_failure(verdict), *map(safe, remaining)])


def _deployed(verdict: ChangeVerdict) -> str:
    return f"{'the change' if verdict.expected.commit else 'main'} is deployed"


def _has_only_absences(verdict: ChangeVerdict) -> bool:
    """Return whether edges and revoked nodes are all that the change lacks."""
    if verdict.outcome is Outcome.TIMED_OUT or verdict.gaps_of(GapKind.SITE_ERROR):
        return False
    edges = {id_ for each in verdict.expected.sites.values() for id_ in verdict.status.copies_of(each.edge)}
    conditions = verdict.selection.conditions
    return all(each.subject in edges or each.reason is Reason.NODE_REVOKED for each in conditions)


def _describe_failure(verdict: ChangeVerdict) -> str:
    if verdict.outcome is Outcome.FAILED and (broken := verdict.gaps_of(GapKind.SITE_ERROR)):
        id_ = safe(shlex.quote(broken[0].subject))
        return f"main is deployed, but the site of {id_} fails\n  try: gitmesh logs {id_}"
    conditions = verdict.selection.conditions
    deployed_at = verdict.evidence.began if verdict.expected.commit else verdict.status.approved
    text = describe_verdict(verdict.outcome, conditions, list(verdict.expected.names))
    is_older = all(0 < each.since < deployed_at and each.severity.needs_attention for each in conditions)
    if verdict.outcome is Outcome.FAILED and verdict.is_deployed and conditions and is_older:
        subjects = safe(", ".join(sorted({each.subject for each in conditions})))
        text += f"\nmain is deployed, and the problems of {subjects} began earlier"
    return text


def _describe_success(verdict: ChangeVerdict) -> list[str]:
    deployed = _deployed(verdict)
    if not verdict.expected.healthy:
        return ["the change is on main, and alters no service"]
    if sites := _unforwarded_sites(verdict):
        module, _, node = min(sites).partition("@")
        return [
            f"{deployed}, but not every site responds through your proxy",
            f"  try: gitmesh add {module} --node {node}  # checks again, and explains the proxy's setup",
        ]
    if previews := {id_ for each in verdict.overview.causes if (id_ := preview_of(each, verdict.status))}:
        return [f"{deployed}, but not every preview is healthy: {', '.join(sorted(previews))}"]
    if earlier := ", ".join(sorted({each.condition.subject for each in verdict.selection.earlier})):
        return [f"warning: the failure of {earlier} above predates this change", f"{deployed} and running"]
    if verdict.expected.replaces_secret and not can_read(verdict.status.formats, V0_7):
        return [f"{deployed}, but its secret is unverified: the vault confirms it only from format {V0_7}"]
    if verdict.unverified:
        return [f"{deployed}, and its nodes report it healthy, but not every site is verified"]
    states = {id_: state for node in verdict.selection.nodes for id_, state in node.assignments.items()}
    if verdict.expected.names and (stopped := [id_ for id_, state in states.items() if state == STOPPED]):
        return [f"{deployed}; stopped until `gitmesh resume`: {', '.join(stopped)}"]
    return [f"{deployed} and healthy"]


def _unforwarded_sites(verdict: ChangeVerdict) -> dict[str, str]:
    """Return the errors of the sites behind the operator's proxy, which may be closed to this machine."""
    probes = verdict.evidence.probes.items()
    return {
        id_: each.detail
        for id_, each in probes
        if each.answer in (SiteAnswer.UNFORWARDED, SiteAnswer.REJECTED)
    }


def describe_verdict(outcome: Outcome, conditions: Sequence[Condition], names: Sequence[str] = ()) -> str:
    """Return the last lines of a sync, with a command for the first service that has delayed it."""
    verdict = _VERDICTS[outcome]
    if names and outcome in (Outcome.AWAITS_APPROVAL, Outcome.INCOMPLETE, Outcome.TIMED_OUT):
        verdict += f" {safe(shlex.join(names))}"
    for each in conditions:
        if command := _SERVICE_COMMANDS.get((outcome, each.reason)):
            return f"{verdict}\n  or: gitmesh {command} {safe(shlex.quote(each.subject))}"
    return verdict
