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
from tests.cli.begun import gitmesh
from tests.deploy.operators import appoint
from tests.trust.people import operator
from tests.world import DATABASE, World, git

pytestmark = [pytest.mark.integration, pytest.mark.rule("G14")]

MOVED = "gitea@delphi.database"


def deploy(world: World, why: str = "a change") -> None:
    """Commit everything, and deploy it."""
    world.commit_push(why)
    done = world.deploy(world.pass_time(60))
    assert not done.refusals, done.refusals


def moves(world: World, from_: str, to: str) -> None:
    assert gitmesh("move", "--repo", world.mesh, f"gitea@{from_}", to).exit_code == 0
    done = gitmesh("assign", "--repo", world.mesh, "gitea", to, "--moved", "data")
    assert done.exit_code == 0, done.output
    deploy(world, f"gitea on {to}")


def athens(world: World) -> Exposure:
    return received_by_node(open_mesh(world.mesh), "athens")


def asked(world: World) -> dict[str, int]:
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


def test_what_moved_away_is_asked_for_anew_once_and_its_sessions_end(world: World) -> None:
    moves(world, "athens", "delphi")
    done = gitmesh("node", "revoke", "--repo", world.mesh, "athens")
    assert done.exit_code == 0, done.output
    assert "more secrets may be exposed" not in done.output
    first = asked(world)
    assert (first[MOVED], first["cut-off"][MOVED]) == (1, ["delphi"])
    assert gitmesh("check", "--repo", world.mesh).exit_code == 0
    for _ in range(2):
        deploy(world, "athens is stolen")
        again = gitmesh("node", "revoke", "--repo", world.mesh, "athens")
        assert (again.exit_code, asked(world)) == (0, first), "it has another value since"


def test_a_machine_that_was_replaced_may_turn_out_to_be_stolen(world: World) -> None:
    done = gitmesh("node", "replace", "--repo", world.mesh, "athens")
    assert "before you accept the new machine: gitmesh node revoke athens" in done.output
    before = (world.mesh / "nodes/athens.yaml").read_bytes()
    assert gitmesh("node", "revoke", "--repo", world.mesh, "athens").exit_code == 0
    assert asked(world)[DATABASE] == 1
    assert (world.mesh / "nodes/athens.yaml").read_bytes() == before, "the next machine's token counts"


def test_what_was_rotated_since_stays_and_what_was_given_up_does_not(world: World) -> None:
    moves(world, "athens", "delphi")
    world.write("rotations.yaml", f"{MOVED}: 1\n")
    deploy(world)
    assert MOVED not in athens(world).made
    world.write("rotations.yaml", f"{MOVED}: 1\nabandon: [{MOVED}]\n")
    deploy(world)
    opened = open_mesh(world.mesh)
    received = athens(world)
    assert received.made[MOVED] == 2
    after = opened.with_files(request_rotations(opened, received)).mesh
    assert (after.rotations[MOVED], after.abandon) == (2, ()), "else the vault would not begin"


def test_a_machine_that_had_another_name_had_its_secrets_too(world: World) -> None:
    moves(world, "athens", "delphi")
    assert gitmesh("node", "rename", "--repo", world.mesh, "athens", "corinth").exit_code == 0
    assert MOVED in received_by_node(open_mesh(world.mesh), "corinth").made
    deploy(world, "another name")
    text = (world.mesh / "nodes/corinth.yaml").read_text()
    assert "was: athens\n" in text
    world.write("nodes/corinth.yaml", text.replace("was: athens\n", ""))
    deploy(world, "nothing speaks of the first one")
    assert MOVED in received_by_node(open_mesh(world.mesh), "corinth").made


def test_a_git_host_that_leaves_a_deploy_out_is_named(world: World) -> None:
    moves(world, "athens", "delphi")
    deploy(world, "the next")
    branch = git(world.bare, "rev-parse", "deploy")
    alone = git(world.bare, "commit-tree", f"{branch}^{{tree}}", "-m", "all that there ever was")
    for ref in ("refs/heads/deploy", "refs/gitmesh/whole"):
        git(world.bare, "update-ref", ref, alone)
    received = athens(world)
    assert MOVED not in received.made
    assert "the deploy branch is missing the deploys before" in "\n".join(manual_steps(received))


def test_without_origin_it_is_revoked_all_the_same_and_says_what_is_not_known(world: World) -> None:
    world.bare.rename(world.folder / "gone")
    done = gitmesh("node", "revoke", "--repo", world.mesh, "athens")
    assert (done.exit_code, asked(world)[DATABASE]) == (0, 1)
    assert "more secrets may be exposed:" in done.output
    (world.folder / "gone").rename(world.bare)


def test_a_person_had_what_was_revealed_and_with_a_recovery_key_everything(
    world: World, tmp_path: Path
) -> None:
    carol = operator(tmp_path, "carol")
    appoint(world, [read_key(world.root("delphi") / CONTROLLER_KEY, SigningKey), carol], 1)
    key = carol.public_text
    assert not received_by_person(open_mesh(world.mesh), [key]).made
    world.write("reveals.yaml", f"{DATABASE}: {key} carol@example.org\n")
    assert set(received_by_person(open_mesh(world.mesh), [key]).made) == {DATABASE}
    deploy(world, "Carol looks")
    (world.mesh / "reveals.yaml").unlink()
    deploy(world, "and has seen it")
    received = received_by_person(open_mesh(world.mesh), [f"{key} carol@example.org", "age1stranger"])
    assert received.made == {DATABASE: 1}
    assert received.at_once == {DATABASE}
    everything = received_by_person(open_mesh(world.mesh), world.trusted_root().recovery.age)
    assert everything == received_by_node(open_mesh(world.mesh), "delphi")
    assert received.made.keys() < everything.made.keys()


def test_all_that_a_stolen_recovery_key_could_read_is_rotated_by_the_command_that_is_printed(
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
    assert everything.made and asked(world).keys() >= everything.made.keys()
