"""A reverted trust root is reported the same way, whatever a clone has fetched."""

from __future__ import annotations

import pytest

from gitmesh.trust.keys import AgeKey
from tests.cli.test_overtaken import govern, refused, trust
from tests.cli.test_put_out import running, world
from tests.cli.test_way_on import clock, said
from tests.deploy.operators import ADA, BOB, approve
from tests.world import World, git

pytestmark = pytest.mark.integration

__all__ = ["clock", "running", "world"]


@pytest.mark.rule("G14")
def test_a_reverted_root_is_told_to_whoever_never_saw_it(world: World) -> None:
    govern(world)
    trust(world, "join", "carol", AgeKey.generate().public_text)
    world.commit_push()
    git(world.mesh, "revert", "--no-edit", "HEAD")
    git(world.mesh, "push", "origin", "main")
    git(world.mesh, "fetch", "origin")
    assert "root 3 was removed" in said(world, "approve")
    assert "failed   main " in (status := said(world, "status")) and "restore the file" in status
    assert refused(world, "check") == ["root-bad"]
    assert [each.subject for each in world.deploy().refusals] == ["trust/3.root.json"]
    git(world.mesh, "revert", "--no-edit", "HEAD")
    git(world.mesh, "push", "origin", "main")
    approve(world, ADA, BOB)
    assert not world.deploy().refusals and "trust/3.root.json" in world.deployed()


@pytest.mark.rule("G14")
def test_a_file_that_was_no_root_may_be_taken_away(world: World) -> None:
    world.write("trust/2.root.json", "<<<<<<< HEAD\n")
    world.commit_push()
    git(world.mesh, "fetch", "origin")
    git(world.mesh, "revert", "--no-edit", "HEAD")
    assert not refused(world, "check")
    git(world.mesh, "push", "origin", "main")
    assert not refused(world, "check") and not world.deploy().refusals
