"""A commit's status blames only failures that were reported for its own deployment."""

from __future__ import annotations

import pytest

from gitmesh.assess.commit_status import commit_status
from gitmesh.assess.status import APPLIED, FAILED, HELD, MeshStatus, NodeStatus
from gitmesh.core.model.condition import Condition, Reason, Severity


@pytest.mark.parametrize(
    ("seq", "state", "reason", "expected"),
    [
        (2, APPLIED, None, "success"),
        (1, APPLIED, None, "pending"),
        (2, HELD, None, "pending"),
        (2, FAILED, Reason.ROLLED_BACK, "failure"),
        (1, FAILED, Reason.ROLLED_BACK, "pending"),
        (2, FAILED, Reason.JOB_FAILED, "pending"),
    ],
)
def test_commit_state(seq: int, state: str, reason: Reason | None, expected: str) -> None:
    conditions = [Condition("app@athens", reason, "exited", Severity.FAILED, since=5)] if reason else []
    node = NodeStatus("athens", seq, assignments={"app@athens": state}, conditions=conditions)
    unenrolled = NodeStatus("sparta", approved=False)
    found = commit_status(MeshStatus("hellas", 2, "c0ffee", [node, unenrolled], controller="app@athens"))
    assert found.state == expected
    assert ("athens" in found.summary) == (expected != "success")
