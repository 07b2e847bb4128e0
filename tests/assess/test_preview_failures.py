"""A broken preview alerts nobody, and fails only a sync that names it."""

import pytest

from gitmesh.assess.expectation import Evidence, Expectation
from gitmesh.assess.notices import problems_in
from gitmesh.assess.overview import Overview
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.assess.verdict import Outcome, judge
from gitmesh.cli.output import sync
from gitmesh.core.model.condition import Condition, Reason, Severity
from tests.app.waiting.scripted_nodes import with_confirmations

PREVIEW, EDGE, HOST = "shop-pr-1@athens", "caddy@athens", "shop-pr-1.example.org"
ENDED = Condition(PREVIEW, Reason.CONTAINER_ENDED, "", Severity.FAILED)


def status_with(condition, previews=(PREVIEW,)):
    node = NodeStatus("athens", 1, assignments={PREVIEW: "failed", EDGE: "applied"}, conditions=[condition])
    services = {PREVIEW: ServiceFacts((f"https://{HOST}",))}
    return with_confirmations(MeshStatus("hellas", 1, "", [node], services=services, previews=previews))


@pytest.mark.parametrize(
    "condition", [ENDED, Condition(EDGE, Reason.AWAITS_CERTIFICATE, HOST, Severity.OVERDUE, on=PREVIEW)]
)
def test_only_an_ordinary_service_notifies(condition):
    assert problems_in(Overview.of(status_with(condition, ()))).causes
    assert not problems_in(Overview.of(status_with(condition))).causes


def verdict_on(condition, *names):
    return judge(
        Expectation(names=names, healthy=True, awaits_timers=False), Evidence(status_with(condition))
    )


def test_whole_sync_awaits_a_preview_but_survives_its_failure():
    starting = Condition(PREVIEW, Reason.STARTING, "")
    assert verdict_on(starting).outcome is Outcome.TIMED_OUT
    assert verdict_on(ENDED).is_done and verdict_on(starting, "athens").is_done
    assert verdict_on(Condition(f"{PREVIEW}.key", Reason.ROTATING, "")).is_done
    assert verdict_on(ENDED, "shop-pr-1").outcome is verdict_on(ENDED, PREVIEW).outcome is Outcome.FAILED


def test_the_verdict_of_a_successful_sync_names_a_broken_preview(monkeypatch, tmp_path):
    monkeypatch.setattr(sync, "sync_mesh", lambda *_: verdict_on(ENDED))
    monkeypatch.setattr(sync, "unpublished_work", lambda _: "")
    output = sync.sync_with_progress(tmp_path, (), 1)
    assert output.exit_code == 0
    assert PREVIEW in output.text.splitlines()[-1]
