"""Commands whose advice depends on the last deploy fetch its record."""

from __future__ import annotations

import pytest

from gitmesh.app.workspace.behind_main import open_to_edit
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = pytest.mark.integration

DEPLOY = "refs/remotes/origin/deploy"


def test_check_refuses_what_the_server_would_refuse(world: World) -> None:
    git(world.mesh, "update-ref", "-d", DEPLOY)
    world.edit("assignments/athens/gitea.yaml", ["as"], "another_identity")
    git(world.mesh, "add", "-A")
    assert gitmesh("check", "--staged", "--repo", world.mesh).exit_code == 0, "hooks stay offline"
    assert gitmesh("check", "--repo", world.mesh).exit_code == 3


def test_check_works_without_origin(world: World) -> None:
    git(world.mesh, "remote", "set-url", "origin", str(world.folder / "missing.git"))
    assert gitmesh("check", "--repo", world.mesh).exit_code == 0


def test_move_gives_the_same_advice_before_and_after_a_fetch(world: World) -> None:
    git(world.mesh, "update-ref", "-d", DEPLOY)
    before = gitmesh("move", "gitea@athens", "sparta", "--repo", world.mesh)
    git(world.mesh, "add", "-A")
    git(world.mesh, "reset", "-q", "--hard")
    git(world.mesh, "fetch", "-q")
    after = gitmesh("move", "gitea@athens", "sparta", "--repo", world.mesh)
    assert (before.exit_code, before.output) == (0, after.output)


def test_purge_keeps_the_newest_downloaded_record_without_origin(world: World) -> None:
    assert gitmesh("status", "--repo", world.mesh).output  # which fills its own cache
    git(world.mesh, "update-ref", "-d", DEPLOY)
    git(world.mesh, "remote", "set-url", "origin", str(world.folder / "missing.git"))
    checkout = open_to_edit(world.mesh, fetch=True)
    assert checkout.record.assignments and checkout.as_published().record == checkout.record
