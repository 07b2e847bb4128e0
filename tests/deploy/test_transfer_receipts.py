"""Receipts travel from node reports through a deploy into the record."""

import os
import shutil
import time

import pytest
from msgspec.structs import replace

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.workspace.seen_receipts import with_seen_receipts
from gitmesh.core.model.condition import Reason
from gitmesh.repo.load.last_record import last_record
from tests.cli.commands.test_edits_after_rename import deploy, run
from tests.deploy.test_directory_move import FIRST, NOTES, SECOND
from tests.real import require
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.real, pytest.mark.in_process_git]


@pytest.mark.parametrize("completed", [False, True])
def test_revert_keeps_the_latest_data(tmp_path, completed):
    require(shutil.which("rsync") and not os.geteuid(), "this needs rsync and root")
    world = World.begin(tmp_path)
    athens = world.root("athens")
    world.write("modules/notes/module.yaml", NOTES)
    run(world, "assign", "notes", "athens")
    deploy(world)
    world.pull("athens")
    (athens / FIRST / "note").write_text("first")
    world.pull("athens")
    run(world, "place", "notes@athens", "data", f"/{SECOND}")
    deploy(world)
    if completed:
        for _ in range(3):
            world.pull("athens")
        assert (athens / SECOND / "note").read_text() == "first"
    (athens / (SECOND if completed else FIRST) / "note").write_text("latest")

    git(world.mesh, "revert", "--no-edit", "HEAD")
    deploy(world)
    assert len(last_record(world.mesh)[0].transfers) == (1 if completed else 2)
    for _ in range(3):
        world.pull("athens")
    deploy(world)
    record = last_record(world.mesh)[0]
    assert not record.transfers and not world.pull("athens").failed
    assert (athens / FIRST / "note").read_text() == "latest"
    notes = [athens / each.where.lstrip("/") / "note" for each in record.orphans.values()]
    assert [each.read_text() for each in notes if each.exists()] == (["first", "latest"] if completed else [])


def test_clone_applies_a_reported_receipt_only_to_its_own_transfer(tmp_path):
    require(shutil.which("rsync") and not os.geteuid(), "this needs rsync and root")
    world = World.begin(tmp_path, int(time.time()))
    world.write("modules/notes/module.yaml", NOTES)
    run(world, "assign", "notes", "athens")
    deploy(world)
    world.pull("athens")
    run(world, "place", "notes@athens", "data", f"/{SECOND}")
    deploy(world)
    for _ in range(3):
        world.pull("athens")
    collect_status(world.mesh)
    run(world, "place", "notes@athens", "data", "/srv/third")
    world.commit_push()
    assert [each.reason for each in collect_status(world.mesh).conditions] == [Reason.AWAITS_DEPLOY]

    record = last_record(world.mesh)[0]
    ((id_, transfer),) = record.transfers.items()
    namesake = replace(record, transfers={id_: replace(transfer, spec=replace(transfer.spec, parts=()))})
    assert [list(with_seen_receipts(world.mesh, each).transfers) for each in (record, namesake)] == [
        [],
        [id_],
    ]
