"""When `gitmesh sync` stops waiting, and with which outcome."""

from __future__ import annotations

import pytest

from gitmesh.app.nodes.sync_rounds import Round
from gitmesh.app.sync import Outcome, outcome_of
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.report.causes import Cause
from gitmesh.report.status import MeshStatus

STARTING = Condition("web@athens", Reason.STARTING, "")
HELD = Condition("web@thebes", Reason.AWAITS_ROLLOUT, "")
ROLLED_BACK = Condition("web@delphi", Reason.ROLLED_BACK, "", Severity.FAILED)
PAUSED = Condition("delphi", Reason.NODE_PAUSED, "", Severity.PAUSED)
UNREACHABLE = Condition("sparta", Reason.AWAITS_PULL, "")


@pytest.mark.parametrize(
    ("conditions", "awaited", "outcome"),
    [
        ([], set(), Outcome.HEALTHY),
        ([], {"delphi"}, None),
        ([ROLLED_BACK], {"delphi"}, None),
        ([ROLLED_BACK, STARTING], set(), None),
        ([ROLLED_BACK, HELD], set(), Outcome.FAILED),
        ([HELD], set(), None),
        ([PAUSED, UNREACHABLE, Condition("web", Reason.AWAITS_ROLLOUT, "")], set(), None),
        ([PAUSED, HELD], set(), Outcome.INCOMPLETE),
        ([UNREACHABLE, STARTING], set(), None),
        ([UNREACHABLE], set(), Outcome.INCOMPLETE),
        ([Condition(MAIN, Reason.AWAITS_DEPLOY, "")], set(), None),
        ([Condition(MAIN, Reason.AWAITS_APPROVAL, "")], {"delphi"}, Outcome.AWAITS_APPROVAL),
    ],
)
def test_outcome(conditions: list[Condition], awaited: set[str], outcome: Outcome | None) -> None:
    status = MeshStatus("hellas", 1, "", [], conditions=[each for each in conditions if each.subject == MAIN])
    assert outcome_of(Round(status, list(map(Cause, conditions)), awaited, {"sparta": "timeout"})) is outcome
