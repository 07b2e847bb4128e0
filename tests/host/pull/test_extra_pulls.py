"""The backoff of follow-up pulls. tests/lab/test_daily_work.py covers their scheduling."""

from __future__ import annotations

from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.host.pull.extra_pulls import follow_up_delay

WAIT = Condition("web@athens", Reason.AWAITS_VAULT, "", since=1000)


def test_delay_grows_until_the_timer_takes_over() -> None:
    assert [follow_up_delay([WAIT], 1000 + age) for age in (0, 20, 120, 130)] == [1, 5, 30, None]


def test_new_wait_restarts_the_backoff() -> None:
    assert follow_up_delay([WAIT, Condition("db@athens", Reason.STARTING, "", since=1100)], 1100) == 1


def test_idle_failed_and_paused_nodes_do_not_pull_again() -> None:
    failed = Condition("web@athens", Reason.UNHEALTHY, "", Severity.FAILED, 1000)
    paused = Condition("db@athens", Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED, 1000)
    assert follow_up_delay([], 1000) is follow_up_delay([failed, paused], 1000) is None
