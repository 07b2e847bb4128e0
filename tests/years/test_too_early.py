"""If a move is confirmed before the data is copied, the service waits and status shows a fix."""

from __future__ import annotations

import re
import subprocess

import pytest

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.cli.output.pull_output import as_text
from gitmesh.host.pull.pull_result import PullResult
from tests.world import World, git
from tests.years.year import Year, copy

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8")]


def says(lived: Year, line: str, *pulling: str) -> None:
    """Run a gitmesh command, deploy the result, and pull four times on the given nodes."""
    lived.house.run(*line.split())
    merged(lived, line, *pulling)


def merged(lived: Year, why: str, *pulling: str) -> None:
    lived.house.publish(why)
    lived.house.deploy()
    for _ in range(4):
        lived.world.pass_time(60)
        for node in pulling:
            lived.house.pull(node)
    lived.house.fetch()


def runs(lived: Year) -> bool:
    return (lived.world.root("athens") / "var/lib/gitmesh/files/notes@athens/app.json").exists()


def why(lived: Year, id_: str) -> str:
    return " ".join(lived.house.states()[id_]["why"])


@pytest.mark.parametrize("between", [("delphi", "athens"), ("delphi",)], ids=["stopped", "missed"])
def test_nothing_starts_without_its_database(lived: Year, between: tuple[str, ...]) -> None:
    says(lived, "pin notes@athens database postgres@delphi", *between)
    says(lived, "assign notes athens --moved database", *lived.house.nodes)
    assert not runs(lived)
    assert "ssh root@sparta" in str(lived.house.states()["notes@athens"]["why"])
    lived.house.see_through()
    lived.holds()


def test_a_pull_tells_a_server_that_is_down_from_a_value_that_has_not_come(lived: Year) -> None:
    says(lived, "rotate notes@athens.database", "delphi", "sparta")
    lived.house.servers.pop("postgres@sparta").stop()
    assert "for notes@athens.database: the provider's server is not responding" in as_text(
        lived.world.pull("athens")
    )


def test_the_old_copy_does_not_pass_on_a_machine_that_saw_nothing_of_the_way_back(lived: Year) -> None:
    says(lived, "move notes@athens delphi", "athens", "delphi")
    lived.house.do(why(lived, "notes@delphi"))
    says(lived, "assign notes delphi --moved files", "delphi", "sparta")
    lived.holds()
    lived.keep()
    says(lived, "move notes@delphi athens", "delphi")
    says(lived, "assign notes athens --moved files", *lived.house.nodes)
    assert "an older copy, taken before" in str(lived.house.states()["notes@athens"]["why"])
    lived.house.see_through()
    lived.holds()


def test_no_pull_of_the_consumer_has_other_trouble_after_a_pin(
    lived: Year, monkeypatch: pytest.MonkeyPatch
) -> None:
    trouble, pull = list[str](), type(lived.world).pull

    def watched(world: World, node: str) -> PullResult:
        pulled = pull(world, node)
        if node == "athens":
            trouble.extend([pulled.stale, *(each.message for each in pulled.failed)])
        return pulled

    monkeypatch.setattr(type(lived.world), "pull", watched)
    lived.house.run("pin", "notes@athens", "database", "postgres@delphi")
    lived.house.merge("another provider")
    assert trouble and not [each for each in trouble if each and "the service is stopped" not in each]


@pytest.mark.parametrize("paused", [True, False], ids=["paused", "silent"])
def test_a_move_waits_until_the_old_machine_has_stopped_it(lived: Year, paused: bool) -> None:
    house, pulling = lived.house, ["sparta", "delphi", *["athens"] * paused]
    if paused:
        says(lived, "node pause athens --reason repair --until 2027-12-31", *pulling)
    says(lived, "move notes@athens delphi", *pulling)
    said = why(lived, "notes@delphi")
    assert "athens has not reported" in said and "rsync" not in said and "--moved" not in said
    there, here = (lived.world.root(node) / "var/lib/mesh/notes/files" for node in ("athens", "delphi"))
    subprocess.run(["cp", "-a", f"{there}/.", here], check=True)
    says(lived, "assign notes delphi --moved files", *pulling)
    assert "athens has not reported" in why(lived, "notes@delphi")
    assert "orphaned" not in house.run("status", expect=(0, 1))
    lived.software[0].at(lived.world).keep("late")
    lived.software[0].words.add("late")
    if paused:
        says(lived, "node resume athens")
    house.settle()
    assert "older copy" in why(lived, "notes@delphi"), "it was made while the service wrote on"
    house.see_through()
    lived.holds()


def test_a_database_is_not_copied_while_the_old_machine_may_write_to_it(lived: Year) -> None:
    lived.house.run("move", "notes@athens", "delphi")
    says(lived, "pin notes@delphi database postgres@delphi", "sparta", "delphi")
    assert "athens has not reported" in why(lived, "notes@delphi") and "ssh" not in why(lived, "notes@delphi")
    lived.house.settle()
    lived.house.see_through()
    lived.holds()


def test_a_machine_that_is_removed_with_the_move_is_said_to_run_on(lived: Year) -> None:
    lived.house.run("move", "notes@athens", "delphi")
    assert "gitmesh leave" not in lived.house.run("check")
    (lived.world.mesh / "nodes/athens.yaml").unlink()
    assert "keeps running notes@athens" in lived.house.run("check")
    merged(lived, "athens is retired", *lived.house.nodes)
    assert runs(lived)
    said = why(lived, "notes@delphi")
    assert said.index("sudo gitmesh leave") < said.index("rsync")
    lived.house.run("leave", "--yes", "--root", str(lived.world.root("athens")))
    lived.house.nodes.remove("athens")
    assert not runs(lived)
    lived.house.see_through()
    lived.holds()


def test_the_way_back_from_a_beginning_that_was_meant_as_a_move(lived: Year) -> None:
    house = lived.house
    house.run("move", "notes@athens", "delphi")
    says(lived, "assign notes delphi --fresh files", *house.nodes)
    assert "may be the only copy" in house.run("purge")
    said = house.run("assign", "notes", "delphi", "--moved", "files", expect=(0, 3))
    for word in ("fresh", "moved"):
        lived.world.edit("assignments/delphi/notes.yaml", [word], [])
    says(lived, re.findall(r"gitmesh (move .*)", said)[0], *house.nodes)
    assert "if the copy is up to date" in why(lived, "notes@athens")
    says(lived, "assign notes athens --moved files", *house.nodes)
    lived.holds()


def test_nobody_waits_for_a_machine_that_is_revoked(lived: Year) -> None:
    says(lived, "move notes@athens delphi", "delphi")
    (way,) = re.findall(r"gitmesh (node revoke athens.*)", why(lived, "notes@delphi"))
    says(lived, way, "delphi")
    assert "restore a backup" in why(lived, "notes@delphi")


@pytest.mark.parametrize("way", ["copied", "vouched for"])
def test_the_database_of_an_earlier_stay_does_not_pass(lived: Year, way: str) -> None:
    house = lived.house
    house.run("pin", "notes@athens", "database", "postgres@delphi")
    house.merge("there")
    house.live(1)
    if way == "copied":
        lived.keep()
    says(lived, "pin notes@athens database postgres@sparta", *house.nodes)
    says(lived, "assign notes athens --moved database", *house.nodes)
    assert not runs(lived) and "earlier use" in why(lived, "notes@athens")
    if way != "copied":
        house.type(re.findall(r"up to date: (if .*?; fi); ", why(lived, "notes@athens"))[0])
        house.settle()
        assert runs(lived)
    house.see_through()
    lived.holds()


def test_the_next_move_names_the_place_that_the_data_may_never_have_left(lived: Year) -> None:
    house = lived.house
    house.run("move", "notes@athens", "delphi")
    says(lived, "assign notes delphi --moved files", *house.nodes)
    says(lived, "move notes@delphi sparta", *house.nodes)
    assert "athens:/var/lib/mesh/notes/files/" in why(lived, "notes@sparta")
    says(lived, "assign notes sparta --moved files", *house.nodes)
    assert house.do(re.split("(?<=; fi); otherwise", why(lived, "notes@sparta"))[0])
    house.settle()
    house.live(1)
    lived.holds()
    says(lived, "move notes@sparta delphi", *house.nodes)
    assert "athens" not in why(lived, "notes@delphi"), "its node has confirmed it since"


def test_the_revert_of_an_upgrade_that_never_happened_says_that_the_data_is_here(lived: Year) -> None:
    house, module = lived.house, lived.world.mesh / "modules/postgres/module.yaml"
    module.write_text(module.read_text().replace("postgres:17.6", "postgres:18.1"))
    house.run("place", "postgres@delphi", "data", "/var/lib/mesh/postgres/data-18")
    says(lived, "place postgres@sparta data /var/lib/mesh/postgres/data-18", *house.nodes)
    says(lived, "assign postgres sparta --moved data", *house.nodes)
    for commit in ("HEAD", "HEAD~2"):
        git(lived.world.mesh, "revert", "--no-commit", commit)
        merged(lived, "back", *house.nodes)
    line = "assign postgres sparta --moved data"
    assert f"already here, so confirm the move: gitmesh {line}" in why(lived, "postgres@sparta")
    says(lived, line, *house.nodes)
    lived.holds()


@pytest.mark.parametrize("way", ["copied", "vouched for"])
def test_a_database_that_the_record_knows_nothing_of_does_not_pass(lived: Year, way: str) -> None:
    house = lived.house
    old, new = (f"node={node} podman exec -i postgres" for node in ("sparta", "delphi"))
    rehearsal = f"{old} pg_dump -U postgres -Ox notes_athens | {new} psql -qU postgres notes_athens"
    house.type(f"{new} createdb -U postgres notes_athens && {rehearsal}")
    if way == "copied":
        lived.keep()
    says(lived, "pin notes@athens database postgres@delphi", *house.nodes)
    house.type(f"{new} psql -U postgres -c 'ALTER DATABASE notes_athens OWNER TO notes_athens'")
    house.settle()
    says(lived, "assign notes athens --moved database", *house.nodes)
    assert not runs(lived)
    if way != "copied":
        house.type(re.findall(r"up to date: (if .*?; fi); ", why(lived, "notes@athens"))[0])
        house.settle()
        assert runs(lived)
    house.see_through()
    lived.holds()


@pytest.mark.parametrize("stayed", [True, False], ids=["an earlier stay", "nothing there"])
def test_it_waits_on_where_the_server_gets_another_name(lived: Year, stayed: bool) -> None:
    house = lived.house
    if stayed:
        house.run("pin", "notes@athens", "database", "postgres@delphi")
        house.merge("there")
        house.live(1)
        lived.keep()
    else:
        says(lived, "assign postgres athens", *house.nodes)
    id_, node = ("notes@athens", "sparta") if stayed else ("tasks@sparta", "athens")
    says(lived, f"pin {id_} database postgres@{node}", *house.nodes)
    says(lived, f"assign {id_.replace('@', ' ')} --moved database", *house.nodes)
    house.run("node", "rename", node, f"new-{node}")
    house.merge("another name")
    lived.holds()


@pytest.mark.parametrize("older", [False, True], ids=["nothing there", "an older copy"])
def test_the_revert_of_a_rename_brings_moved_back_and_status_has_the_way(lived: Year, older: bool) -> None:
    files, backup = lived.world.root("delphi") / "var/lib/mesh/notes/files", lived.world.folder / "backup"
    lived.moves(0, 0, 1)
    copy(files, backup)
    lived.calls_its_module_otherwise(0, 1)
    if older:
        backup.rename(files)
    lived.takes_a_commit_back(0, 1)


@pytest.mark.parametrize("copied", [True, False], ids=["copied", "too early"])
def test_a_rename_of_the_new_servers_node_changes_nothing_until_it_is_told(lived: Year, copied: bool) -> None:
    says(lived, "pin notes@athens database postgres@delphi", *lived.house.nodes)
    if copied:
        lived.house.see_through()
    else:
        says(lived, "assign notes athens --moved database", *lived.house.nodes)
    key = lived.world.root("delphi") / ROOT_KEY
    says(lived, f"node rename delphi pythia --key {key}", "athens")
    assert runs(lived) == copied
    if copied:
        assert "copy the data: " not in why(lived, "notes@athens")
        (notes,) = (each for each in lived.software if each.id == "notes@athens")
        with notes.at(lived.world).session():  # still uses the old host name
            pass


@pytest.mark.parametrize("too_late", [False, True])
def test_a_move_in_two_commits_is_warned_of_and_has_a_way_to_its_data(lived: Year, too_late: bool) -> None:
    house, file = lived.house, lived.world.mesh / "assignments/delphi/tasks.yaml"
    assign = ("assign", "tasks", "delphi", "--pin", "database=postgres@delphi")
    says(lived, "unassign tasks sparta", *house.nodes)
    for said in (house.run(*assign), house.run("check")):
        assert "tasks@delphi starts empty with new secrets, although the data of tasks@sparta" in said
        assert "`as: tasks_sparta` in assignments/delphi/tasks.yaml" in said
    if too_late:
        house.merge("it begins empty")
        assert "starts empty" not in house.run("check")
        file.write_text(f"as: tasks_sparta\n{file.read_text()}")
        assert "deploy, and assign it with `as: tasks_sparta`" in house.run("check", expect=(3,))
        git(lived.world.mesh, "checkout", ".")
        says(lived, "unassign tasks delphi", *house.nodes)
        house.run(*assign)
    file.write_text(f"as: tasks_sparta\n{file.read_text()}")
    lived.done(days=1)
    assert lived.software[1].id == "tasks@delphi", "and `done` found its rows, its files and its first key"


def test_no_copy_is_offered_to_the_server_that_it_has_worked_with_since(lived: Year) -> None:
    """A return move is started and abandoned before vault or controller confirms the first move."""
    house, there = lived.house, "pin notes@athens database postgres@delphi"
    says(lived, there, *house.nodes)
    assert house.do(why(lived, "notes@athens").partition("gitmesh assign")[0])
    says(lived, "assign notes athens --moved database", "athens")
    lived.keep()
    says(lived, "pin notes@athens database postgres@sparta", *house.nodes)
    says(lived, there, "athens")
    for node in ("delphi", "athens") * 3:
        house.pull(node)
        assert "copy the data: " not in why(lived, "notes@athens")
    house.settle()
    house.live(2)
    lived.holds()
    assert not list(lived.world.root("athens").glob("var/lib/gitmesh/arrived/*"))


@pytest.mark.parametrize("ways_back", [1, 2])
def test_a_way_back_that_no_deploy_can_tell_from_a_revert_starts_on_no_older_copy(
    lived: Year, ways_back: int
) -> None:
    """The service uses each server in turn, and is pinned to the other before a deploy confirms it."""
    house = lived.house
    says(lived, "pin notes@athens database postgres@delphi", *house.nodes)
    assert house.do(why(lived, "notes@athens").partition("gitmesh assign")[0])
    says(lived, "assign notes athens --moved database", "athens")
    for server in ("postgres@sparta", "postgres@delphi")[:ways_back]:
        lived.keep()
        says(lived, f"pin notes@athens database {server}", *house.nodes)
        says(lived, "assign notes athens --moved database", *house.nodes)
        said = why(lived, "notes@athens")
        assert not runs(lived) and f"after {server}, and there is no evidence" in said
        assert house.do(said)
        house.type(re.findall(r"older data, run: (if .*?; fi); ", said)[0])
        house.pull("athens")
        assert lived.software[0].at(lived.world).kept() == lived.software[0].words
    house.settle()
    lived.holds()
