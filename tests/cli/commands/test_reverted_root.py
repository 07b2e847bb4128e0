"""A reverted trust root is reported the same way, whatever a clone has fetched."""

from __future__ import annotations

import pytest

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey, SigningKey, read_key
from gitmesh.trust.root import open_root
from gitmesh.trust.succession import propose, successor_root, with_signature
from tests.cli.commands.test_next_step_hints import clock, output_of
from tests.cli.commands.test_revocation import running, world
from tests.cli.commands.test_revocation_races import refusal_codes, require_approvals, trust
from tests.deploy.operators import ADA, BOB, approve, renew_root
from tests.world import World, git

pytestmark = pytest.mark.integration

__all__ = ["clock", "running", "world"]


@pytest.mark.rule("G14")
def test_reverted_root_is_reported_without_prior_fetch(world: World) -> None:
    require_approvals(world)
    trust(world, "join", "carol", AgeKey.generate().public_text)
    world.commit_push()
    git(world.mesh, "revert", "--no-edit", "HEAD")
    git(world.mesh, "push", "origin", "main")
    git(world.mesh, "fetch", "origin")
    assert "root 3 was removed" in output_of(world, "approve")
    assert "failed   main " in (status := output_of(world, "status")) and "restore the file" in status
    assert refusal_codes(world, "check") == ["root-bad"]
    assert [each.subject for each in world.deploy().refusals] == ["trust/3.root.json"]
    git(world.mesh, "revert", "--no-edit", "HEAD")
    git(world.mesh, "push", "origin", "main")
    approve(world, ADA, BOB)
    assert not world.deploy().refusals and "trust/3.root.json" in world.deployed()


@pytest.mark.rule("G14")
def test_check_refuses_another_root_under_a_deployed_version(world: World) -> None:
    first = open_root((world.mesh / "trust/1.root.json").read_bytes())
    renew_root(world)
    world.deploy()
    assert not refusal_codes(world, "check")
    key = read_key(world.root("delphi") / ROOT_KEY, SigningKey)
    other = with_signature(first, propose(first, successor_root(first, world.now + 1)), key)
    (world.mesh / other.path).write_bytes(other.blob)
    assert refusal_codes(world, "check") == ["root-bad"]
    world.commit_push()
    with pytest.raises(VerificationError):
        world.deploy()


@pytest.mark.rule("G14")
def test_invalid_root_file_can_be_removed(world: World) -> None:
    world.write("trust/2.root.json", "<<<<<<< HEAD\n")
    world.commit_push()
    git(world.mesh, "fetch", "origin")
    git(world.mesh, "revert", "--no-edit", "HEAD")
    assert not refusal_codes(world, "check")
    git(world.mesh, "push", "origin", "main")
    assert not refusal_codes(world, "check") and not world.deploy().refusals
