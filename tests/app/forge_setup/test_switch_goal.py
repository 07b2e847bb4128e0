"""Which conditions delay `gitmesh forge setup` once the nodes have switched."""

from __future__ import annotations

import pytest

from gitmesh.app.forge_setup.node_progress import NodeProgress
from gitmesh.app.forge_setup.switch_goal import SwitchStage
from gitmesh.app.waiting.await_deployment import Outcome, outcome_of
from gitmesh.app.waiting.sync_rounds import Round, _relevant_causes
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity

STARTING = Condition("web@delphi", Reason.STARTING, "")
UNHEALTHY = Condition("web@delphi", Reason.UNHEALTHY, "", Severity.FAILED)
ROLLED_BACK = Condition("web@delphi", Reason.ROLLED_BACK, "", Severity.FAILED)


@pytest.mark.parametrize(
    ("conditions", "outcome"),
    [
        ([UNHEALTHY], Outcome.HEALTHY),
        ([STARTING], Outcome.HEALTHY),
        ([ROLLED_BACK], Outcome.HEALTHY),
        ([ROLLED_BACK, STARTING], None),
    ],
)
def test_only_an_unfinished_rollback_is_awaited(conditions: list[Condition], outcome: Outcome | None) -> None:
    node = NodeStatus("delphi", 1, assignments={"web@delphi": "failed"}, conditions=conditions)
    reported = MeshStatus("hellas", 1, "", [node], conditions=[Condition(MAIN, Reason.AWAITS_APPROVAL, "")])
    switched = NodeProgress({}, {}, is_deployed=True)
    stage = SwitchStage(switched, lambda: switched, lambda each: each.pending, lambda: reported)
    goal = stage.goal("delphi", 60)
    assert goal.read_status and goal.remaining
    status = goal.read_status()
    round_ = Round(status, _relevant_causes(status, goal), set(), {})
    assert outcome_of(round_, goal.remaining(round_)) is outcome
