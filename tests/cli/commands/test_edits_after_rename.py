"""Editing commands after a rename leave nothing behind under the earlier name (G8)."""

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.mesh_setup import gitmesh
from tests.world import git
from tests.years.initial_mesh import REQUIRES, AppModule, create_world

pytestmark = [pytest.mark.integration, pytest.mark.rule("G8")]


def run(world, *arguments):
    done = gitmesh(*arguments, "--repo", world.mesh)
    assert done.exit_code == 0, done.output


def deploy(world):
    world.commit_push()
    assert world.deploy().refusals == ()
    git(world.mesh, "fetch", "-q")


def test_rename_leaves_no_duplicate_pin_or_rotation(tmp_path):
    world = create_world(tmp_path, manual_moves=True)
    run(world, "rotate", "notes@athens.database")
    names = {name: name for name in REQUIRES} | {"database": "db"}
    AppModule("notes", names=names, was={"database": "database"}).write(world)
    run(world, "rotate", "notes@athens.db")
    run(world, "move", "postgres@sparta", "athens")
    assert [each.read_text() for each in world.mesh.glob("rotations.d/*")] == ["notes@athens.db: 2\n"]
    assert (world.mesh / "assignments/athens/notes.yaml").read_text() == "pins: {db: postgres@athens}\n"


@pytest.mark.parametrize("reverted", [False, True])
@pytest.mark.system(except_for=["True"])
def test_orphans_follow_empty_node_renamed_back(tmp_path, reverted):
    world = create_world(tmp_path, manual_moves=True)
    run(world, "node", "rename", "athens", "corinth")
    deploy(world)
    run(world, "remove", "notes@corinth")
    world.edit("mesh.yaml", ["allow", "drop"], ["corinth"])
    deploy(world)
    if reverted:
        git(world.mesh, "restore", "--source=HEAD~2", "nodes", "mesh.yaml")
        (refusal,) = open_mesh(world.mesh).resolve()[1]
        assert refusal.answers[0].command == "gitmesh node rename corinth athens"
    run(world, "node", "rename", "corinth", "athens")
    orphans = open_mesh(world.mesh).resolve()[0].record.orphans
    assert {each.assignment for each in orphans.values()} == {"notes@athens"}
