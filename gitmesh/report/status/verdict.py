"""Describe a verdict: the stages of a change that is under way, and what a finished wait still lacks."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from gitmesh.assess.causes import Cause, fold_causes
from gitmesh.assess.gaps import Gap, GapKind
from gitmesh.assess.overview import describe_cause
from gitmesh.assess.serving import serving_lines
from gitmesh.assess.verdict import ChangeVerdict
from gitmesh.core.model.condition import Condition, Reason, Severity

_MAX_SITES = 5
_ROTATING, _STARTING, _CONNECTING = (
    "secrets are being rotated",
    "{subject} is starting",
    "the nodes are connecting",
)
_STAGES = {
    Reason.AWAITS_PULL: "{subject} is fetching the deployment",
    Reason.SITE_FAILING: _STARTING,
    Reason.TRANSFER_FAILED: "{subject} is preparing to transfer its data",
    **dict.fromkeys((Reason.ROTATING, Reason.CREDENTIAL_EXPOSED), _ROTATING),
    **dict.fromkeys(
        (Reason.AWAITS_VAULT, Reason.AWAITS_PROVIDER), "{subject} is waiting for its secrets and providers"
    ),
    **dict.fromkeys(
        (Reason.STARTING, Reason.START_FAILED, Reason.CONTAINER_ENDED, Reason.UNHEALTHY), _STARTING
    ),
    **dict.fromkeys(
        (Reason.BACKEND_DOWN, Reason.AWAITS_BACKEND, Reason.PORT_BLOCKED, Reason.PORT_UNREACHABLE), _STARTING
    ),
    **dict.fromkeys((Reason.TUNNEL_SILENT, Reason.NODE_UNREACHABLE), _CONNECTING),
}
"""The stage of each reason whose message would read as an error, or change at every step."""
_BRIEF_STAGES = {
    **_STAGES,
    Reason.SITE_FAILING: "{subject} is not serving its front page yet",
    Reason.UPDATING: "{subject} is updating",
    Reason.AWAITS_RELEASE: "{subject} is running its release job",
    Reason.AWAITS_IMAGE: "{subject} is downloading an image",
    Reason.AWAITS_ROLLOUT: "{subject} is rolling out in stages",
    Reason.AWAITS_DEPLOY: "the controller has not deployed {subject} yet",
    Reason.AWAITS_APPROVAL: "the deployment needs an operator's approval",
    Reason.AWAITS_BACKUP: "{subject} is waiting for a backup",
    Reason.AWAITS_CALLER: "{subject} is waiting for the front pages of its callers",
    Reason.AWAITS_CERTIFICATE: "{subject} is waiting for a TLS certificate",
    Reason.AWAITS_JOB: "{subject} is running a job",
    Reason.AWAITS_TAKE_OVER: "{subject} is waiting for an operator's command on its node",
    Reason.TRANSFERRING: "{subject} is transferring its data",
    Reason.NODE_UNREPORTED: "{subject} has not reported yet",
    Reason.NODE_SILENT: "{subject} has stopped reporting",
    **dict.fromkeys((Reason.NODE_PAUSED, Reason.ASSIGNMENT_PAUSED), "{subject} is paused"),
}
_GAPS = {
    GapKind.HISTORY_UNREAD: "main has later commits, which cannot be fetched",
    GapKind.REPLACED: "{subject} now {detail}",
    GapKind.UNREPORTED: "{subject} has not reported yet",
    GapKind.UNCONFIRMED: "{subject} cannot confirm changes until you run: gitmesh upgrade",
    GapKind.NOT_RUNNING: "{subject} is not running yet",
    GapKind.NOT_REMOVED: "{subject} is not removed yet",
    GapKind.ROLLING_BACK: "{subject} failed, and its previous version is starting",
    GapKind.ROTATING: _ROTATING,
    GapKind.NO_BASE: "{subject} is not saved continuously yet",
    GapKind.NO_RESTORE_POINT: "{subject} has no restore point yet",
    GapKind.STEP: "{detail}",
    GapKind.SITE_UNREACHED: "{detail}",
    GapKind.SITE_ERROR: "{detail}",
    GapKind.EDGE_DOWN: "{subject} is not known to serve {detail}",
}
"""The sentence for each gap that neither the status nor the command describes."""


def brief_stage(condition: Condition) -> str:
    """Return a few words for a condition. They never quote the node's message."""
    if condition.severity is Severity.FAILED:
        return f"{condition.subject} has failed ({condition.reason})"
    stage = _BRIEF_STAGES.get(condition.reason, "{subject} is not ready yet ({reason})")
    if condition.severity is Severity.OVERDUE:
        stage += ", which is taking longer than usual"
    return stage.format(subject=condition.subject, reason=condition.reason)


def stage_lines(verdict: ChangeVerdict, lasting: Collection[Cause], *, folds: bool = True) -> Iterator[str]:
    """Yield what the change waits for. Only `lasting` failures and starts are described in detail."""
    if verdict.gaps_of(GapKind.UNDEPLOYED) and not (verdict.is_deployed or verdict.status.controller):
        yield "no node runs the controller, so CI or a git hook must deploy main"
    failures = {each.condition.key: each for each in lasting}
    for cause in fold_causes(verdict.selection.causes) if folds else verdict.selection.causes:
        condition, others = cause.condition, f" (and {len(cause.alike)} more)" * bool(cause.alike)
        stage = _STAGES.get(condition.reason, "{subject} {message}")
        is_slow_start = stage == _STARTING and condition.key in failures
        if is_slow_start and condition.severity is Severity.WAITING:
            yield f"still waiting: {describe_cause(cause)}{others}"
        elif condition.severity is Severity.WAITING or condition.reason is Reason.CREDENTIAL_EXPOSED:
            yield stage.format(subject=condition.subject, message=condition.message) + others * ("{" in stage)
        elif condition.severity is Severity.OVERDUE or condition.key in failures:
            yield describe_cause(failures.get(condition.key, cause)) + others
    for gap in _unexplained(verdict):
        if gap.kind is GapKind.EDGE_DOWN:
            yield f"asking {gap.subject} whether it is serving"
        else:
            yield _describe_gap(gap)
    yield from _vault_notes(verdict)


def closing_lines(verdict: ChangeVerdict, *, serving: bool = True) -> list[str]:
    """Return what the final status does not show: the remaining gaps, then the caveats."""
    caveats = caveat_lines(verdict, serving=serving)
    return [*gap_lines(verdict), *_vault_notes(verdict), *caveats, *_shared_failure_lines(verdict)]


def _shared_failure_lines(verdict: ChangeVerdict) -> Iterator[str]:
    if shared := verdict.shared_failure:
        yield "the cause is unknown, because this change was deployed together with:"
        yield from (f"  {each}" for each in shared.changes.values())
        yield from (f"  try: {each}" for each in shared.commands)


def gap_lines(verdict: ChangeVerdict) -> list[str]:
    return [] if verdict.is_done else list(dict.fromkeys(map(_describe_gap, _unexplained(verdict))))


def caveat_lines(verdict: ChangeVerdict, *, serving: bool = True) -> list[str]:
    """Return lines for unreachable nodes, services that run another version, and unverified sites."""
    nodes = [f"unreachable: {node}: {error}" for node, error in sorted(verdict.evidence.unreachable.items())]
    versions = serving_lines(verdict.overview.status) if serving else ()
    return [*nodes, *versions, *unverified_lines(verdict)]


def unverified_lines(verdict: ChangeVerdict) -> list[str]:
    described = {each.subject for each in verdict.gaps_of(GapKind.SITE_UNREACHED)}
    described |= {each.subject for each in verdict.selection.conditions if each.reason is Reason.SITE_FAILING}
    lines = [f"unverified: {why}" for id_, why in sorted(verdict.unverified.items()) if id_ not in described]
    if len(lines) > _MAX_SITES:
        lines[_MAX_SITES - 1 :] = [f"unverified: {len(lines) - _MAX_SITES + 1} more sites"]
    return lines


def _unexplained(verdict: ChangeVerdict) -> list[Gap]:
    """Return the gaps with a sentence. Any problem says better why a service or node is not ready."""
    has_reason = verdict.selection.causes or verdict.gaps_of(GapKind.UNCONFIRMED)
    explained = (GapKind.NOT_RUNNING, GapKind.UNREPORTED) if has_reason else ()
    return [each for each in verdict.gaps if each.kind in _GAPS and each.kind not in explained]


def _describe_gap(gap: Gap) -> str:
    return _GAPS[gap.kind].format(subject=gap.subject, detail=gap.detail)


def _vault_notes(verdict: ChangeVerdict) -> list[str]:
    """Return why the vault rejects a service's supplied secret, which only a note of its node explains."""
    waiting = [each.subject for each in verdict.selection.conditions if each.reason is Reason.AWAITS_VAULT]
    notes = (note for node in verdict.status.nodes for note in node.notes)
    return [note for note in notes if any(f"{id_}." in note for id_ in waiting)]
