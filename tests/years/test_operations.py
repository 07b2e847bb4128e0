"""Stops, removals, previews, restores and lost nodes in random order lose no unannounced write.

`GITMESH_SEEDS=30` runs the seeds from 1000 to 1029, each for `GITMESH_DAYS` days (default 30). A failing test
prints its operations.
"""

from __future__ import annotations

import os
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from gitmesh.app.remove_node import lost_run
from gitmesh.assess.from_format1 import _STATE_NAMES
from gitmesh.core.declare import declarations
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.pull.steps import hold
from tests.years.operated_mesh import VAULT
from tests.years.operations import OPERATIONS, PREVIEW, STAGING, Operations, RefusalChangedError
from tests.years.service_ledger import StoppedServiceRunsError, TwoWritersError, WrongStatusError
from tests.years.simulated_containers import DataLostError

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.in_process_git]
SEEDS = int(os.environ.get("GITMESH_SEEDS", "1"))
DAYS = int(os.environ.get("GITMESH_DAYS", "30"))
SEED = 1
"""The seed of the short run."""


@pytest.fixture
def start(snapshot_of):
    with ExitStack() as stack:
        yield lambda seed: Operations(snapshot_of(manual_moves=False), seed, stack)


@pytest.mark.rule("G8", "G18", "G19")
@pytest.mark.soak
def test_every_operation_in_random_order(start):
    run = start(SEED)
    run.live(45, until_all=True)
    assert run.had == OPERATIONS.keys()


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(1000, 1000 + SEEDS))
def test_random_operations(start, seed):
    start(seed).live(DAYS)


@pytest.mark.rule("G19")
def test_preview_that_cannot_start_follows_a_node_removal_with_its_data(start, monkeypatch):
    def fetch_image(*_, image, **__):
        if "2" * 64 in image:
            raise ContainerError("the registry has deleted the preview's image")

    run = start(SEED)
    old = next(each for each in run.house.nodes if each != VAULT and f"postgres@{each}" in run.house.servers)
    place = (f"--instance={STAGING}", f"--node={old}", f"--pin=database=postgres@{old}")
    run.command("add", "notes", *place, "--environment=staging", "--yes", "--no-password")
    run.house.settle()
    run.opens_a_preview(PREVIEW)
    run.ledger.write()
    new = run.house.add_node()
    in_the_way = run.world.root(new) / f"var/lib/gitmesh/files/{PREVIEW}@{new}"
    in_the_way.parent.mkdir(parents=True, exist_ok=True)
    in_the_way.touch()
    monkeypatch.setattr(hold, "create_runtime", Mock())
    monkeypatch.setattr(hold, "fetch_image", fetch_image)

    run.house.run("node", "remove", old, f"--to={new}", "--yes")
    assert old not in run.house.nodes and not run.ledger.running(PREVIEW)
    in_the_way.unlink()
    run.house.settle()
    run.ledger.write()  # it compares the data first
    assert [each.assignment for each in run.ledger.running(PREVIEW)] == [f"{PREVIEW}@{new}"]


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
        "gitmesh.assess.from_format1._STATE_NAMES", dict.fromkeys(_STATE_NAMES, "applied"),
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
