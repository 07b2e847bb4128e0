"""Removing a node or operator rotates every secret they received, even if it has moved (G14)."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.app.keys.first_keys import CONTROLLER_KEY, ROOT_KEY
from gitmesh.app.keys.forced_rotations import (
    Exposure,
    manual_steps,
    received_by_node,
    received_by_person,
    request_rotations,
)
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.repo.yaml.document import read
from gitmesh.trust.keys import AgeKey, SigningKey, read_key
from tests.cli.mesh_setup import gitmesh
from tests.deploy.operators import appoint_approvers
from tests.trust.ssh_operators import operator
from tests.world import DATABASE, World, git

pytestmark = [pytest.mark.integration, pytest.mark.rule("G14")]

MOVED = "gitea@delphi.database"


def deploy(world: World, why: str = "a change") -> None:
    """Commit everything, and deploy it."""
    world.commit_push(why)
    done = world.deploy(world.pass_time(60))
    assert not done.refusals, done.refusals


def move_gitea(world: World, from_: str, to: str) -> None:
    assert gitmesh("move", "--repo", world.mesh, f"gitea@{from_}", to).exit_code == 0
    done = gitmesh("assign", "--repo", world.mesh, "gitea", to, "--moved", "data")
    assert done.exit_code == 0, done.output
    deploy(world, f"gitea on {to}")


def athens_exposure(world: World) -> Exposure:
    return received_by_node(open_mesh(world.mesh), "athens")


def requested_rotations(world: World) -> dict[str, int]:
    """Return the merged content of all rotation files."""
    found = {}
    for file in [*world.mesh.glob("rotations.yaml"), *world.mesh.glob("rotations.d/*")]:
        found.update(read(file.name, file.read_bytes())[0])
    return found


@pytest.fixture
def world(tmp_path: Path) -> World:
    """The small mesh, deployed; no node has pulled."""
    made = World.begin(tmp_path)
    deploy(made)
    return made


def test_moved_secret_is_rotated_once_with_cut_off(world: World) -> None:
    move_gitea(world, "athens", "delphi")
    done = gitmesh("node", "revoke", "--repo", world.mesh, "athens")
    assert done.exit_code == 0, done.output
    assert "more secrets may be exposed" not in done.output
    first = requested_rotations(world)
    assert (first[MOVED], first["cut-off"][MOVED]) == (1, ["delphi"])
    assert gitmesh("check", "--repo", world.mesh).exit_code == 0
    for _ in range(2):
        deploy(world, "athens is stolen")
        again = gitmesh("node", "revoke", "--repo", world.mesh, "athens")
        assert (again.exit_code, requested_rotations(world)) == (0, first), "it has another value since"


def test_replaced_node_can_still_be_revoked(world: World) -> None:
    done = gitmesh("node", "replace", "--repo", world.mesh, "athens")
    assert "before you accept the new machine: gitmesh node revoke athens" in done.output
    before = (world.mesh / "nodes/athens.yaml").read_bytes()
    assert gitmesh("node", "revoke", "--repo", world.mesh, "athens").exit_code == 0
    assert requested_rotations(world)[DATABASE] == 1
    assert (world.mesh / "nodes/athens.yaml").read_bytes() == before, "the next machine's token counts"


def test_only_unabandoned_rotation_clears_exposure(world: World) -> None:
    move_gitea(world, "athens", "delphi")
    world.write("rotations.yaml", f"{MOVED}: 1\n")
    deploy(world)
    assert MOVED not in athens_exposure(world).rotatable
    world.write("rotations.yaml", f"{MOVED}: 1\nabandon: [{MOVED}]\n")
    deploy(world)
    opened = open_mesh(world.mesh)
    received = athens_exposure(world)
    assert received.rotatable[MOVED] == 2
    after = opened.with_files(request_rotations(opened, received)).mesh
    assert (after.rotations[MOVED], after.abandon) == (2, ()), "else the vault would not begin"


def test_exposure_survives_node_rename(world: World) -> None:
    move_gitea(world, "athens", "delphi")
    assert gitmesh("node", "rename", "--repo", world.mesh, "athens", "corinth").exit_code == 0
    assert MOVED in received_by_node(open_mesh(world.mesh), "corinth").rotatable
    deploy(world, "another name")
    text = (world.mesh / "nodes/corinth.yaml").read_text()
    assert "was: athens\n" in text
    world.write("nodes/corinth.yaml", text.replace("was: athens\n", ""))
    deploy(world, "nothing speaks of the first one")
    assert MOVED in received_by_node(open_mesh(world.mesh), "corinth").rotatable


def test_truncated_deploy_history_is_reported(world: World) -> None:
    move_gitea(world, "athens", "delphi")
    deploy(world, "the next")
    branch = git(world.bare, "rev-parse", "deploy")
    alone = git(world.bare, "commit-tree", f"{branch}^{{tree}}", "-m", "all that there ever was")
    for ref in ("refs/heads/deploy", "refs/gitmesh/whole"):
        git(world.bare, "update-ref", ref, alone)
    received = athens_exposure(world)
    assert MOVED not in received.rotatable
    assert "the deploy branch is missing the deploys before" in "\n".join(manual_steps(received))


def test_offline_revoke_warns_of_unknown_exposure(world: World) -> None:
    world.bare.rename(world.folder / "gone")
    done = gitmesh("node", "revoke", "--repo", world.mesh, "athens")
    assert (done.exit_code, requested_rotations(world)[DATABASE]) == (0, 1)
    assert "more secrets may be exposed:" in done.output
    (world.folder / "gone").rename(world.bare)


def test_operator_exposure_covers_reveals_and_recovery_key(world: World, tmp_path: Path) -> None:
    carol = operator(tmp_path, "carol")
    appoint_approvers(world, [read_key(world.root("delphi") / CONTROLLER_KEY, SigningKey), carol], 1)
    key = carol.public_text
    assert not received_by_person(open_mesh(world.mesh), [key]).rotatable
    world.write("reveals.yaml", f"{DATABASE}: {key} carol@example.org\n")
    assert set(received_by_person(open_mesh(world.mesh), [key]).rotatable) == {DATABASE}
    deploy(world, "Carol looks")
    (world.mesh / "reveals.yaml").unlink()
    deploy(world, "and has seen it")
    received = received_by_person(open_mesh(world.mesh), [f"{key} carol@example.org", "age1stranger"])
    assert received.rotatable == {DATABASE: 1}
    assert received.cut_off == {DATABASE}
    everything = received_by_person(open_mesh(world.mesh), world.trusted_root().recovery.age)
    assert everything == received_by_node(open_mesh(world.mesh), "delphi")
    assert received.rotatable.keys() < everything.rotatable.keys()


def test_suggested_command_rotates_recovery_key_exposure(
    world: World,
) -> None:
    (old,) = world.trusted_root().recovery.age
    everything = received_by_person(open_mesh(world.mesh), [old])
    new, key = AgeKey.generate().public_text, world.root("delphi") / ROOT_KEY
    done = gitmesh("trust", "recovery", "--add", new, "--remove", old, "--key", key, "--repo", world.mesh)
    assert done.exit_code == 0, done.output
    (line,) = (each for each in done.output.splitlines() if "gitmesh rotate " in each)
    assert line.startswith("left to do: if the old key may be compromised: ")
    done = gitmesh(*line.partition("gitmesh ")[2].split(), "--yes", "--repo", world.mesh)
    assert done.exit_code == 0, done.output
    assert everything.rotatable and requested_rotations(world).keys() >= everything.rotatable.keys()
