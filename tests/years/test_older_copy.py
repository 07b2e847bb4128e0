"""A service that returns to an earlier location never starts on the outdated data there."""

from __future__ import annotations

import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from gitmesh.host.node.expectations import folder_of
from gitmesh.host.node.installation import read_installation
from gitmesh.host.pull.boot import boot
from gitmesh.host.pull.glance import glance
from gitmesh.host.runtimes import may_start
from tests.world import DAY, git
from tests.years.test_too_early import merged, says, why
from tests.years.year import Year, copy

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8")]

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
    "move, assign": ([MOVE], ["unassign notes delphi", AGAIN], FILES),
    "place, assign": ([PLACE], ["unassign notes athens", "written"], FILES),
    "pin, assign": ([PIN], ["unassign notes athens", AGAIN], "assign notes athens --moved database"),
    "place, move, back": ([PLACE, MOVE], ["unassign notes delphi", "written"], FILES),
}


def at(lived: Year, node: str, location: str) -> Path:
    return lived.world.root(node) / location.lstrip("/")


def done(lived: Year, line: str) -> None:
    """Perform a move and leave the source in place. The prefix `tried ` reverts it after copying."""
    house, tried, line = lived.house, line.startswith("tried "), line.removeprefix("tried ")
    says(lived, line, *house.nodes)
    if line == PLACE:
        at(lived, "athens", "/srv").mkdir(exist_ok=True)
        copy(at(lived, "athens", USUAL), at(lived, "athens", "/srv/notes"))
        if not tried:
            says(lived, FILES, *house.nodes)
    elif tried:
        said = why(lived, "notes@delphi" if line == MOVE else "notes@athens")
        assert house.do(said.partition("gitmesh assign")[0])
    if tried:
        git(lived.world.mesh, "revert", "--no-commit", "HEAD")
        merged(lived, "back", *house.nodes)
    house.see_through()
    lived.holds()
    lived.keep()
    house.live(2)  # until a deploy records the confirmation


@pytest.mark.parametrize("way", WAYS)
def test_it_waits_until_the_latest_is_brought(lived: Year, way: str) -> None:
    house, (before, back, early) = lived.house, WAYS[way]
    for line in before:
        done(lived, line)
    for line in back:
        if line == "unassign notes athens":
            lived.world.edit("mesh.yaml", ["allow"], {"drop": ["athens"]})
        if line == "written":
            lived.world.write("assignments/athens/notes.yaml", "pins: {database: postgres@sparta}\n")
            merged(lived, "by hand", *house.nodes)
        else:
            # athens pulls first, so the target never sees the service still running there.
            says(lived, line, *sorted(house.nodes))
        if line.startswith("unassign"):
            assert not [each for each in house.states() if each.startswith("notes@")]
    id_ = f"notes@{early.split()[2]}"
    assert house.states()[id_]["state"] != "applied"
    says(lived, early, *house.nodes)
    assert re.search("older copy|earlier use", why(lived, id_))
    house.see_through()
    lived.holds()


def test_the_latest_is_not_purged_while_the_older_waits_and_a_person_may_mean_the_older(lived: Year) -> None:
    house = lived.house
    done(lived, PLACE)
    says(lived, BACK, *house.nodes)
    says(lived, FILES, *house.nodes)
    (orphan,) = re.findall(r"\b(o\d+)\b.*/srv/notes", house.run("purge"))
    says(lived, f"purge {orphan} --yes", *house.nodes)
    assert at(lived, "athens", "/srv/notes/kept").is_dir()
    house.type(re.findall(r"use that copy: (if .*?; fi)", why(lived, "notes@athens"))[0])
    house.settle()
    assert house.states()["notes@athens"]["state"] == "applied"


def test_what_goes_on_under_a_machines_old_name_has_its_secrets_after_a_boot(lived: Year) -> None:
    house, module = lived.house, lived.world.mesh / "modules/notes/module.yaml"
    module.write_text(module.read_text().replace("    env:", "    upgrade: {major: manual}\n    env:"))
    merged(lived, "by hand")
    module.write_text(module.read_text().replace("app:1.1", "app:2.0"))
    says(lived, "place notes@athens files /srv/notes-2", "athens")
    house.run("node", "rename", "athens", "argos")
    house.publish("another name")
    house._tell_renamed()
    root = lived.world.root("argos")
    for _ in ("before its next pull", "while the upgrade is awaited"):
        shutil.rmtree(root / "run")
        boot(read_installation(root), lived.world.now)
        house.settle()
        assert replace(lived.software[0].at(lived.world), root=root).kept() == {"1"}


def test_an_upgrade_that_is_tried_again_does_not_start_on_the_first_try(lived: Year) -> None:
    house, module = lived.house, lived.world.mesh / "modules/postgres/module.yaml"
    module.write_text(module.read_text().replace("postgres:17.6", "postgres:18.1"))
    house.run("place", "postgres@delphi", "data", "/var/lib/mesh/postgres/data-18")
    says(lived, "place postgres@sparta data /var/lib/mesh/postgres/data-18", *house.nodes)
    old, new = (at(lived, "sparta", f"/var/lib/mesh/postgres/{each}") for each in ("data", "data-18"))
    check = ["sh", "-c", may_start.TEXT, "-", old, at(lived, "sparta", folder_of("postgres_sparta", "data"))]
    assert "17 is still running" in why(lived, "postgres@sparta") and not subprocess.run(check).returncode
    assert "`gitmesh pull --upgrade postgres` on sparta" in why(lived, "postgres@sparta")
    asked = ("pull", "--root", str(lived.world.root("sparta")), "--upgrade")
    assert "manually (docs/how-to/upgrade-database.md" in house.run(*asked, "postgres", expect=(1,)), (
        "it runs no containers"
    )
    assert "postgres" in house.run(*asked, "postgrse", expect=(2,))
    new.mkdir(exist_ok=True)
    (new / "loaded").touch()
    copy(old / ".gitmesh", new)
    assert subprocess.run(check, capture_output=True).returncode, "what it wrote would stay behind"
    for _ in ("back", "again"):
        git(lived.world.mesh, "revert", "--no-commit", "HEAD")
        merged(lived, "revert", *house.nodes)
        assert not subprocess.run(check).returncode
    assert "older copy" in why(lived, "postgres@sparta")
    says(lived, "assign postgres sparta --moved data", *house.nodes)
    assert "older copy" in why(lived, "postgres@sparta") and "dump the data" in why(lived, "postgres@sparta")
    copy(old / ".gitmesh", new)
    house.pull("sparta")
    house.fetch()
    assert "older copy" not in why(lived, "postgres@sparta")


def test_where_the_latest_is_purged_a_commit_says_that_the_older_is_meant(lived: Year) -> None:
    house = lived.house
    done(lived, MOVE)
    says(lived, "unassign notes delphi", *house.nodes)
    (orphan,) = re.findall(r"\b(o\d+)\b.*files on delphi.*the latest copy", house.run("purge"))
    assert re.search("on athens.*an older copy", house.run("purge"))
    says(lived, f"purge {orphan} --yes", *house.nodes)
    lived.world.write("assignments/athens/notes.yaml", "pins: {database: postgres@sparta}\n")
    assert "is an older copy" in house.run("check", expect=(3,))
    house.merge("the older one")
    assert house.states()["notes@athens"]["state"] == "applied"


@pytest.mark.parametrize("way", ["replaced", "purged"])
def test_a_machine_that_knows_nothing_of_an_earlier_stay_does_not_run_on_it(lived: Year, way: str) -> None:
    house, backup = lived.house, lived.world.folder / "backup"
    copy(at(lived, "athens", USUAL), backup)
    done(lived, MOVE)
    if way == "replaced":
        house.replace("athens")
        house.merge("another machine")
    else:
        says(lived, "purge o1 --yes", *house.nodes)
        copy(backup, at(lived, "athens", USUAL))
    says(lived, "move notes@delphi athens", "delphi", "athens")
    says(lived, FILES, *house.nodes)
    assert "older copy" in why(lived, "notes@athens")
    if way == "replaced":
        house.see_through()
        lived.holds()
    else:
        house.type(re.findall(r"never ran there: (if .*?; fi)", why(lived, "notes@athens"))[0])
        house.settle()
        assert house.states()["notes@athens"]["state"] == "applied"


def test_what_comes_back_to_a_machine_that_was_replaced_meanwhile_does_not_begin_empty(lived: Year) -> None:
    house = lived.house
    lived.world.write("assignments/sparta/notes.yaml", "pins: {database: postgres@sparta}\n")
    house.merge("with its files and its database on one machine")
    says(lived, "unassign notes sparta", *house.nodes)
    house.replace("sparta")
    for each in ("notes", "postgres"):
        shutil.rmtree(at(lived, "sparta", f"/var/lib/mesh/{each}"))
    merged(lived, "another machine", *house.nodes)
    says(lived, "assign postgres sparta --fresh data", *house.nodes)
    says(lived, "assign notes sparta --pin database=postgres@sparta", *house.nodes)
    for name in ("database", "files"):
        line = f"assign notes sparta --fresh {name}"
        assert line in house.run("status", expect=(0, 1))
        says(lived, line, *house.nodes)
    assert house.states()["notes@sparta"]["state"] == "applied"


def test_a_machine_that_lost_its_memory_with_its_data_begins_nothing_empty(lived: Year) -> None:
    house, root = lived.house, lived.world.root("sparta")
    says(lived, "node pause sparta --reason disk --until 2027-02-01", *house.nodes)
    house.servers.pop("postgres@sparta").stop()
    (root / "var/lib/mesh").rename(root / "backup")
    shutil.rmtree(root / "var")
    house.pull("sparta")
    says(lived, "node resume sparta", *house.nodes)
    assert "--fresh data" in why(lived, "postgres@sparta") and "--fresh files" in why(lived, "tasks@sparta")
    shutil.rmtree(root / "var/lib/mesh", ignore_errors=True)
    (root / "backup").rename(root / "var/lib/mesh")
    house.merge("its data is back")
    lived.holds()


def test_what_is_newer_than_a_machines_snapshot_does_not_begin_empty(lived: Year) -> None:
    house, root = lived.house, lived.world.root("sparta")
    with house.stopped("postgres@sparta"):
        copy(root / "var", root / "snapshot")
    says(lived, "assign notes sparta --pin database=postgres@sparta", *house.nodes)
    with house.stopped("postgres@sparta"):
        shutil.rmtree(root / "var")
        (root / "snapshot").rename(root / "var")
    house.settle()
    lived.holds()
    for name in ("database", "files"):
        line = f"assign notes sparta --fresh {name}"
        assert line in house.run("status", expect=(0, 1))
        says(lived, line, *house.nodes)
    assert house.states()["notes@sparta"]["state"] == "applied"


@pytest.mark.parametrize("snapshot", [True, False], ids=["a snapshot", "a lost state"])
def test_a_machine_that_went_back_is_heard_again_at_once(lived: Year, snapshot: bool) -> None:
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


def test_a_machine_that_lost_its_memory_and_is_renamed_begins_nothing_empty(lived: Year) -> None:
    house = lived.house
    house.servers.pop("postgres@sparta").stop()
    shutil.rmtree(lived.world.root("sparta") / "var")
    house.run("node", "rename", "sparta", "thebes")
    house.publish("another name")
    house._tell_renamed()
    house.settle()
    assert "--fresh data" in why(lived, "postgres@thebes") and "--fresh files" in why(lived, "tasks@thebes")


@pytest.mark.parametrize("renamed", ["node", "module", "node and module"])
def test_a_rename_during_a_move_leaves_todays_copy_todays(lived: Year, renamed: str) -> None:
    house = lived.house
    says(lived, "move notes@athens sparta", *house.nodes)
    assert house.do(why(lived, "notes@sparta").partition("gitmesh assign")[0])
    module, node = "diary" if "module" in renamed else "notes", "thebes" if "node" in renamed else "sparta"
    if "node" in renamed:
        house.run("node", "rename", "sparta", node)
    if "module" in renamed:
        git(lived.world.mesh, "mv", "modules/notes", f"modules/{module}")
        house.run("move", "notes", module)
    merged(lived, "another name")
    house._tell_renamed()
    lived.world.pull(node)  # before the vault has sealed anything under the new names
    house.settle()
    says(lived, f"assign {module} {node} --moved files", *house.nodes)
    assert house.states()[f"{module}@{node}"]["state"] == "applied", why(lived, f"{module}@{node}")


def test_a_renamed_machine_goes_back_to_glancing(lived: Year) -> None:
    lived.a_machine_is_called_otherwise(1, 1)
    for _ in range(3):
        lived.world.pass_time(60)
        lived.house.pull("new-athens")
    assert glance(lived.world.root("new-athens"), lived.world.now) is not None


def test_a_clock_that_once_ran_far_ahead_does_not_outlast_a_snapshot(lived: Year) -> None:
    state, saved = lived.world.root("sparta") / "var/lib/gitmesh", lived.world.folder / "snapshot"
    copy(state, saved)
    lived.world.pull("sparta", lived.world.now + 400 * DAY)
    lived.house.settle()
    shutil.rmtree(state)
    saved.rename(state)
    lived.rotates_its_login(0, 1)


@pytest.mark.parametrize("copied", [True, False], ids=["copied", "not-copied"])
def test_what_began_anew_on_another_machine_comes_back_and_is_told_from_what_stayed(
    lived: Year, copied: bool
) -> None:
    house = lived.house
    house.run("move", "notes@athens", "delphi")
    says(lived, "assign notes delphi --fresh files", *house.nodes)
    (lived.world.root("delphi") / "var/lib/mesh/notes/files/new").write_text("written there")
    house.pull("delphi")  # writes the marker
    git(lived.world.mesh, "revert", "--no-edit", "HEAD")
    merged(lived, "back", *house.nodes)
    if copied:
        house.do(why(lived, "notes@athens"))
    says(lived, "assign notes athens --moved files", *house.nodes)
    if copied:
        assert why(lived, "notes@athens") == ""
        assert (lived.world.root("athens") / "var/lib/mesh/notes/files/new").exists()
    else:
        assert "before its fresh start" in why(lived, "notes@athens")
