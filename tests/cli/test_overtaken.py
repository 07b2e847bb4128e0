"""Changes merged before a revocation grant nothing, and a revert cannot undo it (G14)."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.cli.main import cli
from gitmesh.deploy.remote_state import newest_root
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey
from tests.cli.begun import gitmesh
from tests.cli.test_put_out import run, running, world
from tests.cli.test_received import deploy
from tests.deploy.operators import ADA, BOB, appoint, approve, rename
from tests.real import PROJECT
from tests.world import DATABASE, World, git

__all__ = ["running", "world"]
pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G14")]


def trust(world: World, *arguments: str | Path) -> str:
    return run(world, "trust", *arguments, "--key", world.root("delphi") / ROOT_KEY)


def move_vault(world: World, old: str, new: str) -> None:
    public = world.folder / "vault.json"
    public.write_text(gitmesh("vault", "keys", "--root", world.root(new), "--format", "json").output)
    run(world, "move", f"gitmesh-vault@{old}", new)
    trust(world, "vault", "--node", new, "--public", public)
    world.commit_push()


def vault(world: World) -> str:
    return newest_root(world.deployed()).root.roles.vault.node


def govern(world: World) -> None:
    appoint(world)
    approve(world, ADA, BOB)
    world.deploy()


@pytest.mark.parametrize("steps", ["revoke", "replace", "revoke replace"])
def test_a_signed_root_makes_no_vault_of_a_machine_that_went_since(world: World, steps: str) -> None:
    move_vault(world, "delphi", "athens")
    said = ""
    for step in steps.split():
        said += run(world, "node", step, "athens")
        world.commit_push()
    held = world.deploy().held
    assert vault(world) == "delphi"
    assert held is not None and held.refused and held.command in said
    run(world, "move", "gitmesh-vault@athens", "delphi")
    world.commit_push()
    assert world.deploy().refusals and vault(world) == "delphi", "nor by a main that does not resolve"


def test_the_vault_goes_back_to_the_machine_that_it_was_on(world: World) -> None:
    move_vault(world, "delphi", "athens")
    run(world, "node", "revoke", "athens")
    move_vault(world, "athens", "delphi")
    assert world.deploy().held is None and vault(world) == "delphi"
    assert not world.pull("delphi").failed
    assert not world.pull("sparta").failed


@pytest.mark.parametrize("gift", ["the vault", "a new value", "nothing"])
def test_an_approval_that_waits_gives_nothing_to_a_node_that_was_revoked_since(
    world: World, gift: str
) -> None:
    govern(world)
    if gift == "the vault":
        move_vault(world, "delphi", "athens")
    elif gift == "a new value":
        run(world, "rotate", DATABASE)
    waited = rename(world)
    approve(world, ADA, BOB)
    run(world, "node", "revoke", "athens")
    world.commit_push()
    before = world.deployed()["approval.json"]
    world.deploy()
    assert (world.deployed()["approval.json"] != before) == (gift == "nothing"), waited


def test_an_approval_that_waits_reveals_nothing_to_somebody_who_left_since(world: World) -> None:
    trust(world, "join", "carol", carols := AgeKey.generate().public_text)
    world.commit_push()
    govern(world)
    run(world, "reveal", DATABASE, "--to", carols)
    world.commit_push()
    approve(world, ADA, BOB)
    trust(world, "leave", "carol")
    world.commit_push()
    world.deploy()
    assert carols.encode() not in world.deployed()["nodes/delphi/slice.json"]


def refused(world: World, *arguments: str) -> list[str]:
    said = json.loads(gitmesh(*arguments, "--repo", world.mesh, "--format", "json").stdout)
    return [each["code"] for each in said.get("refusals", ())]


@pytest.mark.parametrize("code", ["key-held", "root-bad"])
def test_check_and_plan_refuse_the_revert_that_no_deploy_takes(world: World, code: str) -> None:
    before = git(world.mesh, "rev-parse", "HEAD")
    if code == "key-held":
        run(world, "node", "revoke", "athens")
    else:
        trust(world, "join", "carol", AgeKey.generate().public_text)
    deploy(world)
    git(world.mesh, "fetch", "origin")
    git(world.mesh, "revert", "--no-edit", "HEAD")
    for command in (["check"], ["check", "--staged"], ["check", "--revision", "HEAD"], ["plan"]):
        assert refused(world, *command) == [code]
    assert not refused(world, "check", "--revision", before), "an older commit undoes nothing"
    git(world.mesh, "branch", "reverted")
    git(world.mesh, "reset", "--hard", "HEAD~")
    rename(world)
    world.deploy()
    git(world.mesh, "checkout", "-q", "reverted")
    assert refused(world, "plan") == refused(world, "check") == [code], "main went on meanwhile"
    git(world.mesh, "checkout", "-q", before)
    assert not refused(world, "check"), "nor does a branch that is behind"


def test_the_hook_refuses_that_revert_too(world: World) -> None:
    run(world, "node", "revoke", "athens")
    deploy(world)
    git(world.bare, "config", "core.hooksPath", str(PROJECT / "hooks"))
    git(world.bare, "config", "gitmesh.program", str(Path(sys.executable).with_name("gitmesh")))
    git(world.mesh, "revert", "--no-edit", "HEAD")
    pushed = subprocess.run(["git", "push", "origin", "main"], cwd=world.mesh, capture_output=True, text=True)
    assert pushed.returncode and "restores keys" in pushed.stderr


def test_a_root_that_is_reverted_before_it_is_approved_stops_no_renewal(world: World) -> None:
    govern(world)
    trust(world, "join", "carol", AgeKey.generate().public_text)
    world.commit_push()
    stood = world.deploy().seq
    git(world.mesh, "fetch", "origin")
    git(world.mesh, "revert", "--no-edit", "HEAD")
    assert refused(world, "check") == ["root-bad"]
    git(world.mesh, "push", "origin", "main")
    world.now += 2 * 86400
    done = world.deploy()
    assert done.seq > stood and [each.subject for each in done.refusals] == ["trust/3.root.json"]
    git(world.bare, "update-ref", "refs/heads/main", "main~2")
    with pytest.raises(VerificationError, match="3 was seen"):
        world.deploy()


def test_a_program_that_signs_a_root_shows_it_too(world: World) -> None:
    run(world, "trust", "join", "carol", carols := AgeKey.generate().public_text)
    key = world.root("delphi") / ROOT_KEY
    done = gitmesh("trust", "sign", "--repo", world.mesh, "--key", key, "--format", "json")
    said = json.loads(done.output)
    assert said["wrote"] == "trust/2.root.json" and "beware" in said
    assert carols in said["changes"]["recovery"]["will-be"]


@pytest.mark.parametrize("answer", ["", "n\n", "y\n"])
def test_a_mesh_begins_anew_without_its_secrets_only_if_somebody_says_so(world: World, answer: str) -> None:
    git(world.mesh, "fetch", "origin")
    git(world.mesh, "rm", "-q", "trust/1.root.json")
    machine = world.folder / "another"
    done = CliRunner().invoke(cli, ["genesis", "--repo", str(world.mesh), "--root", str(machine)], answer)
    began = answer == "y\n"
    assert (done.exit_code == 0) == (world.mesh / "trust/1.root.json").exists() == machine.exists() == began
    assert "gitmesh vault recover" in done.stderr
