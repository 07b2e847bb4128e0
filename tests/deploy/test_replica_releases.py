"""Releases of a replicated service, with real deploys, pulls and reports."""

from __future__ import annotations

import json
import shutil
import time

import pytest

from gitmesh.app.keys.controller import unfinished_rollouts
from gitmesh.app.remote.waker import START_DEPLOY, Waker
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.waiting import sync_rounds
from gitmesh.app.waiting.await_service import await_service
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.overview import Overview
from gitmesh.assess.replicas import Redundancy
from gitmesh.assess.serving import Serving, serving_versions
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import node_of
from gitmesh.host.runtimes.base import FILES
from tests.cli.mesh_setup import gitmesh
from tests.deploy.operators import ADA, BOB, appoint_approvers, approve
from tests.deploy.replicated_shop import LEAD, REPLICAS, running_shop
from tests.world import NODES, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G20")]

with_and_without_sparta = pytest.mark.parametrize("silent", [set(), {"sparta"}], ids=["all", "silent"])


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """Version 1 serves on every node. Even the mesh's first deploy has waited for the migration."""
    with running_shop(tmp_path, int(time.time())) as made:
        monkeypatch.setattr("time.time", lambda: float(made.world.now))
        made.push(1)
        made.step()
        assert made.serving() == {LEAD: "1"}
        assert made.step().rollout is None
        assert made.take_events() == released("1", REPLICAS)
        yield made


def released(version, replicas):
    return [("migrate", LEAD, version), *(("start", node, version) for node in (LEAD, *replicas))]


def versions(default, **by_node):
    return dict.fromkeys(NODES, default) | by_node


def blockers(shop):
    (progress,) = unfinished_rollouts(shop.world.deploy(), shop.world.now)
    return {node: each.reason for node, each in progress.blockers.items()}


def counted(shop):
    """Return the nodes whose copies `status` counts as serving."""
    (service,) = Overview.of(collect_status(shop.world.mesh)).replicated
    return set(map(node_of, service.serving))


def roll_back(shop):
    done = gitmesh("rollback", "shop", "--yes", "--repo", shop.world.mesh)
    assert done.exit_code == 0, done.output
    shop.world.commit_push()


def return_of_sparta(shop):
    """Return the events of the first pull of the silent replica, for which nothing is deployed."""
    shop.take_events()
    shop.world.pull("sparta")
    return shop.take_events()


@with_and_without_sparta
@pytest.mark.system(except_for=["silent"])
def test_good_release_migrates_once_and_then_reaches_the_replicas(shop, silent):
    shop.silent = silent
    shop.push(2)
    planned = json.loads(gitmesh("plan", "--repo", shop.world.mesh, "--format", "json").stdout)
    assert planned["held"] == ["shop@delphi", "shop@sparta"]
    shop.step()
    assert shop.serving() == versions("1", athens="2")
    assert shop.step().rollout is None
    assert shop.take_events() == released("2", sorted(set(REPLICAS) - silent))
    assert return_of_sparta(shop) == [("start", node, "2") for node in silent]
    assert (shop.serving(), shop.nodes_with_jobs()) == (versions("2"), [LEAD])


@with_and_without_sparta
@pytest.mark.parametrize(
    ("fault", "reason"), [("fails-2", Reason.RELEASE_FAILED), ("crashes-2", Reason.ROLLED_BACK)]
)
@pytest.mark.system(except_for=["fails-*-all", "crashes-*-silent"])
def test_bad_release_stops_at_the_lead_until_it_is_fixed(shop, silent, fault, reason):
    shop.silent = silent
    (shop.database / fault).touch()
    shop.push(2)
    shop.step()
    shop.step()
    assert blockers(shop) == {LEAD: reason}
    assert {node for _, node, _ in shop.events} == {LEAD}
    assert return_of_sparta(shop) == []
    assert shop.serving() == versions("1")

    shop.push(3)
    shop.step()
    assert shop.step().rollout is None
    assert return_of_sparta(shop) == [("start", node, "3") for node in silent]
    assert shop.serving() == versions("3")


@with_and_without_sparta
@pytest.mark.system(except_for=["silent"])
def test_rollback_starts_with_the_lead_and_runs_no_migration(shop, silent):
    shop.push(2)
    shop.step()
    shop.step()
    shop.take_events()
    shop.silent = silent
    roll_back(shop)
    shop.step()
    assert shop.serving() == versions("2", athens="1")
    assert shop.step().rollout is None
    assert shop.take_events() == [("start", node, "1") for node in (LEAD, *REPLICAS) if node not in silent]
    assert return_of_sparta(shop) == [("start", node, "1") for node in silent]
    assert shop.serving() == versions("1")


@pytest.mark.system
def test_rollback_of_a_failed_release_restarts_nothing(shop):
    (shop.database / "fails-2").touch()
    shop.push(2)
    shop.step()
    roll_back(shop)
    shop.step()
    assert shop.step().rollout is None
    assert shop.take_events() == [("migrate", LEAD, "2")]


def test_no_copy_serves_after_a_failed_first_release(tmp_path):
    with running_shop(tmp_path, int(time.time())) as shop:
        (shop.database / "fails-1").touch()
        shop.push(1)
        shop.step()
        status = collect_status(shop.world.mesh)
    (service,) = Overview.of(status).replicated
    assert (service.state, service.serving) == (Redundancy.DOWN, ())
    assert Serving.PREVIOUS not in serving_versions(status).values()
    assert [hint.command.split()[1] for each in status.rollouts for hint in each.hints] == ["logs"]


def test_one_approval_covers_both_stages(shop):
    appoint_approvers(shop.world)
    shop.push(2)
    approve(shop.world, ADA, BOB)
    shop.step()
    assert shop.serving() == versions("1", athens="2")
    shop.push(3)  # main awaits another approval
    assert shop.step().rollout is None
    assert shop.serving() == versions("2")


def test_silent_lead_holds_the_release(shop):
    shop.silent = {LEAD}
    shop.push(2)
    shop.step()
    shop.world.pass_time(300)
    shop.step()
    assert (blockers(shop), shop.serving()) == ({LEAD: Reason.NODE_SILENT}, versions("1"))


@pytest.mark.system
def test_failing_scheduled_job_and_canary_settings_delay_nothing(shop):
    (shop.database / "untidy").touch()
    shop.world.edit("nodes/sparta.yaml", ["labels"], ["canary"])
    shop.world.edit("mesh.yaml", ["rollout"], {"first": "canary", "healthy": "1h", "skip": ["shop"]})
    shop.push(2)
    shop.step()
    assert not collect_status(shop.world.mesh).warnings
    assert Reason.JOB_FAILED in [each.reason for each in shop.world.pull(LEAD).conditions]
    assert shop.step().rollout is None
    assert shop.take_events() == released("2", REPLICAS)


def test_rotation_reaches_held_replicas_without_releasing_them(shop):
    def rotate(count):
        shop.world.write("rotations.yaml", f"shop@{LEAD}.token: {count}\n")
        shop.world.commit_push()
        shop.step()

    before = shop.token("sparta")
    (shop.database / "fails-2").touch()
    shop.push(2)
    rotate(2)
    assert before != shop.token("sparta") == shop.token(LEAD)

    shop.push(2, secret="other")  # without its key, the old version cannot be rebuilt with a new token
    rotate(3)
    assert [each for each in shop.events if each[0] == "start" and each[2] == "2"] == []
    assert counted(shop) == set(NODES)


@pytest.mark.system
def test_new_replica_waits_during_a_bad_release(shop):
    shop.place("delphi")
    (shop.database / "fails-2").touch()
    shop.push(2)
    shop.step()
    shop.place(*REPLICAS)
    shop.push(2)
    shop.step()
    assert shop.serving() == {LEAD: "1", "delphi": "1"}
    assert counted(shop) == {LEAD, "delphi"}
    roll_back(shop)
    shop.step()
    assert shop.serving() == {LEAD: "1", "delphi": "1"}
    shop.place(*REPLICAS)
    shop.world.commit_push()
    shop.step()
    shop.step()
    assert shop.serving() == versions("1")


def test_resumed_replicas_wait_for_the_migration(shop):
    shop.world.edit(f"assignments/{LEAD}/shop.yaml", ["stopped"], True)
    shop.push(2)
    assert shop.step().rollout is None and shop.serving() == {}
    shop.place(*REPLICAS)
    shop.world.commit_push()
    shop.step()
    shop.step()
    assert shop.take_events() == released("2", REPLICAS)


@pytest.fixture
def woken(shop, monkeypatch):
    """Commands wake the folder nodes, of which the silent ones are unreachable."""
    world, rounds, due = shop.world, iter(range(40)), []

    def run_due(waker, _):
        next(rounds)
        world.pass_time(5)
        while due:
            node, script, tag = due.pop()
            if node in shop.silent:
                waker.unreachable[node] = "no route to host"
            else:
                world.deploy() if script == START_DEPLOY else world.pull(node)
                waker.finished[node] = tag

    monkeypatch.setattr(
        Waker, "wake", lambda _, node, script="", tag=None, every=0: due.append((node, script, tag))
    )
    monkeypatch.setattr(Waker, "wait", run_due)
    monkeypatch.setattr(sync_rounds, "_HOOK_SECONDS", 0)
    git(world.mesh, "config", "user.name", "Ada")
    git(world.mesh, "config", "user.email", "ada@example.org")


def synced(shop, command):
    done = gitmesh(*command.split(), "--repo", shop.world.mesh, "--format", "json")
    document = json.loads(done.stdout)
    assert "result" in document.get("sync", document), done.output
    return document.get("sync", document)["result"]


@pytest.mark.usefixtures("woken")
def test_sync_fails_if_the_lead_does(shop):
    (shop.database / "fails-2").touch()
    shop.push(2)
    assert (synced(shop, "sync shop"), shop.serving()) == ("failed", versions("1"))


@with_and_without_sparta
@pytest.mark.usefixtures("woken")
@pytest.mark.system(except_for=["silent"])
def test_commands_deploy_the_second_stage_and_wait_for_it(shop, silent):
    shop.silent, result = silent, "incomplete" if silent else "healthy"
    untouched = dict.fromkeys(silent, "1")
    shop.push(2)
    assert synced(shop, f"sync shop@{LEAD}") == result  # as `release` waits
    assert shop.serving() == versions("2", **untouched)
    assert (synced(shop, "rollback shop --yes --sync"), shop.serving()) == (result, versions("1"))
    assert (synced(shop, "stop shop --sync"), shop.serving()) == (result, untouched)
    assert (synced(shop, "resume shop --sync"), shop.serving()) == (result, versions("1"))


@with_and_without_sparta
@pytest.mark.usefixtures("woken")
@pytest.mark.system(except_for=["silent"])
def test_add_waits_for_the_reachable_replicas(shop, silent):
    shop.silent = silent
    shop.push(2)
    await_service(open_mesh(shop.world.mesh), f"shop@{LEAD}", None, 15, lambda _: None)
    assert shop.serving() == versions("2", **dict.fromkeys(silent, "1"))


def test_resume_ends_the_pause_of_each_copy(shop, monkeypatch):
    ended = []
    monkeypatch.setattr("gitmesh.app.services.stop.end_pause", lambda target, _: ended.append(target.name))
    for name in ("shop", "shop@sparta"):
        assert gitmesh("resume", name, "--repo", shop.world.mesh).exit_code == 0
    assert ended == ["shop@athens", "shop@delphi", "shop@sparta", "shop@sparta"]


@pytest.mark.system
def test_swap_during_a_bad_release_moves_only_the_jobs(shop):
    (shop.database / "fails-2").touch()
    shop.push(2)
    shop.step()
    shop.take_events()
    shop.silent = {LEAD}
    shop.place(LEAD, "delphi", lead="sparta")
    shop.world.commit_push()
    shop.step()
    shop.world.pass_time(300)
    shop.step()
    assert blockers(shop) == {"sparta": Reason.AWAITS_ROLLOUT}
    assert (shop.take_events(), shop.nodes_with_jobs()) == ([], [LEAD])

    shop.silent = set()
    for _ in range(3):
        shop.step()
    assert (shop.take_events(), shop.serving()) == ([("migrate", "sparta", "2")], versions("1"))

    # The held versions name their secrets by the former lead.
    before = shop.token(LEAD)
    shop.world.write("rotations.yaml", "shop@sparta.token: 2\n")
    shop.world.commit_push()
    shop.step()
    assert before != shop.token(LEAD) == shop.token("delphi") == shop.token("sparta")

    shop.push(3)
    shop.step()
    assert shop.step().rollout is None
    assert (shop.serving(), shop.nodes_with_jobs()) == (versions("3"), ["sparta"])


@pytest.mark.system
def test_new_leads_restart_no_copy(shop):
    """The IDs of the secrets change with the lead, both in a swap and after a loss."""
    shop.place(LEAD, "delphi", lead="sparta")
    shop.world.commit_push()
    for _ in range(4):
        shop.step()
    assert shop.take_events() == [("migrate", "sparta", "1")]

    shop.silent = {"sparta"}
    shutil.rmtree(shop.world.root("sparta") / FILES)
    shop.world.edit("nodes/sparta.yaml", ["state"], "revoked")
    shop.place("delphi")
    shop.world.commit_push()
    for _ in range(3):
        shop.step()
    assert (shop.take_events(), shop.nodes_with_jobs()) == ([("migrate", LEAD, "1")], [LEAD])
