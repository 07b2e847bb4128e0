"""A replicated service keeps its data, one lead and a valid login, whatever happens to its copies.

`GITMESH_SEEDS` and `GITMESH_DAYS` select random runs, as in test_operations.py.
"""

from __future__ import annotations

import os
from contextlib import ExitStack

import pytest

from tests.years.replica_operations import ReplicaOperations

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("B26")]
SEEDS = int(os.environ.get("GITMESH_SEEDS", "1"))
DAYS = int(os.environ.get("GITMESH_DAYS", "30"))
SCRIPT = (
    "adds_a_replica delphi",
    "releases athens",
    "rotates athens",
    "moves_the_database athens",  # to delphi
    "swaps_the_lead athens",
    "stops shop",
    "resumes shop",
    "backs_up shop",
    "restores shop",
    "recovers delphi",  # a replica and the database
    "loses_a_node athens",  # the lead, but not the database
    "removes_a_node sparta",
    "removes_a_replica delphi",
)


@pytest.fixture
def start(snapshot_of):
    with ExitStack() as stack:
        yield lambda seed: ReplicaOperations(snapshot_of(manual_moves=False), seed, stack)


def test_every_operation(start):
    run = start(1)
    run.successor = lambda node: "sparta" if node == "athens" else run.house.add_node()
    for line in SCRIPT:
        assert run.step(*line.split()), run.house.told[-1]
    assert run.had == run.operations.keys()


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1000, 1000 + SEEDS))
def test_random_operations(start, seed):
    start(seed).live(DAYS)
