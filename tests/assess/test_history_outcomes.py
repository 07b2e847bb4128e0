"""Which of a node's outcomes count for a deployment."""

import pytest
from msgspec.structs import replace

from gitmesh.assess.history import HistoryEntry, HistoryEvent, with_outcomes
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.revision import RevisionPart
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult

SHOP = "shop@athens"


def secret_entry(approval, until):
    return HistoryEntry(
        service=SHOP,
        event=HistoryEvent.SECRET,
        approval=approval,
        time=approval,
        commit="",
        images={},
        parts=frozenset({RevisionPart.SECRETS}),
        until=until,
    )


@pytest.mark.parametrize(
    ("worked_with", "results"),
    [(1, ["unknown", "unknown"]), (2, ["unknown", "healthy"]), (3, ["healthy", "unknown"])],
)
def test_only_the_secret_that_ran_is_healthy(worked_with, results):
    outcome = ConfigOutcome(1, 3, ConfigResult.HEALTHY, since=10, with_secrets=worked_with)
    judged = with_outcomes([secret_entry(3, None), secret_entry(2, 3)], None, {SHOP: [outcome]})
    assert [each.outcome for each in judged] == results


def test_a_missing_certificate_concerns_only_the_entries_with_its_names():
    parts = [RevisionPart.HOSTS, RevisionPart.HOSTS, *[RevisionPart.CONFIG] * 2, RevisionPart.HOSTS]
    entries = [
        replace(secret_entry(number, number + 1), event=HistoryEvent.CHANGED, parts=frozenset({part}))
        for number, part in enumerate(parts, 1)
    ]
    edge = NodeStatus("delphi", uncertified={SHOP: [ConfigOutcome(3, 3, ConfigResult.FAILED, since=3)]})
    kept = {SHOP: [ConfigOutcome(each, each, ConfigResult.HEALTHY, since=each) for each in range(1, 6)]}
    judged = with_outcomes(entries[::-1], MeshStatus("hellas", 5, "", [edge]), kept)
    assert [each.outcome for each in judged] == ["healthy", "unknown", "failed", "unknown", "healthy"]


def test_a_report_replaces_the_kept_outcome_of_its_version():
    kept = ConfigOutcome(1, 2, ConfigResult.HEALTHY, since=10)
    node = NodeStatus("athens", outcomes={SHOP: [replace(kept, with_secrets=1)]})
    judged = with_outcomes([secret_entry(2, 3)], MeshStatus("hellas", 3, "", [node]), {SHOP: [kept]})
    assert [each.outcome for each in judged] == ["unknown"]


def test_a_host_name_is_not_healthy_with_a_release_that_the_node_missed():
    def changed(approval, until, part):
        return replace(secret_entry(approval, until), event=HistoryEvent.CHANGED, parts=frozenset({part}))

    reversal, release = changed(4, None, RevisionPart.CONFIG), changed(2, 3, RevisionPart.CONFIG)
    outcome = ConfigOutcome(1, 4, ConfigResult.HEALTHY, since=1, with_secrets=4)
    judged = with_outcomes([reversal, changed(3, 4, RevisionPart.HOSTS), release], None, {SHOP: [outcome]})
    assert [each.outcome for each in judged] == ["healthy", "unknown", "unknown"]
