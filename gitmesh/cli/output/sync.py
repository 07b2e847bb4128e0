"""Print the progress and the outcome of a sync."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence
from pathlib import Path

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from gitmesh.app.log import if_interrupted, warn
from gitmesh.app.waiting.await_deployment import final_overview, problem_lines
from gitmesh.app.waiting.pushed_change import REVIEW_LATER_COMMITS
from gitmesh.app.waiting.sync import SyncRequest, sync_mesh, unpublished_work
from gitmesh.assess.causes import Cause, preview_of
from gitmesh.assess.expectation import SiteAnswer
from gitmesh.assess.gaps import Gap, GapKind
from gitmesh.assess.serving import serving_lines, serving_versions
from gitmesh.assess.status import STOPPED
from gitmesh.assess.verdict import ChangeState, ChangeVerdict, Outcome
from gitmesh.cli.output.given_options import change_options
from gitmesh.cli.output.progress import command_progress
from gitmesh.cli.output.screen import stdout_screen
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.report.status.endings import edge_lines, revocation_lines
from gitmesh.report.status.mesh import as_json
from gitmesh.text.safe import safe
from gitmesh.text.wording import join_with_and, pluralize

_UNFINISHED = {
    Outcome.AWAITS_APPROVAL: (
        "main is waiting for approval and is not deployed",
        "approve && gitmesh sync",
    ),
    Outcome.INCOMPLETE: ("main is not applied everywhere yet", "status --watch"),
    Outcome.TIMED_OUT: ("the wait timed out, and the deployment continues", "sync"),
}
_SERVICE_HINTS = {
    (Outcome.INCOMPLETE, Reason.ASSIGNMENT_PAUSED): "to end the pause: gitmesh resume",
    (Outcome.INCOMPLETE, Reason.NODE_PAUSED): "changes wait for the pause; to end it: gitmesh node resume",
    (Outcome.TIMED_OUT, Reason.STARTING): "to see why it is still starting: gitmesh logs",
}
_LISTED_SERVICES = 3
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
    again = shlex.join(["gitmesh", "sync", *(names or ())])
    if_interrupted(f"the deployment of main continues; to resume waiting: {again}")
    verdict = sync_mesh(repo, request, minutes, command_progress().update)
    unpublished = unpublished_work(repo)  # after the fetch, which may bring this branch's merge
    if unpublished and change_options().form == "json":
        warn(safe(f"warning: {unpublished}"))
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
        "shared_failure": to_builtins(verdict.shared_failure),
    }
    # If the change alters no service, no problem can be its own.
    is_unrelated = verdict.is_done and not verdict.expected.healthy
    older = [each for each in overview.causes if _is_older_side_issue(verdict, each)]
    shown = replace(overview, causes=[each for each in overview.causes if each not in older])
    problems = [] if is_unrelated else problem_lines(verdict, shown, repo, stdout_screen(), serving=False)
    remark = f"`gitmesh status` shows {pluralize(len(older), 'earlier problem')}" if older else ""
    ending = _last_line(verdict, unpublished, remark)
    text = "\n".join([*problems, *map(safe, [*_remaining_steps(verdict), ending])])
    return SyncOutput(
        text, document, _EXIT_CODES.get(verdict.outcome, 1), verdict.gaps, verdict.status.commit
    )


def _is_older_side_issue(verdict: ChangeVerdict, cause: Cause) -> bool:
    """Return whether a problem, such as a failed backup, predates the deployment and does not decide it."""
    deciding = (each.condition for each in (*verdict.selection.causes, *verdict.selection.earlier))
    is_side_issue = cause.condition not in deciding and not preview_of(cause, verdict.status)
    return is_side_issue and _predates(verdict, cause.condition)


def _predates(verdict: ChangeVerdict, condition: Condition) -> bool:
    deployed_at = verdict.evidence.began if verdict.expected.commit else verdict.status.approved
    return 0 < condition.since < deployed_at and condition.severity.needs_attention


def _remaining_steps(verdict: ChangeVerdict) -> list[str]:
    """Return the advice that precedes the last line."""
    if verdict.state is ChangeState.SUPERSEDED:
        return []
    lines = [*_absences(verdict), *delay_hints(verdict.outcome, verdict.selection.conditions)[:1]]
    if verdict.outcome is Outcome.FAILED and verdict.evidence.is_descendant:
        lines += ["later commits are deployed too, and may be the cause", f"  try: {REVIEW_LATER_COMMITS}"]
    return lines


def delay_hints(outcome: Outcome, conditions: Sequence[Condition]) -> list[str]:
    """Return a command for each service that has delayed a sync."""
    hints = ((_SERVICE_HINTS.get((outcome, each.reason)), each.subject) for each in conditions)
    return [f"{hint} {shlex.quote(id_)}" for hint, id_ in hints if hint]


def _absences(verdict: ChangeVerdict) -> list[str]:
    return [*revocation_lines(verdict), *edge_lines(verdict)] if verdict.is_deployed else []


def _last_line(verdict: ChangeVerdict, *remarks: str) -> str:
    """Return what is deployed, what is not, and the next command."""
    state, command = _conclusion(verdict)
    is_own_status = verdict.expected.healthy and verdict.state is not ChangeState.SUPERSEDED
    serving = serving_lines(verdict.overview.status) if is_own_status else ()
    return _sentence(state, *serving, *remarks, command and f"try: {command}")


def _sentence(*clauses: str) -> str:
    return "; ".join(filter(None, clauses))


def _conclusion(verdict: ChangeVerdict) -> tuple[str, str]:
    """Return the state of the change, and the command that it calls for, if any."""
    outcome, deployed = verdict.outcome, _deployed(verdict)
    if verdict.state is ChangeState.SUPERSEDED:
        return "this change was pushed, but a later commit has superseded it", REVIEW_LATER_COMMITS
    if outcome is Outcome.INCOMPLETE and verdict.gaps_of(GapKind.UNCONFIRMED):
        return f"{deployed}, but not known to work", "gitmesh upgrade"
    if _absences(verdict) and outcome is Outcome.HEALTHY:
        return deployed, ""
    if _absences(verdict) and _has_only_absences(verdict):
        return f"{deployed}, but not everything runs", ""
    if outcome in _UNFINISHED:
        state, command = _UNFINISHED[outcome]
        return state, f"gitmesh {command} {shlex.join(verdict.expected.names)}".rstrip()
    if outcome is Outcome.PAUSED:
        return "main is deployed, and the node is paused", ""
    if outcome is Outcome.REFUSED:
        return "main was refused, so the nodes keep the previous deployment", ""
    if outcome is Outcome.FAILED:
        return _describe_failure(verdict)
    if sites := _unforwarded_sites(verdict):
        module, _, node = min(sites).partition("@")
        command = f"gitmesh add {module} --node {node}  # checks again, and explains the proxy's setup"
        return f"{deployed}, but not every site responds through your proxy", command
    return _describe_success(verdict), ""


def _deployed(verdict: ChangeVerdict) -> str:
    return f"{'the change' if verdict.expected.commit else 'main'} is deployed"


def _has_only_absences(verdict: ChangeVerdict) -> bool:
    """Return whether edges and revoked nodes are all that the change lacks."""
    if verdict.outcome is Outcome.TIMED_OUT or verdict.gaps_of(GapKind.SITE_ERROR):
        return False
    edges = {id_ for each in verdict.expected.sites.values() for id_ in verdict.status.copies_of(each.edge)}
    conditions = verdict.selection.conditions
    return all(each.subject in edges or each.reason is Reason.NODE_REVOKED for each in conditions)


def _describe_failure(verdict: ChangeVerdict) -> tuple[str, str]:
    if broken := verdict.gaps_of(GapKind.SITE_ERROR):
        id_ = shlex.quote(broken[0].subject)
        return f"main is deployed, but the site of {id_} fails", f"gitmesh logs {id_}"
    if not verdict.is_deployed:
        return "failed: main is not deployed", ""
    conditions = verdict.selection.conditions
    if conditions and all(_predates(verdict, each) for each in conditions):
        subjects = ", ".join(sorted({each.subject for each in conditions}))
        return f"failed: main is deployed, and the problems of {subjects} began earlier", ""
    if any(serving_lines(verdict.overview.status)):  # the line goes on with what runs instead
        return "the deployment failed", ""
    return f"failed: {_deployed(verdict)}, but has the problems above", ""


def _describe_success(verdict: ChangeVerdict) -> str:
    deployed = _deployed(verdict)
    if not verdict.expected.healthy:
        return "the change is on main, and alters no service"
    if previews := {id_ for each in verdict.overview.causes if (id_ := preview_of(each, verdict.status))}:
        return f"{deployed}, but not every preview is healthy: {', '.join(sorted(previews))}"
    if earlier := ", ".join(sorted({each.condition.subject for each in verdict.selection.earlier})):
        return f"{deployed} and running; the failure of {earlier} above predates this change"
    if verdict.unverified:
        return f"{deployed}, and its nodes report it healthy, but not every site is verified"
    states = {id_: state for node in verdict.selection.nodes for id_, state in node.assignments.items()}
    if verdict.expected.names and (stopped := [id_ for id_, state in states.items() if state == STOPPED]):
        return f"{deployed}; stopped until `gitmesh resume`: {', '.join(stopped)}"
    return _describe_healthy(verdict, states if verdict.expected.names else ())


def _describe_healthy(verdict: ChangeVerdict, selected: Collection[str]) -> str:
    """Name the services and their addresses, except for the providers that only serve them."""
    status, expected = verdict.status, verdict.expected
    ids = sorted({status.lead_of(id_) for id_ in selected} - {*expected.only_serving})
    removed = join_with_and(sorted(expected.removed), _LISTED_SERVICES)
    urls = [url for id_ in ids if id_ in status.services for url in status.services[id_].urls]
    subject = f"{join_with_and(ids, _LISTED_SERVICES)} {'are' if ids[1:] else 'is'} deployed"
    text = f"{subject if ids else _deployed(verdict)} and healthy"
    if urls:
        text += f"{'; sites:' if ids[1:] else ' at'} {join_with_and(urls, _LISTED_SERVICES)}"
    return f"removed {removed}; {text}" if removed else text


def _unforwarded_sites(verdict: ChangeVerdict) -> dict[str, str]:
    """Return the errors of the sites behind the operator's proxy, which may be closed to this machine."""
    probes = verdict.evidence.probes.items()
    return {
        id_: each.detail
        for id_, each in probes
        if each.answer in (SiteAnswer.UNFORWARDED, SiteAnswer.REJECTED)
    }
