"""A place stays with whoever is deployed with it."""

import pytest

from tests.cli.test_behind import said
from tests.cli.test_earlier_names import deploy, run
from tests.world import World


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
def test_a_place_is_held_until_its_data_has_left(world, place):
    run(world, "place", "gitea@athens", "data", place)
    assert [each["subject"] for each in said(world, "check")["refusals"]] == ["gitea@athens.data"]
    run(world, "place", "vaultwarden@athens", "data", "/srv/other")
    (refusal,) = said(world, "check")["refusals"]
    assert refusal["message"] == "the data of vaultwarden@athens.data still lies in /srv/a/b"
    run(world, "place", "gitea@athens", "data", "/srv/a/bc")
    assert said(world, "check")["result"] == "resolved"
