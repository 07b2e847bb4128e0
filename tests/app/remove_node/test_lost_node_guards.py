"""What `gitmesh node remove --lost` refuses, and the messages that lead to it."""

from __future__ import annotations

import json
import time
from unittest.mock import Mock

import pytest

from gitmesh import __version__
from gitmesh.app.remote.shell_steps import ShellStep
from gitmesh.app.remote.ssh import HostDownError, LoginRejectedError
from gitmesh.app.remove_node.lost_plan import plan_loss
from gitmesh.app.remove_node.lost_run import LostNodeRemoval
from gitmesh.app.remove_node.plan import _move_conflicts
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.remove_node.waits import RemovalWaits
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.hint import abandon_commands
from gitmesh.assess.missing_data import with_restore_advice
from gitmesh.assess.notices import problems_in
from gitmesh.assess.overview import Overview
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.backup import BackupReport, BackupStatus, Point
from gitmesh.core.model.codec import decode
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.record import Record
from tests.cli.commands.backup_setup import MODULE, URL, backup, deploy
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G8")]
LOST = "gitmesh node remove athens --to sparta --lost"


@pytest.fixture
def world(tmp_path):
    world = World.begin(tmp_path, int(time.time()))
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.edit("nodes/sparta.yaml", ["public"], "sparta.example.org")
    world.commit_push()
    assert not world.deploy().refusals
    backup(world, "enable", URL, "--wait=0")
    deploy(world)
    return world


def run(world, line):
    result = gitmesh(*line.split()[1:], "--repo", world.mesh, "--format=json")
    return result.exit_code, json.loads(result.stdout)


def test_refusals_change_nothing(world, monkeypatch):
    commit = git(world.bare, "rev-parse", "main")
    monkeypatch.setattr(ShellStep, "run", Mock(return_value=""))  # every machine responds
    for line, code in {
        LOST: 3,
        "gitmesh node remove delphi --to sparta --lost": 3,
        "gitmesh node remove athens --lost": 2,
        f"{LOST} --cancel": 2,
        "gitmesh node remove athens --to sparta --allow-fallback": 2,
    }.items():
        assert run(world, f"{line} --yes")[0] == code, line

    monkeypatch.setattr(ShellStep, "run", Mock(side_effect=LoginRejectedError("no login", "denied", "ssh")))
    code, document = run(world, f"{LOST} --dry-run")
    assert code == 0 and any("athens" in each for each in document["plan"]["warnings"])
    assert [each["missing"] for each in document["plan"]["losses"]] == [["data", "config"]]
    assert run(world, LOST)[0] == 2
    assert git(world.bare, "rev-parse", "main") == commit and not git(world.mesh, "status", "--porcelain")


@pytest.fixture
def unreachable(monkeypatch):
    """No machine responds, and no stage waits for a node."""
    monkeypatch.setattr(ShellStep, "run", Mock(side_effect=HostDownError("no answer", "timed out", "ssh")))
    monkeypatch.setattr(RemovalWaits, "logins_ended", Mock())
    monkeypatch.setattr(LostNodeRemoval, "_await_services", Mock())


def main_of(world):
    return open_mesh(world.bare, "main").mesh


@pytest.mark.usefixtures("unreachable")
def test_silent_ssh_is_no_proof_while_the_node_reports(world):
    def warnings():
        found = run(world, f"{LOST} --dry-run")[1]["plan"]["warnings"]
        return [each for each in found if each.startswith("athens")]

    assert not warnings()
    world.pull("athens")
    assert warnings()


@pytest.mark.usefixtures("unreachable")
def test_node_that_comes_back_keeps_its_services_from_starting_twice(world, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(RemovalWaits, "logins_ended", Mock(side_effect=KeyboardInterrupt))
        gitmesh(*LOST.split()[1:], "--yes", "--repo", world.mesh)
        patch.setattr(ShellStep, "run", Mock(return_value=""))
        patch.setattr(RemovalWaits, "logins_ended", Mock())
        assert run(world, f"{LOST} --yes")[0] == 3
    assert main_of(world).nodes["athens"].state == "revoked" and "gitea@athens" in main_of(world).assignments
    assert run(world, f"{LOST} --yes")[0] == 0 and "gitea@sparta" in main_of(world).assignments


@pytest.mark.usefixtures("unreachable")
def test_push_after_the_review_needs_a_new_review(world, monkeypatch):
    def push_and_confirm(*_):
        world.write("modules/wiki/module.yaml", MODULE.replace("notes", "wiki"))
        world.write("assignments/athens/wiki.yaml", "{}\n")
        deploy(world)
        return True

    monkeypatch.setattr("gitmesh.cli.commands.node_remove.confirm", push_and_confirm)
    assert run(world, LOST)[0] == 3 and main_of(world).nodes["athens"].is_member
    assert run(world, f"{LOST} --yes")[0] == 0 and "wiki@sparta" in main_of(world).assignments


@pytest.mark.usefixtures("unreachable")
def test_planned_move_to_the_lost_node_is_cancelled_first(world):
    world.edit("nodes/delphi.yaml", ["successor"], "athens")
    deploy(world)
    code, document = run(world, f"{LOST} --dry-run")
    assert code == 3 and "gitmesh node remove delphi --cancel" in document["plan"]["conflicts"][0]
    first, last = run(world, "gitmesh what-if athens")[1]["move"]
    assert (first, last) == (abandon_commands("delphi", "athens"), LOST)


@pytest.mark.usefixtures("unreachable")
@pytest.mark.system
def test_lost_edge_moves_with_its_seat(world):
    world.edit("nodes/athens.yaml", ["public"], "athens.example.org")
    assert gitmesh("move", "caddy", "athens", "--repo", world.mesh).exit_code == 0
    world.edit("assignments/athens/caddy.yaml", ["fresh"], True)
    deploy(world)
    plan = run(world, f"{LOST} --dry-run")[1]["plan"]
    assert not plan["skipped"] and any("sparta" in each for each in plan["public"]), plan
    assert run(world, f"{LOST} --yes")[0] == 0
    assert not world.deploy().refusals and "mesh-edge" in main_of(world).assignments["caddy@sparta"].holds


def test_refused_service_stays_and_the_others_move(world):
    world.edit("assignments/sparta/postgres.yaml", ["place", "sql"], 5432)
    world.edit("assignments/athens/gitea.yaml", ["place", "http"], 5432)
    world.write("modules/wiki/module.yaml", MODULE.replace("notes", "wiki"))
    world.write("assignments/athens/wiki.yaml", "{}\n")
    deploy(world)
    removal = Removal.of(open_mesh(world.mesh).fetched(), "athens", "sparta", is_lost=True)
    plan = plan_loss(removal, lambda _: Point(generation=1, time=1, id="12345678"))
    assert not plan.refusals and list(plan.skipped) == ["gitea@athens"]
    assert {"gitea@athens", "wiki@sparta"} <= plan.restored.mesh.assignments.keys()


@pytest.mark.system
def test_commands_point_to_the_lost_option(world, monkeypatch):
    monkeypatch.setattr(ShellStep, "run", Mock(side_effect=HostDownError("no answer", "timed out", "ssh")))
    assert run(world, "gitmesh node remove athens --to sparta --dry-run")[1]["error"]["command"] == LOST
    assert run(world, "gitmesh what-if athens")[1]["move"] == [LOST.replace("sparta", "delphi")]
    planned = "  gitmesh node remove athens --to delphi"
    assert planned in gitmesh("what-if", "athens", "--repo", world.mesh).stdout.splitlines()
    assert not any("node remove" in each for each in run(world, "gitmesh what-if delphi")[1]["move"])
    assert LOST in gitmesh("move", "gitea", "sparta", "--repo", world.mesh).output

    git(world.mesh, "stash", "-qu")
    assert gitmesh("node", "revoke", "athens", "--repo", world.mesh).exit_code == 0
    deploy(world)
    command = LOST.replace("sparta", "NODE")
    assert LOST.replace("sparta", "delphi") in run(world, "gitmesh status")[1]["causes"][0]["text"]
    assert run(world, "gitmesh restore gitea")[1]["error"]["command"] == command


def test_interruption_and_status_name_the_next_commands(world, monkeypatch):
    world.edit("nodes/athens.yaml", ["successor"], "sparta")
    world.commit_push()
    monkeypatch.setattr(RemovalWaits, "recorded", Mock(side_effect=KeyboardInterrupt))
    interrupted = gitmesh("node", "remove", "athens", "--to=sparta", "--repo", world.mesh).stderr
    for text in (interrupted, run(world, "gitmesh status")[1]["warning"]):
        assert "gitmesh node remove athens --to sparta" in text
        assert "gitmesh node remove athens --cancel" in text


@pytest.mark.parametrize(
    ("subject", "moving", "expected"),
    [
        ("app@a", {}, ["gitmesh restore app@a --at latest"]),
        ("app@a", {"data": {"node": "b", "location": "/data"}}, None),
        ("sql@a", {}, ["gitmesh assign sql@a --fresh data --sync", "gitmesh restore app@a --at latest"]),
        ("new@a", {}, None),
        ("next@a", {}, None),  # its only database is intact on the server that it is leaving
    ],
)
def test_alert_about_missing_data_starts_with_the_restore(subject, moving, expected):
    database = {
        "providers": {"db": "sql@a"},
        "resources": {"db": {"as": "app", "contract": "postgres-database"}},
    }
    entries = {
        "app@a": {"as": "app", "moving": moving, **database},
        "sql@a": {"as": "sql", "places": {"data": "/data"}},
        "new@a": {"as": "new"},
        "next@a": {"as": "next", "places": {"data": "/next"}},
        "mover@a": {"as": "mover", **database, "providers": {"db": "next@a"}, "transferring": ["db"]},
    }
    saved = BackupStatus(points=(Point(generation=1, time=1, id="12345678"),), due=2)
    sets = {"app@a": saved, "mover@a": saved, "sql@a": BackupStatus(), "next@a": BackupStatus()}
    node = NodeStatus(
        "a",
        assignments=dict.fromkeys(entries, "failed"),
        conditions=[Condition(subject, Reason.DATA_MISSING, "x" * 300, Severity.FAILED)],
        backups=BackupReport({**sets, "new@a": BackupStatus(due=2)}),
    )
    status = with_restore_advice(MeshStatus("m", 1, "", [node]), decode(Record, {"assignments": entries}))
    assert status.restores.get(subject) == expected
    (alert,) = problems_in(Overview.of(status)).causes.values()
    assert all(each in alert[:300] for each in expected or ())


@pytest.mark.parametrize("is_merged", [False, True])
@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.system(except_for=["True-True"])
def test_open_final_point_does_not_block_the_removal_of_its_server(world, is_lost, is_merged):
    if is_merged:
        world.write("assignments/delphi/postgres.yaml", "{}\n")
        world.edit("assignments/athens/gitea.yaml", ["pins", "database"], "postgres@sparta")
    world.write("assignments/athens/wiki.yaml", "{}\n")
    world.write("modules/wiki/module.yaml", MODULE.replace("notes", "wiki"))
    deploy(world)
    git(world.mesh, "rm", "-q", "assignments/athens/gitea.yaml")
    deploy(world)
    checkout = open_mesh(world.mesh).fetched()
    assert checkout.record.final_points
    removal = Removal.of(checkout, "sparta", "delphi", is_lost=is_lost)
    if is_lost:
        plan = plan_loss(removal, lambda _: None)
        assert not plan.refusals and not plan.skipped
    else:
        assert not list(_move_conflicts(removal, removal.with_services_moved()))


def test_server_that_was_moving_away_is_refilled_by_its_applications(world):
    assert gitmesh("move", "postgres", "delphi", "--repo", world.mesh).exit_code == 0
    deploy(world)
    plan = plan_loss(
        Removal.of(open_mesh(world.mesh).fetched(), "sparta", "athens", is_lost=True), lambda _: None
    )
    found = {each.target: (each.fresh, each.missing) for each in plan.unarrived}
    assert found == {"postgres@delphi": (("data",), ()), "gitea@athens": ((), ("database",))}
    assert not plan.refusals and not plan.skipped
