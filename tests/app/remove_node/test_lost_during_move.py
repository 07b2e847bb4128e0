"""The printed repair keeps every saved write if a PostgreSQL server's node is lost around a move."""

import json
import re
import time
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from gitmesh.app.remove_node import lost_run, waits
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.transfer import TransferPhase, TransferProgress
from gitmesh.host.data.drivers import directory
from gitmesh.host.pull.backups.application_backup import ApplicationBackup
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from tests.app.logged_site import ADDRESSES, REMOVE, lose_server, site  # noqa: F401 - a fixture
from tests.cli.commands.database_site import stop_daemons  # noqa: F401 - a fixture
from tests.host.backup.logged_server import next_second
from tests.world import git

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("G8")]
DATA = "/var/lib/mesh/postgres/data"
VOTED = ("athens", "sparta", "athens")
"""The pulls after which athens has stopped the server and voted, and sparta has yet to commit."""
EVERYTHING = {"shop": [1, 2], "wiki": [1, 2]}


def succeed(site, line):
    done = site.run(line)
    assert done.exit_code == 0, done.output
    return done


def run_printed_repair(site, node):
    (repair,) = json.loads(succeed(site, f"gitmesh what-if {node} --format=json").stdout)["move"]
    succeed(site, f"{repair} --yes")


def kept_rows(site, node):
    """Return the content of `rows` in each orphaned directory of the node."""
    site.settle()
    orphans = open_mesh(site.world.mesh).fetched().record.orphans.values()
    paths = (each.where for each in orphans if (each.kind, each.node) == ("directory", node))
    return [(site.world.root(node) / path[1:] / "rows").read_text() for path in paths]


def begin_on_athens(site):
    """Return a file that stands for the server's data. The real server keeps its own elsewhere."""
    site.patch.setattr(MeshBackup, "due_times", lambda _: {})
    site.begin(applications="delphi", server="athens", spare=["sparta"])
    rows = site.world.root("athens") / DATA[1:] / "rows"
    rows.write_text("on athens")
    site.round()  # which marks the directory
    return rows


def test_server_returns_to_the_node_that_keeps_its_old_copy(site):
    site.patch.setattr(MeshBackup, "due_times", lambda _: {})
    site.begin(applications="delphi", server="delphi", spare=["sparta"])
    old_copy = site.world.root("delphi") / "var/lib/mesh/postgres/data/rows"
    old_copy.write_text("outdated")
    before = next_second()
    site.write("SELECT txid_current()", "live")
    next_second()
    site.round()
    succeed(site, "gitmesh move postgres sparta")
    site.server.stop()
    site.server.address, site.server_id = ADDRESSES["sparta"], "postgres@sparta"
    site.server.start()
    site.world.commit_push()
    site.round(["delphi"])
    for _ in range(12):  # the controller does not run again, so it records no receipt
        if not [each for node in site.nodes for each in site.world.pull(node, int(time.time())).conditions]:
            break
    succeed(
        site,
        f"gitmesh restore shop --dry-run --keep-images --at {datetime.fromtimestamp(before, UTC):%FT%TZ}",
    )
    clone = open_mesh(site.world.mesh)
    assert clone.as_published().record.transfers and not clone.record.transfers
    assert site.run(f"gitmesh purge {min(clone.record.orphans)} --no-sync").exit_code  # its ID may change
    site.settle()
    site.write("INSERT INTO orders VALUES (3)", "live")
    next_second()
    site.round()
    site.lose("sparta")
    site.server.stop()
    site.start_server("delphi", "sparta")

    (repair,) = re.findall(r"gitmesh node remove .* --lost", succeed(site, "gitmesh what-if sparta").stdout)
    assert repair == REMOVE.removesuffix(" --yes")
    succeed(site, f"{repair} --yes")
    assert site.orders() == {"shop": [1, 2, 3], "wiki": [1, 2, 3]}
    record = open_mesh(site.world.mesh).fetched().record
    assert record.of("postgres@delphi").places["data"] == DATA and not old_copy.exists()
    assert kept_rows(site, "delphi") == ["outdated"]

    # The new server's log begins before its databases are restored.
    log = json.loads(site.run("gitmesh status --format=json").stdout)["logs"]["postgres@delphi"]
    for second, exit_code in (log["spans"][-1]["start"], 3), (int(time.time()) - 1, 0):
        at = f"{datetime.fromtimestamp(second, UTC):%FT%TZ}"
        planned = site.run(f"gitmesh restore shop --dry-run --keep-images --at {at}")
        assert planned.exit_code == exit_code, planned.output


def test_database_that_was_leaving_the_lost_server_is_replayed_from_its_log(site):
    lose_server(site, is_merged=True)
    site.world.write("assignments/athens/shop.yaml", "pins: {database: postgres@delphi}\n")
    site.world.commit_push()
    site.round()
    (move,) = open_mesh(site.world.mesh).fetched().record.transfers
    voted = {node: {move: TransferProgress(phase=TransferPhase.STAGED)} for node in ADDRESSES}
    with site.patch.context() as patch:  # the last vote arrives while the operator reads the plan
        patch.setattr(
            lost_run, "reported_transfers", Mock(side_effect=[{node: {} for node in ADDRESSES}, voted])
        )
        assert site.run(REMOVE).exit_code == 3
    assert open_mesh(site.world.bare, "main").mesh.nodes["sparta"].is_member
    succeed(site, REMOVE)
    assert site.orders() == EVERYTHING


@pytest.mark.system
def test_database_that_was_moving_to_the_lost_server_stays_where_it_is(site):
    site.patch.setattr(MeshBackup, "due_times", lambda _: {})
    site.begin(applications="athens", server="delphi", spare=["sparta"])
    site.assign_server("sparta")
    site.lose("sparta")
    site.world.write("assignments/athens/shop.yaml", "pins: {database: postgres@sparta}\n")
    site.world.commit_push()
    site.round()
    succeed(site, REMOVE)
    site.settle()
    assert site.orders() == EVERYTHING and not site.replays.read_text()
    assert (
        open_mesh(site.world.mesh).fetched().record.of("shop@athens").providers["database"] == site.server_id
    )


@pytest.mark.parametrize("phase", [TransferPhase.PREPARING, TransferPhase.COMMITTED])
def test_database_returns_from_a_lost_target_only_before_its_commit(site, phase):
    site.patch.setattr(MeshBackup, "due_times", lambda _: {})
    site.begin(applications="athens", server="delphi", spare=["sparta"])
    site.assign_server("sparta")
    site.lose("sparta")
    site.world.write("assignments/athens/shop.yaml", "pins: {database: postgres@sparta}\n")
    site.world.commit_push()
    site.round(["delphi"])
    (move,) = open_mesh(site.world.mesh).fetched().record.transfers
    reported = {node: {move: TransferProgress(phase=phase)} for node in ADDRESSES}
    site.patch.setattr(lost_run, "reported_transfers", lambda _: reported)
    plan = json.loads(succeed(site, f"{REMOVE} --dry-run --format=json").stdout)["plan"]
    restored = [each["assignment"] for each in plan["losses"] if each["point"]]
    assert restored == ["shop@athens"] * (phase is TransferPhase.COMMITTED)


@pytest.mark.parametrize("pulls", [(), VOTED], ids=["unstarted", "voted"])
@pytest.mark.system(except_for=["voted"])
def test_server_that_was_moving_to_the_lost_node_keeps_its_unsaved_writes(site, pulls):
    rows = begin_on_athens(site)
    site.move_server("sparta", *pulls)
    site.write("INSERT INTO orders VALUES (3)", "live")
    site.lose("sparta")
    site.world.edit("mesh.yaml", ["backup", "continuous"], "8d")  # which the lost node never accepts
    site.world.commit_push()
    site.round()
    site.ahead += 600
    site.round()
    (repair,) = json.loads(succeed(site, "gitmesh what-if sparta --format=json").stdout)["move"]
    assert repair in site.run("gitmesh status").stdout
    run_printed_repair(site, "sparta")
    assert site.orders() == {"shop": [1, 2, 3], "wiki": [1, 2, 3]} and not site.replays.read_text()
    assert rows.read_text() == "on athens" and not kept_rows(site, "athens")


@pytest.mark.parametrize("is_reported", [True, False], ids=["unrecorded", "unreported"])
@pytest.mark.system(except_for=["unreported"])
def test_server_that_has_run_on_the_lost_node_is_replayed_from_there(site, is_reported):
    rows = begin_on_athens(site)
    site.move_server("sparta", *VOTED)
    report = git(site.world.bare, "rev-parse", "refs/gitmesh/report/sparta").strip()
    site.server.stop()
    site.server.address, site.server_id = ADDRESSES["sparta"], "postgres@sparta"
    site.server.start()
    site.pull("sparta", "delphi", "sparta")
    site.write("INSERT INTO orders VALUES (3)", "live")
    next_second()
    site.pull("sparta")
    if not is_reported:  # it was cut off from git, but not from its clients and the storage
        git(site.world.bare, "update-ref", "refs/gitmesh/report/sparta", report)
    site.lose("sparta")
    site.server.stop()
    site.start_server("athens", "sparta")
    run_printed_repair(site, "sparta")
    assert site.orders() == {"shop": [1, 2, 3], "wiki": [1, 2, 3]}
    assert not rows.exists() and kept_rows(site, "athens") == ["on athens"]

    # The next move rotates the logins again, which does not bring back the revoked ones.
    site.settle()
    site.move_server("delphi", "delphi")
    status = site.run("gitmesh status --format=json").stdout
    assert '"rotating"' in status and '"credential-exposed"' not in status


@pytest.mark.parametrize("pulls", [(), VOTED], ids=["unstarted", "voted"])
@pytest.mark.system
def test_server_that_was_leaving_the_lost_node_is_replayed_at_its_destination(site, pulls):
    begin_on_athens(site)
    site.move_server("sparta", *pulls)
    site.lose("athens")
    site.server.stop()
    site.start_server("sparta")
    assert "wiki@delphi have no database" in succeed(site, "gitmesh what-if athens").stdout
    advice = []

    def read_advice(*_):
        site.round()
        site.round()
        causes = json.loads(site.run("gitmesh status --format=json").stdout)["causes"]
        advice.extend(each["commands"] for each in causes if each["reason"] == "data-missing")

    site.patch.setattr(waits.RemovalWaits, "logins_ended", read_advice)
    run_printed_repair(site, "athens")
    assert site.orders() == EVERYTHING
    assert [[each.split()[1:3] for each in commands] for commands in advice] == [[["node", "remove"]]]


def test_old_copy_is_kept_if_its_directory_cannot_be_renamed(site):
    rows = begin_on_athens(site)
    site.patch.setattr(directory, "is_mount_point", lambda _, location: location == DATA)
    # The stand-in server gets its new address only after the move, so a backup until then would fail.
    site.patch.setattr(ApplicationBackup, "due_times", lambda _: {})
    site.move_server("sparta", *VOTED)
    site.server.stop()
    site.server.address, site.server_id = ADDRESSES["sparta"], "postgres@sparta"
    site.server.start()
    site.settle()
    site.lose("sparta")
    site.server.stop()
    site.start_server("athens", "sparta")
    run_printed_repair(site, "sparta")
    assert site.orders() == EVERYTHING and kept_rows(site, "athens") == ["on athens"]
    path = open_mesh(site.world.mesh).record.of("postgres@athens").places["data"]
    assert (path, rows.exists()) == (DATA, False)


@pytest.mark.parametrize("ends", [False, True], ids=["stuck", "ending"])
@pytest.mark.system
def test_application_that_is_busy_with_its_own_move_blocks_no_other_and_follows(site, ends):
    lose_server(site)
    obstacle = site.world.root("athens") / "srv/wiki/other"
    obstacle.parent.mkdir(parents=True)
    if not ends:
        obstacle.write_text("keeps the move from starting")
    succeed(site, "gitmesh place wiki@athens data /srv/wiki")
    site.world.commit_push()
    site.round(["delphi"])
    (skipped,) = json.loads(succeed(site, f"{REMOVE} --dry-run --format=json").stdout)["plan"]["skipped"]
    assert skipped.startswith("wiki@athens")
    done = site.run(REMOVE)
    assert done.exit_code == (0 if ends else 1), done.output
    if not ends:
        assert site.rows_of("shop") == [1, 2]
        *call_off, restore = done.stderr.partition("to restore it, run: ")[2].splitlines()[0].split("; ")
        for each in call_off:
            site.run(each)  # a wait reports the missing database
        succeed(site, f"{restore} --yes")
    note = obstacle.with_name("note") if ends else site.note("athens")
    assert site.orders() == EVERYTHING and note.read_text() == "live"


@pytest.mark.parametrize("case", ["moving-back", "purging"])
@pytest.mark.system
def test_server_never_starts_on_an_old_copy_that_is_no_longer_an_orphan(site, case):
    rows = begin_on_athens(site)
    site.move_server("sparta", *VOTED)
    site.server.stop()
    site.server.address, site.server_id = ADDRESSES["sparta"], "postgres@sparta"
    site.server.start()
    site.settle()
    site.settle()
    if case == "moving-back":
        site.move_server("athens")
    else:
        (orphan,) = open_mesh(site.world.mesh).fetched().record.orphans
        succeed(site, f"gitmesh purge {orphan} --no-sync")
        site.world.commit_push()
        site.round(["delphi"])
    site.lose("sparta")
    site.server.stop()
    site.start_server("athens", "athens" if case == "moving-back" else "sparta")
    run_printed_repair(site, "sparta")
    assert site.orders() == EVERYTHING
    assert (rows.exists(), kept_rows(site, "athens")) == (False, ["on athens"] * (case == "moving-back"))
