"""Replay the stored schedules. One whose fault is still open must keep showing each of its violations."""

from functools import cache

import pytest

from tests.simulation.histories import has_violation, open_violations, play_history, stored_schedules
from tests.simulation.oracle.ledger import Check

pytestmark = pytest.mark.integration
STORED = {each.name: each for each in stored_schedules()}
LESSER_CHECKS = {
    *(Check.COMMAND_FAILURE, Check.RED_COMMENT, Check.SUPERSEDED_COMMENT, Check.STATUS_FAILURE),
    *(Check.ERROR_ADVICE, Check.STATUS_ADVICE, Check.REVERT_ADVICE, Check.ROLLBACK_REFUSAL),
}
"""These report a false alarm or poor advice, and never a false success."""


class ViolationError(Exception):
    """The schedule has shown the violation for which it is stored."""


def cases():
    """Of the schedules that share a violation of a lesser check, CI replays only the first."""
    seen = set()
    for name, stored in STORED.items():
        for violation in stored.violations:
            marks = []
            if stored.open_fault:
                marks.append(pytest.mark.xfail(reason=stored.open_fault, raises=ViolationError, strict=True))
            if violation in seen and Check(violation.partition(".")[0]) in LESSER_CHECKS:
                marks.append(pytest.mark.system)
            seen.add(violation)
            yield pytest.param(name, violation, marks=marks)


@pytest.fixture(scope="module")
def replay(machines):
    return cache(lambda name: play_history(machines, STORED[name].steps))


@pytest.mark.parametrize(("name", "violation"), list(cases()))
def test_stored_schedule(replay, name, violation):
    scene = replay(name)
    trace = "\n".join(scene.trace)
    if has_violation(scene, violation):
        found = {each.name for each in scene.ledger.violations}
        assert found <= {violation, *open_violations()}, trace
        raise ViolationError(trace)
    assert {each.name for each in scene.ledger.violations} <= open_violations(), trace
