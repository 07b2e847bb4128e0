"""A module change reaches the canary nodes first, and the rest after their signed reports (G16)."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.repo.yaml.edit import drop
from gitmesh.trust.documents import Rollout, RunState
from tests.deploy.operators import ADA, BOB, appoint_approvers, approve, deployed_approval
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

WEB = """\
module: web
requires: {}
containers:
  web:
    image: docker.io/library/web:1@sha256:%s
    env: {GREETING: %s}
"""


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A mesh that runs `web` on the canary athens and on sparta."""
    world = World.begin(tmp_path)
    greet(world, "hello")
    for node in ("athens", "sparta"):
        world.write(f"assignments/{node}/web.yaml", "")
    world.edit("nodes/athens.yaml", ["labels"], ["early"])
    world.edit("mesh.yaml", ["rollout"], {"first": "early", "healthy": "10m"})
    world.commit_push()
    result = world.deploy()
    assert (result.refusals, result.rollout) == ((), None), "a first deploy changes nothing"
    world.round()
    return world


def greet(world: World, greeting: str) -> None:
    world.write("modules/web/module.yaml", WEB % ("a" * 64, greeting))


def greeting(world: World, node: str) -> str:
    path = f"var/lib/gitmesh/files/web@{node}/web.environment"
    return (world.root(node) / path).read_text().strip()


@pytest.mark.rule("G16")
def test_other_nodes_follow_after_the_healthy_period(world: World) -> None:
    greet(world, "welcome")
    world.write("assignments/sparta/postgres.yaml", "holds: [mesh-store]\nplace: {sql: 31500}\n")
    world.commit_push()
    result = world.deploy()
    begun = Rollout(("athens",), 600, {"web": result.seq})
    assert (result.refusals, result.rollout) == ((), begun)
    pulled = world.round()
    assert (greeting(world, "athens"), greeting(world, "sparta")) == ("GREETING=welcome", "GREETING=hello")
    (held,) = (each for each in pulled["sparta"].stands if each.way is RunState.HELD)
    assert held.assignment == "web@sparta" and "athens" in (held.why or "")
    postgres = (world.root("sparta") / "var/lib/gitmesh/files/postgres@sparta/postgres.json").read_text()
    assert "31500" in postgres, "nothing else of the deploy is held back"

    world.pass_time(599)
    world.round()
    assert world.deploy().rollout == begun, "not long enough yet"
    # An invalid main neither ends the rollout early nor blocks it.
    world.write("assignments/athens/nothing.yaml", "")
    world.commit_push()
    again = world.deploy()
    assert again.refusals and again.rollout == begun

    world.pass_time(1)
    assert world.pull("athens").proven == ("web",)
    released = world.deploy()
    assert released.refusals and released.rollout is None and released.seq > result.seq
    assert not [each for each in world.pull("sparta").stands if each.way is RunState.HELD]
    assert greeting(world, "sparta") == "GREETING=welcome"


@pytest.mark.rule("G16")
def test_new_change_restarts_the_rollout_and_needs_a_canary_report(world: World) -> None:
    greet(world, "welcome")
    world.commit_push()
    world.deploy()
    world.round()
    world.pass_time(600)
    world.round()
    greet(world, "good evening")
    world.commit_push()
    result = world.deploy()
    assert result.rollout is not None and result.rollout.modules == {"web": result.seq}
    assert world.deploy().rollout == result.rollout, "what athens said was of the change before"
    world.pull("sparta")
    assert greeting(world, "sparta") == "GREETING=hello"
    report = world.files("refs/gitmesh/report/sparta")
    world.send("refs/gitmesh/report/athens", report)
    assert world.deploy().rollout == result.rollout
    # Without `rollout` in mesh.yaml, all nodes update immediately.
    mesh = world.mesh / "mesh.yaml"
    mesh.write_bytes(drop(mesh.read_bytes(), ["rollout"]))
    greet(world, "good night")
    world.commit_push()
    last = world.deploy()
    assert (last.refusals, last.rollout) == ((), None)
    world.pull("sparta")
    assert greeting(world, "sparta") == "GREETING=good night"


@pytest.mark.rule("G16")
def test_one_approval_covers_both_rollout_stages(world: World) -> None:
    appoint_approvers(world)
    approve(world, ADA, BOB)
    world.deploy()
    greet(world, "welcome")
    world.commit_push()
    approve(world, ADA, BOB)
    assert world.deploy().rollout is not None
    approved = deployed_approval(world)
    for _ in range(2):
        world.round()
        world.pass_time(600)
    assert greeting(world, "sparta") == "GREETING=hello"
    assert world.deploy().rollout is None and deployed_approval(world) == approved, "nobody had to sign again"
    world.pull("sparta")
    assert greeting(world, "sparta") == "GREETING=welcome"


def test_unaffected_nodes_of_a_large_mesh_do_not_report_during_a_rollout(world, monkeypatch):
    monkeypatch.setattr("gitmesh.core.model.heartbeat._MAX_PUSHES_PER_MINUTE", 2)
    for _ in range(3):
        world.round()
    before = world.refs("refs/gitmesh/report/")
    greet(world, "welcome")
    world.commit_push()
    assert world.deploy().rollout
    world.round()
    pushed = world.refs("refs/gitmesh/report/").items() - before.items()
    assert {ref.rpartition("/")[2] for ref, _ in pushed} == {"athens", "sparta"}
