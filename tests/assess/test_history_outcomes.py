"""Which of a node's outcomes count for a deployment."""

import pytest
from msgspec.structs import replace

from gitmesh.assess.history import HistoryEntry, HistoryEvent, with_outcomes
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


def test_a_host_name_is_not_healthy_with_a_release_that_the_node_missed():
    def changed(approval, until, part):
        return replace(secret_entry(approval, until), event=HistoryEvent.CHANGED, parts=frozenset({part}))

    reversal, release = changed(4, None, RevisionPart.CONFIG), changed(2, 3, RevisionPart.CONFIG)
    outcome = ConfigOutcome(1, 4, ConfigResult.HEALTHY, since=1, with_secrets=4)
    judged = with_outcomes([reversal, changed(3, 4, RevisionPart.HOSTS), release], None, {SHOP: [outcome]})
    assert [each.outcome for each in judged] == ["healthy", "unknown", "unknown"]
