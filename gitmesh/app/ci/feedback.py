"""After each run of the controller, post what changed to the forge."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.app.ci import COMMENTS_VARIABLE
from gitmesh.app.ci.ledger import MAX_CHANGES, FeedbackLedger, MergedChange
from gitmesh.app.ci.merge_observer import MergeObserver
from gitmesh.app.ci.new_changes import find_new_changes
from gitmesh.app.ci.plan_comment import relay_check_output
from gitmesh.app.ci.poster import TOKEN_ADVICE, Poster
from gitmesh.app.ci.status_token import open_status_forge
from gitmesh.app.errors import CommandError
from gitmesh.app.keys.controller import run_deploy
from gitmesh.app.log import warn
from gitmesh.assess.merge_result import MergeResult
from gitmesh.assess.verdict import ChangeState
from gitmesh.deploy.publish import fetch_main
from gitmesh.deploy.remote_state import Origin
from gitmesh.deploy.run import Controller, DeployResult
from gitmesh.deploy.standby import LeftToCiError
from gitmesh.forge.base import Forge
from gitmesh.forge.client import ForgeError, ForgeProblem
from gitmesh.forge.gitlab import GitLab
from gitmesh.repo.git.log import is_ancestor
from gitmesh.repo.git.run import RepoError
from gitmesh.repo.git.transport import remote_refs
from gitmesh.text.safe import safe

_API_SECONDS = 8
"""How long each stage of a run waits for the forge."""
_MAIN = "refs/heads/main"
_PAUSE_SECONDS = 60
_OUTAGE_PAUSES = (5, 15, 30, _PAUSE_SECONDS)
"""The seconds for which a forge is left alone after each outage in a row. A busy one recovers quickly."""
_MAX_PAUSE_SECONDS = 3600
_TEMPORARY = (ForgeProblem.UNAVAILABLE, ForgeProblem.RATE_LIMITED)
_RECOVERY_SECONDS = 86400
"""How long a failed change is judged in every run. Afterwards, it is judged only when main moves."""
_ABANDONED = MergeResult(ChangeState.SUPERSEDED, f"{MAX_CHANGES} later changes are unfinished too")


class _StandIn:
    """Deploys while this run waits for the forge, because the job's next run cannot start until it ends."""

    def __init__(self, controller: Controller, result: DeployResult) -> None:
        self._controller, self.result = controller, result

    def deploy_if_due(self) -> None:
        """Deploy a new commit or advance a rollout. The next run posts the result, and reports any error."""
        controller, last = replace(self._controller, now=int(time.time()), restored=False), self.result
        with suppress(RepoError, CommandError, LeftToCiError):
            listed = remote_refs(controller.origin, [_MAIN], access=controller.access, cache=controller.cache)
            if listed.get(_MAIN) != last.commit or last.rollout is not None:
                new = run_deploy(controller, 0)
                self.result = replace(new, pushed=tuple(dict.fromkeys([*last.pushed, *new.pushed])))


def deploy_with_feedback(controller: Controller, wait_seconds: float) -> DeployResult:
    """Call `run_deploy` and post its outcome, even if it raises."""
    try:
        result = run_deploy(controller, wait_seconds)
    except LeftToCiError:
        raise
    except Exception as error:
        _post_feedback(controller, error, lambda: None)
        raise
    stand_in = _StandIn(controller, result)
    _post_feedback(controller, result, stand_in.deploy_if_due)
    return stand_in.result


def has_pending_feedback(controller: Controller) -> bool:
    """Return whether the forge still awaits a commit's result, so that another run should follow soon.

    GitLab always may, because no watched ref announces a merge request whose check output must be relayed.
    """
    with suppress(OSError, ValueError, ForgeError):
        if isinstance(open_status_forge(), GitLab):
            return True
    changes = FeedbackLedger.load(controller.cache).changes
    return any(each.state is ChangeState.WAITING and not each.rejected for each in changes)


def _post_feedback(
    controller: Controller, outcome: DeployResult | Exception, while_waiting: Callable[[], None]
) -> None:
    """Post the results of merged changes and, on GitLab, the plan comments. Failures are only warnings."""
    origin = Origin(controller.cache, controller.origin, controller.now, controller.access)
    # This is not origin's lock, so that a slow forge never blocks another process's deploy.
    with _warn_on_failure(), fsops.exclusive_lock(origin.cache.with_suffix(".posted.lock")):
        forge, ledger = open_status_forge(), FeedbackLedger.load(origin.cache)
        forge.api.while_waiting = while_waiting
        with _warn_on_failure(), _pausing_after_outage(ledger, origin.now):
            if not _is_paused(ledger, origin.now):
                _post_results(forge, origin, outcome, ledger)
        with _warn_on_failure(), _pausing_after_outage(ledger, origin.now):
            if isinstance(forge, GitLab) and not _is_paused(ledger, origin.now):
                forge.api.limit_time(_API_SECONDS)
                relay_check_output(forge, ledger)
        if _is_paused(ledger, origin.now):
            warn(f"posts to the forge are paused for {ledger.retry_at - origin.now} s")
        else:
            ledger.outages = 0
        ledger.save(origin.cache)


def _post_results(
    forge: Forge, origin: Origin, outcome: DeployResult | Exception, ledger: FeedbackLedger
) -> None:
    if (tip := _main_tip(origin, outcome)) is None:
        return
    poster = Poster(forge, origin.now, comments=COMMENTS_VARIABLE in os.environ)
    has_moved = tip != ledger.tip
    if has_moved:
        forge.api.limit_time(_API_SECONDS)
        ledger.changes += find_new_changes(origin.cache, ledger, tip, poster)
        ledger.tip = tip
    if not (due := [each for each in ledger.changes if has_moved or _may_change(each, origin.now)]):
        return
    with origin.lock():
        results = MergeObserver(origin, outcome, tip, list(ledger.changes)).judge_all(due)
    forge.api.limit_time(_API_SECONDS)
    shown = [change.shown for change, _ in results]
    for change, result in results:
        try:
            is_posted = poster.post(change, result)
        except ForgeError as error:
            has_progressed = shown != [each.shown for each, _ in results]
            if error.problem is ForgeProblem.UNAVAILABLE and has_progressed:
                return  # the forge is only slow, so the next run continues without a pause
            raise
        # A forge may reject a commit forever once no branch has it.
        if result.is_final and (is_posted or not is_ancestor(origin.cache, change.commit, tip)):
            ledger.changes.remove(change)
    surplus, ledger.changes = ledger.changes[:-MAX_CHANGES], ledger.changes[-MAX_CHANGES:]
    for change in surplus:
        if change.state is ChangeState.WAITING:
            poster.post(change, _ABANDONED)


def _main_tip(origin: Origin, outcome: DeployResult | Exception) -> str | None:
    if isinstance(outcome, DeployResult):
        return outcome.commit
    with origin.lock():
        return fetch_main(origin.cache, origin.url, origin.access)


def _may_change(change: MergedChange, now: int) -> bool:
    is_recent = now - change.since < _RECOVERY_SECONDS
    return change.state is ChangeState.WAITING or change.scope is None or is_recent


def _is_paused(ledger: FeedbackLedger, now: int) -> bool:
    return 0 < ledger.retry_at - now <= _MAX_PAUSE_SECONDS  # a clock that ran fast may have set a later time


@contextmanager
def _pausing_after_outage(ledger: FeedbackLedger, now: int) -> Iterator[None]:
    try:
        yield
    except ForgeError as error:
        pause = _PAUSE_SECONDS
        if error.problem is ForgeProblem.UNAVAILABLE:
            pause = _OUTAGE_PAUSES[min(ledger.outages, len(_OUTAGE_PAUSES) - 1)]
            ledger.outages += 1
        if error.problem in (*_TEMPORARY, ForgeProblem.BAD_TOKEN):
            ledger.retry_at = now + min(error.retry_after or pause, _MAX_PAUSE_SECONDS)
        raise


@contextmanager
def _warn_on_failure() -> Iterator[None]:
    try:
        yield
    except Exception as error:  # even a malformed response must not fail the deployment
        _warn(error)


def _warn(error: Exception) -> None:
    cause = safe(str(error).partition("\n")[0])
    is_temporary = isinstance(error, ForgeError) and error.problem in _TEMPORARY
    advice = "" if is_temporary else f"; {TOKEN_ADVICE}"
    warn(f"warning: cannot post to the forge: {cause}\n  a later run retries{advice}")
