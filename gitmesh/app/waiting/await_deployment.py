"""Wait for the verdict on a deployment. Commands differ only in their `Expectation` and `Polling`."""

from __future__ import annotations

import os
from collections.abc import Callable, Hashable, Iterable
from contextlib import closing
from pathlib import Path
from time import monotonic

from msgspec.structs import replace

from gitmesh.app.remote.access import ssh_prefix_lookup
from gitmesh.app.waiting.shared_failure import with_shared_failure
from gitmesh.app.waiting.sync_rounds import Polling, sync_rounds
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.causes import Cause
from gitmesh.assess.expectation import Expectation
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.overview import Overview
from gitmesh.assess.verdict import FINAL_GAPS, ChangeState, ChangeVerdict, Outcome
from gitmesh.report.screen import PIPE, Screen
from gitmesh.report.status.mesh import attention_lines
from gitmesh.report.status.verdict import closing_lines, gap_lines, stage_lines
from gitmesh.text.safe import safe

_SLOW_STEP_SECONDS = 45


def await_deployment(
    checkout: Checkout,
    expected: Expectation,
    minutes: int,
    on_waiting: Callable[[str], None],
    polling: Polling | None = None,
) -> ChangeVerdict:
    """Drive main's deployment until it is as `expected`, waiting cannot help, or `minutes` have passed.

    `on_waiting` receives the stages in each round. Raises the errors of `collect_status` and of `polling`.
    """
    polling = polling or Polling()
    failure, problems, site_failure = _Stopwatch(), _Stopwatch(), _Stopwatch()
    first_seen: dict[Hashable, Cause] = {}
    with closing(sync_rounds(checkout, expected, minutes, on_waiting, polling)) as verdicts:
        for verdict in verdicts:
            failure.track([verdict.state])
            seconds = failure.seconds(verdict.state)
            # Other people's deployments interrupt the requests, but must not restart a site's grace period.
            if verdict.state is ChangeState.FAILED and verdict.gaps_of(GapKind.SITE_ERROR):
                site_failure.track([GapKind.SITE_ERROR])
                seconds = max(seconds, site_failure.seconds(GapKind.SITE_ERROR))
            elif verdict.evidence.probes and not verdict.gaps_of(GapKind.SITE_ERROR):
                site_failure.track([])
            if _ends_wait(verdict, seconds, polling):
                return with_shared_failure(verdict, checkout.folder)
            # Other work, such as a transfer, may delay the verdict on a failure for hours.
            is_current = verdict.is_deployed and not verdict.evidence.awaited
            causes = verdict.selection.causes
            problems.track(map(_state_of, causes))
            # The ending describes a failure that is soon final. Retries must not repeat one in new words.
            lasting = [
                first_seen.setdefault(_state_of(each), each)
                for each in causes
                if is_current and problems.seconds(_state_of(each)) >= _SLOW_STEP_SECONDS
            ]
            for line in dict.fromkeys(stage_lines(verdict, lasting)):
                on_waiting(line)
    if verdict.state is ChangeState.FAILED and verdict.gaps_of(GapKind.SITE_ERROR):
        return with_shared_failure(verdict, checkout.folder)
    return replace(verdict, state=ChangeState.WAITING, is_blocked=False)


def final_overview(verdict: ChangeVerdict, repo: Path | None) -> Overview:
    """Return the verdict's overview, in which each suggested rollback names its target."""
    overview = verdict.overview
    if not overview.advised_rollbacks:
        return overview
    from gitmesh.app.status.rollback_advice import with_rollback_targets  # lazy: rarely needed

    return with_rollback_targets(overview, verdict.status, repo)


def describe_wait(verdict: ChangeVerdict, repo: Path | None) -> str:
    """Return the problems, what remains, and the caveats."""
    return "\n".join(problem_lines(verdict, final_overview(verdict, repo), repo))


def problem_lines(
    verdict: ChangeVerdict,
    overview: Overview,
    repo: Path | None,
    screen: Screen = PIPE,
    *,
    serving: bool = True,
) -> list[str]:
    """Return what needs attention after a wait, and if `serving`, the services that run another version."""
    if verdict.gaps_of(GapKind.REPLACED):  # the status is that of another change
        return list(map(safe, gap_lines(verdict)))
    is_logged = bool(os.environ.get("CI"))  # a job's log may be public, and belong to another repository
    ssh = ssh_prefix_lookup(repo)
    problems = attention_lines(overview, ssh, screen, excerpts=not is_logged, is_done=verdict.is_done)
    return [*problems, *map(safe, closing_lines(verdict, serving=serving))]


def _ends_wait(verdict: ChangeVerdict, seconds: float, polling: Polling) -> bool:
    """Return whether to stop at a verdict whose state has lasted for `seconds`."""
    if verdict.state is ChangeState.FAILED and not verdict.gaps_of(*FINAL_GAPS):
        return seconds >= (polling.site_patience if verdict.gaps_of(GapKind.SITE_ERROR) else polling.patience)
    if verdict.outcome is Outcome.AWAITS_APPROVAL:
        return not polling.outlasts_approval
    return verdict.outcome is not Outcome.TIMED_OUT


def _state_of(cause: Cause) -> Hashable:
    return cause.condition.key, cause.condition.severity


class _Stopwatch:
    """Measures how long each key has been present without a break."""

    def __init__(self) -> None:
        self._since: dict[Hashable, float] = {}

    def track(self, keys: Iterable[Hashable]) -> None:
        self._since = {key: self._since.get(key, monotonic()) for key in keys}

    def seconds(self, key: Hashable) -> float:
        return monotonic() - self._since[key]
