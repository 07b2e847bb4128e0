"""A module change reaches the canary nodes first, and the rest after their signed reports (G16)."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from gitmesh.app.keys.controller import unfinished_rollouts
from gitmesh.core.model.condition import Reason
from gitmesh.deploy.audit import audit
from gitmesh.deploy.remote_state import Origin
from gitmesh.fsops import RootDir
from gitmesh.host.node.state import StateStore
from gitmesh.repo.yaml.edit import drop
from gitmesh.trust.documents import RunState
from tests.cli.mesh_setup import gitmesh
from tests.deploy.fleet import add_module, create_fleet, running_processes
from tests.deploy.operators import ADA, BOB, appoint_approvers, approve, deployed_approval, renew_root
from tests.world import DAY, NODES, World, git
from tests.years.released import RELEASES

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

WEB = """\
module: web
requires: {token: {module: secret}}
containers:
  web:
    image: docker.io/library/web:1@sha256:%s
    env: {GREETING: %s}
    files: {/token: {text: '${token:value}'}}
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
    begun = result.rollout
    assert (begun.first, begun.healthy, begun.modules) == (("athens",), 600, {"web": result.seq})
    pulled = world.round()
    assert (greeting(world, "athens"), greeting(world, "sparta")) == ("GREETING=welcome", "GREETING=hello")
    (held,) = (each for each in pulled["sparta"].stands if each.way is RunState.HELD)
    assert held.assignment == "web@sparta"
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
@pytest.mark.system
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
    assert not audit(Origin(world.folder / "audit.git", world.origin, world.now)).differs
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


@pytest.mark.rule("G16")
def test_rotation_and_trust_change_do_not_wait(world):
    def rotate(version):
        token = next(world.root("sparta").rglob("web@sparta/web/token"))
        before = token.read_bytes()
        world.write("rotations.yaml", f"web@sparta.token: {version}\n")
        world.commit_push()
        if version > 2:
            approve(world, ADA, BOB)
        assert world.deploy().rollout
        world.pull("delphi")
        world.pull("sparta")
        assert token.read_bytes() != before

    greet(world, "welcome")
    rotate(2)
    assert greeting(world, "sparta") == "GREETING=hello"
    appoint_approvers(world)
    approve(world, ADA, BOB)
    assert world.deploy().seq == world.pull("sparta").seq
    assert greeting(world, "sparta") == "GREETING=hello"
    rotate(3)
    world.edit("mesh.yaml", ["rollout", "skip"], ["web"])
    world.commit_push()
    assert world.deploy().rollout is None


@pytest.mark.rule("G16")
def test_revoking_the_only_canary_releases_nothing(world):
    greet(world, "welcome")
    blockers(world)
    assert gitmesh("node", "revoke", "athens", "--repo", world.mesh).exit_code == 0
    assert "web" in blockers(world)
    world.pull("sparta")
    assert greeting(world, "sparta") == "GREETING=hello"
    world.edit("nodes/athens.yaml", ["labels"], [])
    world.edit("nodes/sparta.yaml", ["labels"], ["early"])
    assert blockers(world) == {}


@pytest.mark.rule("G16")
def test_revocation_and_new_root_reach_a_node_that_a_stopped_rollout_holds(tmp_path):
    def has_stolen_peer():
        assert blockers(world) == {"web": {"c": Reason.NODE_SILENT}}
        assert RunState.HELD in [each.way for each in world.pull("p").stands]
        with RootDir(world.root("p")) as root:
            return key.encode() in StateStore(root).accepted()["network.json"]

    world = create_fleet(tmp_path, {"c": "canary", "p": "prod", "stolen": "prod"})
    key = "B" * 42 + "A="
    world.edit("nodes/stolen.yaml", ["address"], "10.213.0.1")
    world.edit("nodes/stolen.yaml", ["keys", "wireguard"], key)
    world.edit("nodes/stolen.yaml", ["wireguard"], {"endpoint": "stolen.example.org:51830"})
    world.edit("mesh.yaml", ["rollout"], {"first": "canary"})
    blockers(world)
    world.pull("p")
    world.write("values/web.yaml", "mesh: {workers: 3}\n")
    blockers(world)
    world.pull("c")
    world.pass_time(DAY)
    assert has_stolen_peer()
    assert gitmesh("node", "revoke", "stolen", "--repo", world.mesh).exit_code == 0
    renew_root(world)
    assert not has_stolen_peer()
    trusted = world.root("p") / "var/lib/gitmesh/trust/root.json"
    assert trusted.read_bytes() == (world.mesh / "trust/2.root.json").read_bytes()


def test_plan_names_changes_that_bypass_the_stages(world):
    def plan(*options):
        return gitmesh("plan", "--repo", world.mesh, *options).stdout

    def not_staged():
        return json.loads(plan("--format=json"))["not-staged"]

    world.edit("mesh.yaml", ["rollout", "healthy"], "5m")
    assert "  mesh.yaml rollout" in plan("--verbose").splitlines()
    (world.mesh / "assignments/athens/web.yaml").unlink()
    assert not_staged() == {}
    (world.mesh / "assignments/sparta/web.yaml").unlink()
    world.edit("mesh.yaml", ["gitmesh"], RELEASES[-1])
    world.edit("mesh.yaml", ["mailbox"], f"{world.origin}2")
    settings = {f"mesh@{node}": "node-settings" for node in NODES}
    assert not_staged() == {"web@athens": "removed", "web@sparta": "removed", **settings}
    assert {"  gitmesh", "  mailbox", "  web@athens and web@sparta"} <= set(plan().splitlines())


def test_plan_warns_that_a_held_version_loses_a_secret(world):
    module = world.mesh / "modules/web/module.yaml"
    module.write_text(module.read_text().replace("token", "key"))
    planned = json.loads(gitmesh("plan", "--repo", world.mesh, "--format", "json").stdout)
    assert planned["rollout-warnings"] == {"web@sparta": "secret-removed"}


def test_plan_warns_that_a_rename_or_disabling_rollouts_releases_a_held_change(world):
    def warnings():
        return json.loads(gitmesh("plan", "--repo", world.mesh, "--format", "json").stdout)[
            "rollout-warnings"
        ]

    greet(world, "welcome")
    blockers(world)
    mesh = world.mesh / "mesh.yaml"
    mesh.write_bytes(drop(mesh.read_bytes(), ["rollout"]))
    assert warnings() == {"web@sparta": "released-early"}
    git(world.mesh, "checkout", "mesh.yaml")
    gitmesh("node", "rename", "sparta", "thebes", "--repo", world.mesh)
    assert warnings() == {"web@thebes": "released-early"}


def blockers(world):
    """Deploy, and return the reason for each blocking node, by module."""
    world.commit_push()
    result = world.deploy()
    assert not result.refusals
    found = unfinished_rollouts(result, world.now)
    return {each.module: {node: why.reason for node, why in each.blockers.items()} for each in found}


@pytest.mark.rule("G16")
def test_failed_job_stops_only_its_module(tmp_path):
    def run(command):
        return json.loads(gitmesh(command, "--repo", world.mesh, "--format", "json").stdout)

    world = create_fleet(tmp_path, {"c": "canary", "p": "prod"}, int(time.time()) - 700)
    world.edit("mesh.yaml", ["rollout"], {"first": "canary"})
    with running_processes() as processes:
        blockers(world)
        world.edit("modules/web/module.yaml", ["jobs", "tidy", "command"], ["test", "-e", "fixed"])
        add_module(world, "cache")
        assert run("plan")["held"] == ["cache@delphi", "cache@p", "web@delphi", "web@p"]
        blockers(world)
        world.pull("c")
        world.pull("p")
        assert ("cache@c", "main") in processes and ("cache@p", "main") not in processes
        world.pull("c", world.pass_time(600))
        assert blockers(world) == {"web": {"c": Reason.JOB_FAILED}}
        assert [each["stopped-by"] for each in run("status")["rollouts"]] == [{"c": "job-failed"}]
        (world.root("c") / "fixed").touch()
        assert not world.pull("c", world.pass_time(60)).proven
        add_module(world, "web")
        assert set(run("plan")["not-staged"].values()) == {"revert"}
        assert blockers(world) == {}


@pytest.mark.rule("G16")
def test_absent_canary_stops_the_rollout_until_it_loses_its_label(tmp_path):
    world = create_fleet(tmp_path, {"a": "canary", "b": "canary"})
    world.edit("mesh.yaml", ["rollout"], {"first": "canary"})
    (world.mesh / "spreads/batch.yaml").unlink()
    blockers(world)
    world.write("values/web.yaml", "mesh: {workers: 3}\n")
    assert blockers(world) == {"web": {}}
    world.pull("a")
    world.pull("a", world.pass_time(600))
    assert blockers(world) == {"web": {"b": Reason.NODE_SILENT}}
    world.edit("nodes/b.yaml", ["state"], {"paused": {"reason": "repair", "until": "2030-01-01"}})
    blockers(world)
    world.pull("b")
    assert blockers(world) == {"web": {"b": Reason.NODE_PAUSED}}
    (stopped,) = unfinished_rollouts(world.deploy(), world.now)
    assert "gitmesh rollback web@b --sync" in [each.command for each in stopped.hints]
    world.edit("nodes/b.yaml", ["labels"], [])
    assert blockers(world) == {}


@pytest.mark.rule("G16")
def test_held_provider_drops_a_removed_consumer(world):
    def consumers():
        assert not world.deploy().refusals
        world.round()
        return list(world.root("sparta").glob("**/postgres/etc/consumers/*.txt"))

    module, container = "modules/postgres/module.yaml", ["containers", "postgres"]
    each = {"each": "postgres-database", "text": "allowed"}
    world.edit(module, [*container, "files", "/etc/consumers/${consumer:as}.txt"], each)
    world.write("assignments/athens/postgres.yaml", "")
    world.edit("mesh.yaml", ["rollout", "skip"], ["postgres"])
    world.commit_push()
    assert consumers()
    world.edit("mesh.yaml", ["rollout", "skip"], [])
    world.edit(module, [*container, "env", "TZ"], "UTC")
    git(world.mesh, "rm", "assignments/athens/gitea.yaml")
    world.commit_push()
    assert not consumers()
    assert RunState.HELD in [each.way for each in world.pull("sparta").stands]


@pytest.mark.rule("G18")
def test_stop_is_never_held_and_does_not_release_a_change(world: World) -> None:
    def deploy(**stopped: bool) -> None:
        for node, value in stopped.items():
            world.edit(f"assignments/{node}/web.yaml", ["stopped"], value)
        world.commit_push()
        world.deploy()
        world.round()

    greet(world, "suspect")
    deploy()
    deploy(athens=True, sparta=True)
    assert not (world.root("sparta") / "var/lib/gitmesh/files/web@sparta").exists()
    world.round(world.pass_time(700))
    deploy(sparta=False)
    assert greeting(world, "sparta") == "GREETING=hello"


@pytest.mark.rule("G18")
def test_new_rollout_skips_a_stopped_canary(world: World) -> None:
    world.edit("assignments/athens/web.yaml", ["stopped"], True)
    greet(world, "welcome")
    world.commit_push()
    assert world.deploy().rollout is None
