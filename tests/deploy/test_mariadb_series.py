"""MariaDB migrates data irreversibly, so a commit must confirm a new release series (G8)."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.refusal import Code, Refusal
from tests.cli.mesh_setup import gitmesh
from tests.real import PROJECT
from tests.world import World, git

MODULE = "modules/mariadb/module.yaml"
ASSIGNMENT = "assignments/sparta/mariadb.yaml"


def push_image_tag(world: World, tag: str) -> None:
    image = f"mariadb:{tag}@sha256:{tag.replace('.', ''):0<64}"
    world.write(MODULE, re.sub(r"mariadb:[0-9.]+@sha256:\w+", image, (world.mesh / MODULE).read_text()))
    world.commit_push(tag)


def deploy_and_fetch(world: World) -> None:
    assert world.deploy().refusals == ()
    git(world.mesh, "fetch", "-q")


def single_refusal(world: World) -> Refusal:
    """Return the only refusal of main, asserting that check and deploy agree."""
    (refusal,) = open_mesh(world.mesh).resolve()[1]
    assert world.deploy().refusals == (refusal,)
    return refusal


@pytest.mark.integration
@pytest.mark.rule("G8")
@pytest.mark.parametrize("has_rule", [False, True], ids=["a module of 0.1.0", "today's"])
def test_new_release_series_needs_confirmation(tmp_path: Path, has_rule: bool) -> None:
    module = (PROJECT / "mesh-repo-template" / MODULE).read_text()
    module = module if has_rule else re.sub(r" +upgrade: .*\n", "", module)
    world = World.begin(tmp_path)
    world.write(MODULE, module)
    world.write(ASSIGNMENT, "")
    world.commit_push()
    deploy_and_fetch(world)
    push_image_tag(world, "11.8.99")
    assert not open_mesh(world.mesh).resolve()[1], "a patch release"

    push_image_tag(world, "12.1.2")
    refusal = single_refusal(world)
    assert refusal.code is Code.UPGRADE_UNSAID and "irreversibly" in refusal.message
    assert refusal.answers[0].command == "gitmesh assign mariadb sparta --moved data"
    gitmesh(*shlex.split(refusal.answers[0].command)[1:], "--repo", world.mesh)
    assert "irreversibly" in gitmesh("plan", "--repo", world.mesh).output
    world.commit_push("it is backed up")
    deploy_and_fetch(world)

    push_image_tag(world, "12.2.1")
    assert single_refusal(world).code is Code.UPGRADE_UNSAID, "the word counts once"
