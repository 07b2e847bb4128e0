"""A failure that predates a change does not decide the outcome of the command that pushed it."""

import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from gitmesh.app.errors import CommandError
from gitmesh.app.waiting.await_deployment import Outcome, await_deployment
from gitmesh.app.waiting.await_service import await_service
from gitmesh.app.waiting.sync_rounds import Goal
from gitmesh.assess.overview import suggested_commands
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.condition import Condition, Reason, Severity, with_start_times
from gitmesh.core.model.frozen_text import format_failed_job
from gitmesh.repo.load.commit import load
from tests.cli.small_mesh import FILES

SHOP, APPROVED, OLD = "shop@athens", 9000, 1000
JOBS = {
    name: {"at": at, "in": "web", "command": ["true"]}
    for name, at in (("nightly", "daily"), ("seed", "init"))
}
MODULE = {
    "module": "shop",
    "containers": {"web": {"image": f"a.example/b:1@sha256:{'a' * 64}"}},
    "jobs": JOBS,
}


def failure(reason, since=OLD, subject=SHOP, message=""):
    return Condition(subject, reason, message, Severity.FAILED, since)


def job(name, since=OLD):
    return failure(Reason.JOB_FAILED, since, message=format_failed_job(name, "the job failed"))


@pytest.fixture
def reporting(monkeypatch, tmp_path):
    """Return a function that makes athens report conditions, and returns a checkout to wait with."""
    files = {**FILES, "modules/shop/module.yaml": json.dumps(MODULE), "assignments/athens/shop.yaml": ""}
    mesh, _ = load({path: text.encode() for path, text in files.items()})

    def report(conditions, finished=None):
        state = "failed" if any(each.subject == SHOP for each in conditions) else "applied"
        node = NodeStatus("athens", 1, 0, assignments={SHOP: state}, conditions=conditions)
        status = MeshStatus("hellas", 1, "", [node], now=APPROVED + 9, approved=APPROVED)
        poller = Mock(readings=lambda _: [({"athens": (1, False)} if finished is None else finished, status)])
        monkeypatch.setattr("gitmesh.app.waiting.sync_rounds.Poller", lambda *_: poller)
        return SimpleNamespace(mesh=mesh, folder=tmp_path, fetched=Mock())

    for name in ("status_reader", "follow_hook"):
        monkeypatch.setattr(f"gitmesh.app.waiting.sync_rounds.{name}", Mock())
    monkeypatch.setattr("gitmesh.app.waiting.sync_rounds.Waker", lambda _: Mock(unreachable={}))
    monkeypatch.setattr("gitmesh.app.waiting.await_deployment.ssh_prefix_lookup", lambda _: None)
    return report


@pytest.mark.parametrize(
    ("conditions", "succeeds"),
    [
        ([job("nightly")], True),
        ([failure(Reason.IPV6_UNAVAILABLE, subject="athens")], True),
        ([failure(Reason.DISK_FULL, APPROVED - 9, "athens")], False),
        ([job("nightly", APPROVED)], False),
        ([job("nightly", 0)], False),
        ([job("seed")], False),
        ([failure(Reason.JOB_FAILED, message="of a release job")], False),
        ([job("nightly"), failure(Reason.ROLLED_BACK)], False),
        ([job("nightly"), failure(Reason.UNHEALTHY)], False),
    ],
)
def test_only_unrelated_earlier_failures_let_a_change_succeed(reporting, conditions, succeeds):
    checkout = reporting(conditions)
    assert await_deployment(checkout, Goal([SHOP]), 1, print).outcome is Outcome.FAILED
    result = await_deployment(checkout, Goal([SHOP], judges_change=True), 1, print)
    assert result.outcome is (Outcome.HEALTHY if succeeds else Outcome.FAILED)
    assert {each.condition for each in result.overview.causes} == set(conditions)
    if succeeds or conditions[0].subject != SHOP:  # `add` asks only whether its service runs
        assert await_service(checkout, SHOP, None, 1, print) is not None
    else:
        with pytest.raises(CommandError):
            await_service(checkout, SHOP, None, 1, print)


def test_healthy_release_needs_no_wait(reporting):
    checkout, goal = reporting([], finished={}), Goal([SHOP], judges_change=True)
    outcomes = [await_deployment(checkout, goal, minutes, print).outcome for minutes in (0, 1)]
    assert outcomes == [Outcome.HEALTHY, Outcome.TIMED_OUT]


def test_each_job_has_its_own_start_time():
    found = with_start_times([job("nightly", 0), job("other", 0)], [job("nightly")], APPROVED)
    assert [each.since for each in found] == [OLD, APPROVED]


def test_failed_job_can_be_run_again():
    hints = suggested_commands(job("nightly"), MeshStatus("hellas", 1, "", []))
    assert any(str(each).startswith(f"gitmesh exec {SHOP} --job nightly") for each in hints)
