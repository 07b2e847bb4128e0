"""Replay the stored schedules with data, and run fresh seeds."""

import os
import secrets

import pytest

from tests.simulation.data.histories import SCHEDULES, play_history
from tests.simulation.data.schedule import generate_schedule
from tests.simulation.histories import (
    StoredSchedule,
    has_violation,
    open_violations,
    shrink,
    stored_schedules,
)

pytestmark = pytest.mark.real
STORED = {each.name: each for each in stored_schedules(SCHEDULES)}
IN_CI = (
    "lost-after-a-move",
    "lost-before-the-first-upload-after-a-move",
    "status-hides-unsaved-writes",
    "restore-reads-an-old-copy",
    "restore-from-a-former-server",
)
MUST_OCCUR = {
    "lost-after-a-move": "repair from the log",
    "restore-after-a-handover": "restore from the log",
    "restore-from-a-former-server": "restore from the log",
}
"""A refusal would satisfy the oracle, but not these schedules."""
SEEDS = int(os.environ.get("GITMESH_SEEDS", "1"))


class ViolationError(Exception):
    """The schedule has shown a violation for which it is stored."""


def cases():
    for name, stored in STORED.items():
        is_open = pytest.mark.xfail(reason=stored.open_fault, raises=ViolationError, strict=True)
        yield pytest.param(name, marks=[is_open] if stored.open_fault else [])


@pytest.mark.rule("G8")
@pytest.mark.system(except_for=IN_CI)
@pytest.mark.parametrize("name", list(cases()))
def test_stored_schedule(machines, name):
    stored = STORED[name]
    scene = play_history(machines, stored.steps)
    trace = "\n".join(scene.trace)
    assert {each.name for each in scene.ledger.violations} <= {*stored.violations}, trace
    if any(has_violation(scene, each) for each in stored.violations):
        raise ViolationError(trace)
    if name in MUST_OCCUR:
        assert scene.counts[MUST_OCCUR[name]], trace


@pytest.mark.soak
@pytest.mark.parametrize("number", range(SEEDS))
def test_claims_are_true_for_a_fresh_seed(machines, number):
    seed, known = secrets.randbelow(10**9), open_violations(SCHEDULES)
    scene = play_history(machines, generate_schedule(seed))
    if new := [each for each in scene.ledger.violations if each.name not in known]:
        steps = shrink(machines, generate_schedule(seed), new[0].name, play_history)
        file = StoredSchedule(f"{new[0].name}-{seed}", [new[0].name], steps).save(SCHEDULES)
        trace = "\n".join(scene.trace)
        pytest.fail(f"seed {seed}: {new[0]}\n\nstored {file}. Before shrinking:\n{trace}", pytrace=False)
