"""The backoff of follow-up pulls. tests/lab/test_daily_work.py covers their scheduling."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.dependencies import Dependency
from gitmesh.core.model.heartbeat import shortest_interval
from gitmesh.deploy import poll
from gitmesh.host.node.home import PULL_RESTRICTIONS
from gitmesh.host.pull import extra_pulls
from gitmesh.host.pull.extra_pulls import Watch, follow_up_delay, plan_follow_up
from gitmesh.host.pull.poll_script import PollStep
from gitmesh.host.pull.pull_result import PullResult

WAIT = Condition("web@athens", Reason.AWAITS_VAULT, "", since=1000)


def test_delay_grows_until_the_timer_takes_over() -> None:
    assert [follow_up_delay([WAIT], 1000 + age) for age in (0, 20, 120, 130)] == [1, 5, 30, None]


def test_new_wait_restarts_the_backoff() -> None:
    assert follow_up_delay([WAIT, Condition("db@athens", Reason.STARTING, "", since=1100)], 1100) == 1


def test_idle_failed_and_paused_nodes_do_not_pull_again() -> None:
    failed = Condition("web@athens", Reason.UNHEALTHY, "", Severity.FAILED, 1000)
    paused = Condition("db@athens", Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED, 1000)
    assert follow_up_delay([], 1000) is follow_up_delay([failed, paused], 1000) is None


def test_polls_have_the_restrictions_of_the_pull(monkeypatch):
    commands = []
    monkeypatch.setattr(extra_pulls, "run", lambda *words: commands.append(words))
    monkeypatch.setattr(extra_pulls, "fsops", Mock())
    extra_pulls.schedule_extra_pulls(extra_pulls.FollowUp((PollStep(1),)))
    restrictions = [f"{key}={value}" for key, value in PULL_RESTRICTIONS]
    assert {f"--property={each}" for each in restrictions} <= set(commands[-1])


def watch(nodes=3, interval=10):
    shortest = shortest_interval(nodes)
    return Watch("work", 1000, shortest, max(interval, shortest), (), ())


def pulls(result, watched):
    return [each.at for each in plan_follow_up(result, watched, 1000).steps if each.is_pull]


def test_polls_back_off_to_the_interval():
    times = list(watch().poll_times(1000))
    assert times[:3] == [1, 2, 3] and times[-1] - times[-2] == 10
    assert list(watch().poll_times(2000))[:3] == [10, 20, 30]


@pytest.mark.parametrize(("polled", "first"), [(2000, 10), (1993, 3), (1900, 0), (0, 0), (9000, 10)])
def test_pull_does_not_postpone_the_next_poll(polled, first):
    assert list(watch().poll_times(2000, polled))[:2] == [first, first + 10]


@pytest.mark.parametrize("idle", [watch(interval=60), watch(nodes=120), watch(nodes=1000)])
def test_idle_nodes_of_older_and_large_meshes_do_not_poll(idle):
    assert list(idle.poll_times(2000)) == []


def test_wait_for_git_needs_pulls_only_without_quick_polls():
    result = PullResult("athens", conditions=[WAIT])
    assert [pulls(result, each) for each in (watch(), watch(nodes=1000), None)] == [[], [1], [1]]


def test_silent_server_needs_a_pull():
    wait = Condition("web@athens", Reason.AWAITS_PROVIDER, "", since=1000, on="db@sparta")
    unanswered = (Dependency("web@athens", "db@sparta", "database"),)
    assert pulls(PullResult("athens", conditions=[wait], unanswered=unanswered), watch()) == [1]


@pytest.mark.parametrize("is_unfinished", [False, True])
def test_controller_with_unfinished_work_pauses_for_at_most_a_minute(tmp_path, monkeypatch, is_unfinished):
    monkeypatch.setattr(poll, "remote_refs", lambda *_, **__: {})
    poll.Poll({}, since=0, at=5000).save(tmp_path / "cache", is_unfinished=is_unfinished)
    assert poll.poll_origin(tmp_path / "cache", "", None, 5030) is None
    assert bool(poll.poll_origin(tmp_path / "cache", "", None, 5060)) is is_unfinished
