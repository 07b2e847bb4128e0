"""A path, port or name stays reserved for the assignment deployed with it."""

import pytest

from tests.cli.commands.test_behind_main import run_json
from tests.cli.commands.test_edits_after_rename import deploy, run
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


@pytest.fixture
def world(tmp_path):
    world = World.begin(tmp_path)
    run(
        world,
        "assign",
        "vaultwarden",
        "athens",
        "--place",
        "data=/srv/a/b",
        "--set",
        "web.name=keys.example.org",
    )
    deploy(world)
    return world


@pytest.mark.parametrize("place", ["/srv/a", "/srv/a/b", "/srv/a/b/c"])
@pytest.mark.system(except_for=["/srv/a/b"])
def test_a_place_is_held_until_its_data_has_left(world, place):
    run(world, "place", "gitea@athens", "data", place)
    assert [each["subject"] for each in run_json(world, "check")["refusals"]] == ["gitea@athens.data"]
    run(world, "place", "vaultwarden@athens", "data", "/srv/other")
    (refusal,) = run_json(world, "check")["refusals"]
    assert refusal["message"].endswith("that the data of vaultwarden@athens.data has left /srv/a/b")
    run(world, "place", "gitea@athens", "data", "/srv/a/bc")
    assert run_json(world, "check")["result"] == "resolved"


def test_plan_names_previous_owner_of_reused_path(world):
    run(world, "remove", "vaultwarden@athens")
    run(world, "assign", "redis", "athens", "--place", "data=/srv/a/b")
    plan = gitmesh("plan", "--verbose", "--repo", world.mesh).output
    assert "was vaultwarden@athens.data" in plan and "unless it already has data" not in plan


def test_unassign_does_not_free_source_of_pending_move(world):
    run(world, "place", "vaultwarden@athens", "data", "/srv/other")
    deploy(world)
    run(world, "remove", "vaultwarden@athens")
    run(world, "assign", "redis", "athens", "--place", "data=/srv/a/b")
    assert [each["code"] for each in run_json(world, "check")["refusals"]] == ["place-held"]


@pytest.mark.parametrize("moves", [True, False])
def test_neither_place_of_an_unfinished_move_is_called_the_older_copy(world, moves):
    world.use_manual_moves("vaultwarden")
    if moves:
        run(world, "place", "vaultwarden@athens", "data", "/srv/other")
        deploy(world)
    run(world, "remove", "vaultwarden@athens")
    deploy(world)
    listed = gitmesh("purge", "--repo", world.mesh).output
    assert "older copy" not in listed and listed.count("may be the only copy") == 2 * moves


@pytest.mark.parametrize("claim", ["place data /srv/x", "place http 8099", "set web.name x.example.org"])
@pytest.mark.system
def test_main_has_priority_before_deploy_is_fetched(world, claim):
    verb, name, value = claim.split()
    run(world, verb, "vaultwarden@athens", name, value)
    git(world.mesh, "commit", "-qam", "first")
    git(world.mesh, "update-ref", "refs/remotes/origin/main", "HEAD")
    run(world, verb, "gitea@athens", name, value)
    assert [each["subject"] for each in run_json(world, "check")["refusals"]] == [f"gitea@athens.{name}"]
