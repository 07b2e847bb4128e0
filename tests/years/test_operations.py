"""Stops, removals, previews, restores and lost nodes in random order lose no unannounced write.

`GITMESH_SEEDS=30` runs the seeds from 1000 to 1029, each for `GITMESH_DAYS` days (default 30). A failing test
prints its operations.
"""

from __future__ import annotations

import os
from contextlib import ExitStack

import pytest

from gitmesh import __version__
from gitmesh.app.remove_node import lost_run
from gitmesh.core.declare import declarations
from gitmesh.report.from_format1 import _STATE_NAMES
from tests.years.operations import OPERATIONS, Operations, RefusalChangedError
from tests.years.service_ledger import StoppedServiceRunsError, TwoWritersError, WrongStatusError
from tests.years.simulated_containers import DataLostError

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.in_process_git]
SEEDS = int(os.environ.get("GITMESH_SEEDS", "0"))
DAYS = int(os.environ.get("GITMESH_DAYS", "30"))
SEED = 1
"""The seed of the short run."""


@pytest.fixture
def start(snapshot_of):
    with ExitStack() as stack:
        yield lambda seed: Operations(snapshot_of(__version__), seed, stack)


@pytest.mark.rule("G8", "G18", "G19")
def test_every_operation_in_random_order(start):
    run = start(SEED)
    run.live(45, until_all=True)
    assert run.had == OPERATIONS.keys()


@pytest.mark.parametrize("seed", range(1000, 1000 + SEEDS))
def test_random_operations(start, seed):
    start(seed).live(DAYS)


# --- Injected faults ---


def _without_stop(*arguments, build=declarations.AssignmentSpec, **fields):
    return build(*arguments, **{**fields, "stopped": False})


def _refuse_after_an_edit(removal, refuse=lost_run._refuse_roles):
    (removal.checkout.folder / f"nodes/{removal.old}.yaml").unlink()
    refuse(removal)


INJECTED_FAULTS = {
    "no-final-point": (
        "gitmesh.core.resolve.final_points._new_requests", lambda *_: (),
        ["removes notes", "restores_a_removed_service notes"], DataLostError,
    ),
    "ignored-stop": (
        "gitmesh.core.declare.declarations.AssignmentSpec", _without_stop,
        ["stops notes"], StoppedServiceRunsError,
    ),
    "old-login-stays": (
        "gitmesh.host.adapters.postgres.Postgres.retire "
        "gitmesh.app.remove_node.waits.RemovalWaits.logins_ended",
        lambda *_, **__: None,
        ["loses_a_node athens"], TwoWritersError,
    ),
    "edit-before-refusal": (
        "gitmesh.app.remove_node.lost_run._refuse_roles", _refuse_after_an_edit,
        ["makes_a_mistake node"], RefusalChangedError,
    ),
    "stopped-shown-as-applied": (
        "gitmesh.report.from_format1._STATE_NAMES", dict.fromkeys(_STATE_NAMES, "applied"),
        ["stops notes"], WrongStatusError,
    ),
}  # fmt: skip
"""For each fault: patch targets, replacement, operations and expected error."""


@pytest.mark.soak
@pytest.mark.parametrize("fault", INJECTED_FAULTS)
def test_simulation_detects_an_injected_fault(start, fault, monkeypatch):
    places, planted, steps, error = INJECTED_FAULTS[fault]
    run = start(SEED)
    for place in places.split():
        monkeypatch.setattr(place, planted)
    with pytest.raises(error):
        for each in steps:
            run.step(*each.split())
