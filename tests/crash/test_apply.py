"""A kill or disk fault during apply tears no file and loses no data; the next apply recovers (E2).

The default is a fixed sample. `GITMESH_CRASHES=10000` tries every operation and 10,000 points in total.
"""

from __future__ import annotations

import random
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from gitmesh import fsops
from tests.crash.fault_injection import CRASH_POINTS, FaultKind, spread
from tests.crash.lifecycle import lifecycle_steps
from tests.crash.persistent_runtime import VERBS
from tests.crash.reference_run import RecordedStep, record

pytestmark = pytest.mark.integration

STEPS = tuple(each.name for each in lifecycle_steps())
SAMPLE = 3
REGRESSION_FAULTS = (
    ("reload *", FaultKind.KILL),
    ("write */app.json", FaultKind.EIO),
    ("write */app.json", FaultKind.KILL),
    ("fetch *", FaultKind.EIO),
)
"""After a kill, rewriting an unchanged file fails, its retry is killed, and then an image is missing."""
CHAIN = 12
"""The maximum number of consecutive faulty runs."""
SHARDS = 16
"""The number of tests that share the random crash points, for parallel runs."""


@pytest.fixture(scope="module")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> dict[str, RecordedStep]:
    return record(tmp_path_factory.mktemp("life"))


@pytest.mark.rule("E2", "S38", "S39", "S40", "S41", "I6")
@pytest.mark.parametrize("how", FaultKind)
@pytest.mark.parametrize("name", STEPS)
def test_row_41_apply_recovers_from_a_fault_at_any_operation(
    recorded: dict[str, RecordedStep],
    name: str,
    how: FaultKind,
    tmp_path: Path,
    record_property: Callable[[str, object], None],
) -> None:
    step = recorded[name]
    count = len(step.operations)
    places = spread(count, count if CRASH_POINTS else SAMPLE)
    for at in places:
        machine = step.before.copy(tmp_path / "machine")
        assert step.disturb(machine, at, how), step.operations[at - 1]
        step.ends_right(machine)
        shutil.rmtree(machine.folder)
    machine = step.before.copy(tmp_path / "last")
    assert not step.disturb(machine, count + 1, how), "there are no more operations"
    record_property("points", len(places))


@pytest.mark.rule("E2", "S41")
@pytest.mark.parametrize("shard", range(SHARDS))
@pytest.mark.system(except_for=["[0-3]"])
def test_row_41_apply_recovers_from_repeated_faults(
    recorded: dict[str, RecordedStep],
    shard: int,
    tmp_path: Path,
    record_property: Callable[[str, object], None],
) -> None:
    """Inject a chain of random faults, sometimes followed by a newer deploy."""
    wanted = max(
        2, (CRASH_POINTS - len(FaultKind) * sum(len(each.operations) for each in recorded.values())) // SHARDS
    )
    chance = random.Random(shard)
    points = 0
    while points < wanted:
        step = recorded[chance.choice(STEPS)]
        machine = step.before.copy(tmp_path / "machine")
        for _ in range(CHAIN):
            at = chance.randint(1, 1 + len(step.operations) // 6)
            if not step.disturb(machine, at, chance.choice(list(FaultKind))):
                break
            points += 1
        newer = recorded[STEPS[(STEPS.index(step.step.name) + 1) % len(STEPS)]]
        if newer.step.seq > step.step.seq and chance.random() < 0.5:
            newer.follows(machine)
        else:
            step.ends_right(machine)
        shutil.rmtree(machine.folder)
    record_property("points", points)


@pytest.mark.rule("E2", "S38")
def test_row_38_staged_file_is_removed_after_a_failed_image_fetch(
    recorded: dict[str, RecordedStep], tmp_path: Path
) -> None:
    step = recorded["a file that is reloaded"]
    machine = step.before.copy(tmp_path / "machine")
    for at, how in REGRESSION_FAULTS:
        assert step.disturb(machine, at, how)
    assert list(machine.root.rglob(f"{fsops.STAGED}*"))
    step.ends_right(machine)


@pytest.mark.rule("E2")
def test_every_failpoint_kind_is_reached(recorded: dict[str, RecordedStep]) -> None:
    """A failpoint that is never reached would go untested."""
    met = {each.partition(" ")[0] for step in recorded.values() for each in step.operations}
    assert met == {*fsops.FAILPOINTS, *VERBS}
