"""Receipts travel from node reports through a deploy into the record."""

import os
import shutil

import pytest

from gitmesh.repo.git.last_record import last_record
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
