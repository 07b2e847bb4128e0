"""A service that returns to an earlier location never starts on the outdated data there."""

from __future__ import annotations

import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from gitmesh.host.node.installation import read_installation
from gitmesh.host.node.markers import folder_of
from gitmesh.host.operate.boot import boot
from gitmesh.host.pull.glance import glance
from gitmesh.host.runtimes import start_guard
from tests.soak import cases, keys_of
from tests.world import DAY, git
from tests.years.test_premature_confirmation import (
    deploy_and_pull,
    run_and_deploy,
    status_message,
    upgrade_image,
)
from tests.years.year import Year, copy, with_manual_moves

pytestmark = [pytest.mark.soak, pytest.mark.real, pytest.mark.rule("G8"), with_manual_moves]

USUAL = "/var/lib/mesh/notes/files"
PLACE, MOVE = "place notes@athens files /srv/notes", "move notes@athens delphi"
BACK, PIN = f"place notes@athens files {USUAL}", "pin notes@athens database postgres@delphi"
AGAIN = "assign notes athens --pin database=postgres@sparta"
FILES = "assign notes athens --moved files"

# Each case: completed or reverted moves, the commands that return, and the premature confirmation.
WAYS = {
    "place back": ([PLACE], [BACK], FILES),
    "place again": ([f"tried {PLACE}"], [PLACE], FILES),
    "move again": ([f"tried {MOVE}"], [MOVE], "assign notes delphi --moved files"),
    "pin again": ([f"tried {PIN}"], [PIN], "assign notes athens --moved database"),
    "move, assign": ([MOVE], ["remove notes@delphi", AGAIN], FILES),
    "place, assign": ([PLACE], ["remove notes@athens", "written"], FILES),
    "pin, assign": ([PIN], ["remove notes@athens", AGAIN], "assign notes athens --moved database"),
    "place, move, back": ([PLACE, MOVE], ["remove notes@delphi", "written"], FILES),
}


def node_path(lived: Year, node: str, location: str) -> Path:
    return lived.world.root(node) / location.lstrip("/")


def move_by_copying(lived: Year, line: str) -> None:
    """Perform a move and leave the source in place. The prefix `tried ` reverts it after copying."""
    house, tried, line = lived.house, line.startswith("tried "), line.removeprefix("tried ")
    run_and_deploy(lived, line, *house.nodes)
    if line == PLACE:
        node_path(lived, "athens", "/srv").mkdir(exist_ok=True)
        copy(node_path(lived, "athens", USUAL), node_path(lived, "athens", "/srv/notes"))
        if not tried:
            run_and_deploy(lived, FILES, *house.nodes)
    elif tried:
        output = status_message(lived, "notes@delphi" if line == MOVE else "notes@athens")
        assert house.do(output.partition("gitmesh assign")[0])
    if tried:
        git(lived.world.mesh, "revert", "--no-commit", "HEAD")
        deploy_and_pull(lived, "back", *house.nodes)
    house.see_through()
    lived.holds()
    lived.keep()
    house.live(2)  # until a deploy records the confirmation


@pytest.mark.parametrize("way", keys_of(WAYS, "place again", "pin again", "move, assign"))
def test_service_waits_for_the_latest_copy(lived: Year, way: str) -> None:
    house, (before, back, early) = lived.house, WAYS[way]
    for line in before:
        move_by_copying(lived, line)
    for line in back:
        if line == "written":
            lived.world.write("assignments/athens/notes.yaml", "pins: {database: postgres@sparta}\n")
            deploy_and_pull(lived, "by hand", *house.nodes)
        else:
            # athens pulls first, so the target never sees the service still running there.
            run_and_deploy(lived, line, *sorted(house.nodes))
        if line.startswith("remove"):
            assert not [each for each in house.states() if each.startswith("notes@")]
    id_ = f"notes@{early.split()[2]}"
    assert house.states()[id_]["state"] != "applied"
    run_and_deploy(lived, early, *house.nodes)
    assert re.search("older copy|earlier use", status_message(lived, id_))
    house.see_through()
    lived.holds()


def test_latest_copy_survives_a_purge_and_the_older_can_be_chosen(lived: Year) -> None:
    house = lived.house
    move_by_copying(lived, PLACE)
    run_and_deploy(lived, BACK, *house.nodes)
    run_and_deploy(lived, FILES, *house.nodes)
    (orphan,) = re.findall(r"\b(o\d+)\b.*/srv/notes", house.run("purge"))
    run_and_deploy(lived, f"purge {orphan} --yes", *house.nodes)
    assert node_path(lived, "athens", "/srv/notes/kept").is_dir()
    house.type(re.findall(r"use that copy: (if .*?; fi)", status_message(lived, "notes@athens"))[0])
    house.settle()
    assert house.states()["notes@athens"]["state"] == "applied"


def test_service_under_an_old_node_name_has_secrets_after_boot(lived: Year) -> None:
    house, module = lived.house, lived.world.mesh / "modules/notes/module.yaml"
    module.write_text(module.read_text().replace("    env:", "    upgrade: {major: manual}\n    env:"))
    deploy_and_pull(lived, "by hand")
    upgrade_image(lived, "notes", "2.0")
    run_and_deploy(lived, "place notes@athens files /srv/notes-2", "athens")
    house.run("node", "rename", "athens", "argos")
    house.publish("another name")
    house._tell_renamed()
    root = lived.world.root("argos")
    for _ in ("before its next pull", "while the upgrade is awaited"):
        shutil.rmtree(root / "run")
        boot(read_installation(root), lived.world.now)
        house.settle()
        assert replace(lived.software[0].at(lived.world), root=root).kept() == {"1"}


def test_retried_upgrade_rejects_data_of_the_first_attempt(lived: Year) -> None:
    house = lived.house
    upgrade_image(lived, "postgres", "19.1")
    house.run("place", "postgres@delphi", "data", "/var/lib/mesh/postgres/data-19")
    run_and_deploy(lived, "place postgres@sparta data /var/lib/mesh/postgres/data-19", *house.nodes)
    old, new = (node_path(lived, "sparta", f"/var/lib/mesh/postgres/{each}") for each in ("data", "data-19"))
    check = [
        "sh",
        "-c",
        start_guard.TEXT,
        "-",
        old,
        node_path(lived, "sparta", folder_of("postgres_sparta", "data")),
    ]
    assert (
        "18 is still running" in status_message(lived, "postgres@sparta")
        and not subprocess.run(check).returncode
    )
    assert "`gitmesh pull --upgrade postgres` on sparta" in status_message(lived, "postgres@sparta")
    asked = ("pull", "--root", str(lived.world.root("sparta")), "--upgrade")
    assert "gitmesh help upgrade-database" in house.run(*asked, "postgres", expect=(1,)), (
        "it runs no containers"
    )
    assert "postgres" in house.run(*asked, "postgrse", expect=(2,))
    new.mkdir(exist_ok=True)
    (new / "loaded").touch()
    copy(old / ".gitmesh", new)
    assert subprocess.run(check, capture_output=True).returncode, "what it wrote would stay behind"
    for _ in ("back", "again"):
        git(lived.world.mesh, "revert", "--no-commit", "HEAD")
        deploy_and_pull(lived, "revert", *house.nodes)
        assert not subprocess.run(check).returncode
    assert "older copy" in status_message(lived, "postgres@sparta")
    run_and_deploy(lived, "assign postgres sparta --moved data", *house.nodes)
    assert "older copy" in status_message(lived, "postgres@sparta") and "dump the data" in status_message(
        lived, "postgres@sparta"
    )
    copy(old / ".gitmesh", new)
    house.pull("sparta")
    house.fetch()
    assert "older copy" not in status_message(lived, "postgres@sparta")


def test_older_copy_needs_confirmation_after_the_latest_is_purged(lived: Year) -> None:
    house = lived.house
    move_by_copying(lived, MOVE)
    run_and_deploy(lived, "remove notes@delphi", *house.nodes)
    (orphan,) = re.findall(r"\b(o\d+)\b.*files on delphi.*the latest copy", house.run("purge"))
    assert re.search("on athens.*an older copy", house.run("purge"))
    run_and_deploy(lived, f"purge {orphan} --yes", *house.nodes)
    lived.world.write("assignments/athens/notes.yaml", "pins: {database: postgres@sparta}\n")
    assert "is an older copy" in house.run("check", expect=(3,))
    house.merge("the older one")
    assert house.states()["notes@athens"]["state"] == "applied"


@pytest.mark.parametrize("way", ["replaced", "purged"])
def test_node_without_history_still_rejects_an_older_copy(lived: Year, way: str) -> None:
    house, backup = lived.house, lived.world.folder / "backup"
    copy(node_path(lived, "athens", USUAL), backup)
    move_by_copying(lived, MOVE)
    if way == "replaced":
        house.replace("athens")
        house.merge("another machine")
    else:
        run_and_deploy(lived, "purge o1 --yes", *house.nodes)
        copy(backup, node_path(lived, "athens", USUAL))
    run_and_deploy(lived, "move notes@delphi athens", "delphi", "athens")
    run_and_deploy(lived, FILES, *house.nodes)
    assert "older copy" in status_message(lived, "notes@athens")
    if way == "replaced":
        house.see_through()
        lived.holds()
    else:
        house.type(re.findall(r"never ran there: (if .*?; fi)", status_message(lived, "notes@athens"))[0])
        house.settle()
        assert house.states()["notes@athens"]["state"] == "applied"


def test_service_reassigned_to_a_replaced_node_does_not_start_empty(lived: Year) -> None:
    house = lived.house
    lived.world.write("assignments/sparta/notes.yaml", "pins: {database: postgres@sparta}\n")
    house.merge("with its files and its database on one machine")
    run_and_deploy(lived, "remove notes@sparta", *house.nodes)
    house.replace("sparta")
    for each in ("notes", "postgres"):
        shutil.rmtree(node_path(lived, "sparta", f"/var/lib/mesh/{each}"))
    deploy_and_pull(lived, "another machine", *house.nodes)
    run_and_deploy(lived, "assign postgres sparta --fresh data", *house.nodes)
    run_and_deploy(lived, "assign notes sparta --pin database=postgres@sparta", *house.nodes)
    for name in ("database", "files"):
        line = f"assign notes sparta --fresh {name}"
        assert line in house.run("status", expect=(0, 1))
        run_and_deploy(lived, line, *house.nodes)
    assert house.states()["notes@sparta"]["state"] == "applied"


def test_node_that_lost_state_and_data_starts_nothing_empty(lived: Year) -> None:
    house, root = lived.house, lived.world.root("sparta")
    run_and_deploy(lived, "node pause sparta --reason disk --until 2027-02-01", *house.nodes)
    house.servers.pop("postgres@sparta").stop()
    (root / "var/lib/mesh").rename(root / "backup")
    shutil.rmtree(root / "var")
    house.pull("sparta")
    run_and_deploy(lived, "node resume sparta", *house.nodes)
    assert "--fresh data" in status_message(lived, "postgres@sparta") and "--fresh files" in status_message(
        lived, "tasks@sparta"
    )
    shutil.rmtree(root / "var/lib/mesh", ignore_errors=True)
    (root / "backup").rename(root / "var/lib/mesh")
    house.merge("its data is back")
    lived.holds()


def test_service_newer_than_a_snapshot_does_not_start_empty(lived: Year) -> None:
    house, root = lived.house, lived.world.root("sparta")
    with house.stopped("postgres@sparta"):
        copy(root / "var", root / "snapshot")
    run_and_deploy(lived, "assign notes sparta --pin database=postgres@sparta", *house.nodes)
    with house.stopped("postgres@sparta"):
        shutil.rmtree(root / "var")
        (root / "snapshot").rename(root / "var")
    house.settle()
    lived.holds()
    for name in ("database", "files"):
        line = f"assign notes sparta --fresh {name}"
        assert line in house.run("status", expect=(0, 1))
        run_and_deploy(lived, line, *house.nodes)
    assert house.states()["notes@sparta"]["state"] == "applied"


@pytest.mark.parametrize("snapshot", cases(True, soak=[False]))
def test_confirmations_of_a_restored_node_are_accepted(lived: Year, snapshot: bool) -> None:
    house, state = lived.house, lived.world.root("sparta") / "var/lib/gitmesh"
    saved = lived.world.folder / "snapshot"
    copy(state, saved)
    for _ in range(6):
        lived.world.pass_time(3600)
        house.pull("sparta")
    house.pull("delphi")
    shutil.rmtree(state)
    if snapshot:
        saved.rename(state)
    house.pull("sparta")
    lived.rotates_its_login(0, 1)
    assert "was seen before" not in house.run("status")


def test_renamed_node_that_lost_its_state_starts_nothing_empty(lived: Year) -> None:
    house = lived.house
    house.servers.pop("postgres@sparta").stop()
    shutil.rmtree(lived.world.root("sparta") / "var")
    house.run("node", "rename", "sparta", "thebes")
    house.publish("another name")
    house._tell_renamed()
    house.settle()
    assert "--fresh data" in status_message(lived, "postgres@thebes") and "--fresh files" in status_message(
        lived, "tasks@thebes"
    )


@pytest.mark.parametrize("renamed", cases("node and module", soak=["node", "module"]))
def test_rename_during_a_move_keeps_the_copy_current(lived: Year, renamed: str) -> None:
    house = lived.house
    run_and_deploy(lived, "move notes@athens sparta", *house.nodes)
    assert house.do(status_message(lived, "notes@sparta").partition("gitmesh assign")[0])
    module, node = "diary" if "module" in renamed else "notes", "thebes" if "node" in renamed else "sparta"
    if "node" in renamed:
        house.run("node", "rename", "sparta", node)
    if "module" in renamed:
        git(lived.world.mesh, "mv", "modules/notes", f"modules/{module}")
        house.run("move", "notes", module)
    deploy_and_pull(lived, "another name")
    house._tell_renamed()
    lived.world.pull(node)  # before the vault has sealed anything under the new names
    house.settle()
    run_and_deploy(lived, f"assign {module} {node} --moved files", *house.nodes)
    assert house.states()[f"{module}@{node}"]["state"] == "applied", status_message(lived, f"{module}@{node}")


def test_renamed_node_returns_to_fast_pulls(lived: Year) -> None:
    lived.a_machine_is_called_otherwise(1, 1)
    for _ in range(3):
        lived.world.pass_time(60)
        lived.house.pull("new-athens")
    assert glance(lived.world.root("new-athens"), lived.world.now) is not None


def test_rotation_works_after_a_clock_jump_and_snapshot_restore(lived: Year) -> None:
    state, saved = lived.world.root("sparta") / "var/lib/gitmesh", lived.world.folder / "snapshot"
    copy(state, saved)
    lived.world.pull("sparta", lived.world.now + 400 * DAY)
    lived.house.settle()
    shutil.rmtree(state)
    saved.rename(state)
    lived.rotates_its_login(0, 1)


@pytest.mark.parametrize("copied", [True, False], ids=["copied", "not-copied"])
def test_fresh_data_is_distinguished_from_the_copy_left_behind(lived: Year, copied: bool) -> None:
    house = lived.house
    house.run("move", "notes@athens", "delphi")
    run_and_deploy(lived, "assign notes delphi --fresh files", *house.nodes)
    (lived.world.root("delphi") / "var/lib/mesh/notes/files/new").write_text("written there")
    house.pull("delphi")  # writes the marker
    git(lived.world.mesh, "revert", "--no-edit", "HEAD")
    deploy_and_pull(lived, "back", *house.nodes)
    if copied:
        house.do(status_message(lived, "notes@athens"))
    run_and_deploy(lived, "assign notes athens --moved files", *house.nodes)
    if copied:
        assert status_message(lived, "notes@athens") == ""
        assert (lived.world.root("athens") / "var/lib/mesh/notes/files/new").exists()
    else:
        assert "before its fresh start" in status_message(lived, "notes@athens")
