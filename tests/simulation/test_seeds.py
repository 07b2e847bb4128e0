"""Random histories. A new violation is shrunk, and stored in `schedules` as a test."""

import os
import random
import secrets
from collections import Counter

import pytest

from tests.simulation.histories import StoredSchedule, open_violations, play_history, shrink
from tests.simulation.operations import OPERATIONS
from tests.simulation.oracle.ledger import Check
from tests.simulation.schedule import Dice, generate_schedule
from tests.simulation.steps import STEPS

pytestmark = pytest.mark.integration
FIXED_SEEDS = (*range(sum(bool(each.weight) for each in OPERATIONS.values())), 44, 102, 50, 61)
"""One seed favours each operation. 44 and 102 add a forge's return, `hand` and a failing release job."""
CI_SEEDS = (9, 10, 11, 12, 23, 44)
"""The fixed seeds that fit into CI. Together, they draw almost every operation."""
FRESH_SEEDS = int(os.environ.get("GITMESH_SIMULATIONS", "20"))
SEEDS_PER_TEST = 20
BEFORE = {
    "rollback": [["set-title", "shop", "before"]],
    "supply-secret": [["supply-secret", "finder", "before"]],
    "open-or-close-preview": [["open-or-close-preview", "1.0"]],
    "edit-template": [["edit-template", "before"]],
    "release-api": [["release-api", "1.0"]],
}
"""What an operation needs first, or needs to reach all of its commands."""
FAULTS = (
    *("git failure", "lost reply", "forge outage", "power cut", "killed pull", "competing step"),
    *("crash", "failing page", "failing release job", "no certificate"),
)


@pytest.fixture(scope="module")
def fixed_history(machines):
    """Return a function that plays a fixed seed once, and keeps its scene."""
    played = {}

    def play(seed):
        if seed not in played:
            played[seed] = play_history(machines, generate_schedule(seed))
        return played[seed]

    return play


def assert_no_new_violation(machines, seed, scene):
    known = open_violations()
    if new := [each for each in scene.ledger.violations if each.name not in known]:
        name = f"{new[0].name}-{seed}"
        steps = shrink(machines, generate_schedule(seed), new[0].name)
        file = StoredSchedule(name, [new[0].name], steps).save()
        trace = "\n".join(play_history(machines, steps, until=new[0].name).trace)
        pytest.fail(f"seed {seed}: {new[0]}\n\nstored {file}, in which this happens:\n{trace}", pytrace=False)


@pytest.mark.parametrize("seed", FIXED_SEEDS)
@pytest.mark.system(except_for=[str(each) for each in CI_SEEDS])
def test_claims_are_true(machines, fixed_history, seed):
    assert_no_new_violation(machines, seed, fixed_history(seed))


@pytest.mark.parametrize("name", OPERATIONS)
def test_operation_succeeds_in_a_calm_mesh(machines, name):
    """The oracle does not judge a refused request, so only this notices a command that always refuses."""
    dice, operation = Dice(random.Random(0), ["shop"], risk=0), OPERATIONS[name]
    runs = [*BEFORE.get(name, ()), *(dice.with_arguments(operation) for _ in operation.commands or [name])]
    steps = [{"do": "command", "run": each} for each in runs]
    if name in ("break-or-repair-main", "edit-readme"):  # no command publishes these
        steps = [{"do": "merge", "edits": runs, "unchecked": True}]
    scene = play_history(machines, steps, with_ending=False)
    expected = [f"operation {name}", *(f"command {each}" for each in operation.commands)]
    assert [each for each in expected if not scene.counts[each]] == [], "\n".join(scene.trace)
    assert scene.ledger.violations == []


@pytest.mark.system
def test_fixed_seeds_exercise_everything(fixed_history):
    counts = Counter()
    for scene in map(fixed_history, FIXED_SEEDS):
        counts.update(scene.counts)
        counts.update({f"check {name}": count for name, count in scene.ledger.applied.items()})
    expected = [
        *(f"step {each}" for each in STEPS),
        *(f"operation {each}" for each in OPERATIONS),
        *(f"command {command}" for each in OPERATIONS.values() for command in each.commands),
        *(f"fault {each}" for each in FAULTS),
        *(f"check {each}" for each in Check),
        *("revert", "several edits"),
    ]
    print(*(f"{counts[each]:6} {each}" for each in dict.fromkeys(expected)), sep="\n")
    assert [each for each in expected if not counts[each]] == []


@pytest.mark.system
def test_seed_repeats_its_history(machines, fixed_history):
    assert (
        play_history(machines, generate_schedule(FIXED_SEEDS[0])).trace == fixed_history(FIXED_SEEDS[0]).trace
    )


@pytest.mark.soak
@pytest.mark.parametrize("batch", range(max(FRESH_SEEDS // SEEDS_PER_TEST, 1)))
def test_claims_are_true_for_fresh_seeds(machines, batch):
    first = secrets.randbelow(10**9)
    for seed in range(first, first + SEEDS_PER_TEST):
        assert_no_new_violation(machines, seed, play_history(machines, generate_schedule(seed)))
