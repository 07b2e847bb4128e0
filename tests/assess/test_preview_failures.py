"""A broken preview alerts nobody, and fails only a sync that names it."""

import pytest

from gitmesh.app.waiting.await_deployment import Outcome
from gitmesh.app.waiting.sync_rounds import Goal, Round, _relevant_causes
from gitmesh.assess.notices import problems_in
from gitmesh.assess.overview import Overview
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.cli.output import sync
from gitmesh.core.model.condition import Condition, Reason, Severity

PREVIEW, EDGE, HOST = "shop-pr-1@athens", "caddy@athens", "shop-pr-1.example.org"
ENDED = Condition(PREVIEW, Reason.CONTAINER_ENDED, "", Severity.FAILED)


def status_with(condition, previews=(PREVIEW,)):
    node = NodeStatus("athens", 1, assignments={PREVIEW: "failed", EDGE: "applied"}, conditions=[condition])
    services = {PREVIEW: ServiceFacts((f"https://{HOST}",))}
    return MeshStatus("hellas", 1, "", [node], services=services, previews=previews)


@pytest.mark.parametrize(
    "condition", [ENDED, Condition(EDGE, Reason.AWAITS_CERTIFICATE, HOST, Severity.OVERDUE)]
)
def test_only_an_ordinary_service_notifies(condition):
    assert problems_in(Overview.of(status_with(condition, ()))).causes
    assert not problems_in(Overview.of(status_with(condition))).causes


def test_whole_sync_awaits_a_preview_but_survives_its_failure():
    assert _relevant_causes(status_with(Condition(PREVIEW, Reason.STARTING, "")), Goal())
    assert not _relevant_causes(status_with(ENDED), Goal())
    assert _relevant_causes(status_with(ENDED), Goal(["shop-pr-1"]))


def test_the_verdict_of_a_successful_sync_names_a_broken_preview(monkeypatch, tmp_path):
    last = Round(status_with(ENDED), [], set(), {})
    monkeypatch.setattr(sync, "sync_mesh", lambda *_, **__: (Outcome.HEALTHY, last))
    monkeypatch.setattr(sync, "unreachable_sites", lambda *_: {})
    output = sync.sync_with_progress(tmp_path, (), 1)
    assert output.exit_code == 0
    assert PREVIEW in output.text.splitlines()[-1]
