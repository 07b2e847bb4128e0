"""A service counts as running on a server only if it became healthy there in time."""

from types import SimpleNamespace

import pytest

from gitmesh.app.edits import handover_evidence
from gitmesh.core.model.record import Record
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult


@pytest.mark.parametrize(
    ("healthy_since", "server_began", "expected"), [(50, 0, True), (250, 0, False), (50, 100, False)]
)
def test_outcome_counts_between_the_start_of_the_server_and_the_second(
    monkeypatch, healthy_since, server_began, expected
):
    monkeypatch.setattr(handover_evidence, "past_approvals", lambda *_: [SimpleNamespace(seq=5, issued=120)])
    checkout = SimpleNamespace(folder=None, mesh=SimpleNamespace(branch="deploy"), record=Record())
    outcome = ConfigOutcome(first=4, last=8, result=ConfigResult.HEALTHY, since=healthy_since)
    reported = [{"shop@athens": [outcome]}]
    found = handover_evidence.was_running(checkout, reported, "shop@athens", 200, started_after=server_began)
    assert found is expected
