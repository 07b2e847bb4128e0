"""The status headline names an outage even if its cause is not a failure."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.assess.notices import problems_in
from gitmesh.assess.overview import Overview
from gitmesh.assess.services import services_of
from gitmesh.assess.states import DOWN
from gitmesh.assess.status import APPLIED, STARTING, WAITING
from gitmesh.core.model.condition import Condition, Reason, Severity, waiting_condition
from tests.assess.test_causes import APPS, DATABASE, NOW, build_overview, failed, unreachable_conditions

pytestmark = pytest.mark.rule("G10")
STOPPED = Condition(DATABASE, Reason.ASSIGNMENT_PAUSED, "is stopped", Severity.PAUSED)
RESTARTING = Condition(DATABASE, Reason.STARTING, "is starting")
UNREACHABLE = unreachable_conditions(Reason.PORT_UNREACHABLE)[0]


@pytest.mark.parametrize(
    ("cause", "symptom"),
    [(STOPPED, UNREACHABLE), (STOPPED, failed(APPS[0], Reason.UNHEALTHY)), (RESTARTING, UNREACHABLE)],
)
def test_headline_starts_with_the_service_that_is_down(cause: Condition, symptom: Condition) -> None:
    overview = build_overview(sparta=[cause], athens=[symptom])
    assert overview.summary.startswith(APPS[0]) and DATABASE in overview.summary
    assert overview.down == [APPS[0]]
    assert not overview.wrong, "the exit code stays 0"


def test_a_wait_is_not_an_outage_and_does_not_hide_a_pause() -> None:
    overview = build_overview(sparta=[STOPPED], athens=[waiting_condition(APPS[1], "mesh-vault", "key")])
    assert DATABASE in overview.summary and APPS[1] in overview.summary
    assert not overview.down


def test_outage_from_a_lost_node_fails_status_before_it_alerts() -> None:
    lost = Condition(APPS[0], Reason.NODE_UNREACHABLE, UNREACHABLE.message, since=NOW - 5, on=DATABASE)
    overview = build_overview(athens=[lost, Condition(APPS[0], Reason.STARTING, "is starting")])
    assert overview.down == list(APPS) and overview.wrong
    assert not problems_in(overview).causes and overview.under_way


@pytest.mark.parametrize("state", [APPLIED, STARTING, WAITING])
def test_list_agrees_with_the_headline(state: str) -> None:
    status = build_overview(athens=unreachable_conditions(Reason.NODE_UNREACHABLE)).status
    athens = replace(status.nodes[0], assignments=dict.fromkeys(APPS, state))
    overview = Overview.of(replace(status, nodes=[athens, *status.nodes[1:]]))
    assert [each.id for each in services_of(overview) if each.state == DOWN] == overview.down == list(APPS)


def test_headline_says_only_what_is_known_about_a_wait() -> None:
    behind = Condition("athens", Reason.AWAITS_PULL, "has not accepted deploy 2")
    assert build_overview(athens=[behind]).summary == "waiting for athens to report"
    overview = build_overview(athens=[behind], sparta=[RESTARTING])
    assert overview.summary == f"waiting for {DATABASE} to become healthy; waiting for athens to report"
    assert not overview.wrong
