"""Replay the stored schedules. One whose fault is still open must keep showing each of its violations."""

from functools import cache

import pytest

from tests.simulation.histories import has_violation, open_violations, play_history, stored_schedules

pytestmark = pytest.mark.integration
STORED = {each.name: each for each in stored_schedules()}


class ViolationError(Exception):
    """The schedule has shown the violation for which it is stored."""


def cases():
    for name, stored in STORED.items():
        is_open = pytest.mark.xfail(reason=stored.open_fault, raises=ViolationError, strict=True)
        for violation in stored.violations:
            yield pytest.param(name, violation, marks=[is_open] if stored.open_fault else [])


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
