"""If a move is confirmed before the data is copied, the service waits and status shows a fix."""

from __future__ import annotations

import re
import subprocess

import pytest

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.cli.output.pull_output import as_text
from gitmesh.host.pull.pull_result import PullResult
from tests.soak import cases
from tests.world import World, git
from tests.years.year import Year, copy, with_manual_moves

pytestmark = [pytest.mark.soak, pytest.mark.real, pytest.mark.rule("G8"), with_manual_moves]


def run_and_deploy(lived: Year, line: str, *pulling: str) -> None:
    """Run a gitmesh command, deploy the result, and pull up to four times on the given nodes."""
    lived.house.run(*line.split())
    deploy_and_pull(lived, line, *pulling)


def deploy_and_pull(lived: Year, why: str, *pulling: str) -> None:
    lived.house.publish(why)
    lived.house.deploy()
    is_quiet = False
    for _ in range(4):
        lived.world.pass_time(60)
        if not is_quiet:
            before = lived.world.refs()
            worked = [lived.house.pull(node) for node in pulling]
            is_quiet = not any(worked) and lived.world.refs() == before
    lived.house.fetch()


def upgrade_image(lived: Year, module: str, tag: str) -> None:
    """Change the tag and the digest of a module's image. A new tag alone would be refused."""
    file = lived.world.mesh / f"modules/{module}/module.yaml"
    file.write_text(re.sub(r":[\d.]+@sha256:\w+", f":{tag}@sha256:{'1' * 64}", file.read_text()))


def notes_is_running(lived: Year) -> bool:
    return (lived.world.root("athens") / "var/lib/gitmesh/files/notes@athens/app.json").exists()


def status_message(lived: Year, id_: str) -> str:
    return " ".join(lived.house.states()[id_]["why"])


@pytest.mark.parametrize("between", cases(("delphi",), soak=[("delphi", "athens")]), ids="-".join)
def test_nothing_starts_without_its_database(lived: Year, between: tuple[str, ...]) -> None:
    run_and_deploy(lived, "pin notes@athens database postgres@delphi", *between)
    run_and_deploy(lived, "assign notes athens --moved database", *lived.house.nodes)
    assert not notes_is_running(lived)
    assert "ssh root@sparta" in str(lived.house.states()["notes@athens"]["why"])
    lived.house.see_through()
    lived.holds()


def test_pull_reports_an_unresponsive_server(lived: Year) -> None:
    run_and_deploy(lived, "rotate notes@athens.database", "delphi", "sparta")
    lived.house.servers.pop("postgres@sparta").stop()
    assert "for notes@athens.database: the provider's server is not responding" in as_text(
        lived.world.pull("athens")
    )


def test_node_that_missed_the_return_move_rejects_its_old_copy(lived: Year) -> None:
    run_and_deploy(lived, "move notes@athens delphi", "athens", "delphi")
    lived.house.do(status_message(lived, "notes@delphi"))
    run_and_deploy(lived, "assign notes delphi --moved files", "delphi", "sparta")
    lived.holds()
    lived.keep()
    run_and_deploy(lived, "move notes@delphi athens", "delphi")
    run_and_deploy(lived, "assign notes athens --moved files", *lived.house.nodes)
    assert "an older copy, taken before" in str(lived.house.states()["notes@athens"]["why"])
    lived.house.see_through()
    lived.holds()


def test_pin_causes_no_unrelated_pull_failures(lived: Year, monkeypatch: pytest.MonkeyPatch) -> None:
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


@pytest.mark.parametrize("paused", cases(True, soak=[False]))
def test_a_move_waits_until_the_old_machine_has_stopped_it(lived: Year, paused: bool) -> None:
    house, pulling = lived.house, ["sparta", "delphi", *["athens"] * paused]
    if paused:
        run_and_deploy(lived, "node pause athens --reason repair --until 2027-12-31", *pulling)
    run_and_deploy(lived, "move notes@athens delphi", *pulling)
    output = status_message(lived, "notes@delphi")
    assert "athens has not reported" in output and "rsync" not in output and "--moved" not in output
    there, here = (lived.world.root(node) / "var/lib/mesh/notes/files" for node in ("athens", "delphi"))
    subprocess.run(["cp", "-a", f"{there}/.", here], check=True)
    run_and_deploy(lived, "assign notes delphi --moved files", *pulling)
    assert "athens has not reported" in status_message(lived, "notes@delphi")
    assert "orphaned" not in house.run("status", expect=(0, 1))
    lived.software[0].at(lived.world).keep("late")
    lived.software[0].words.add("late")
    if paused:
        run_and_deploy(lived, "node resume athens")
    house.settle()
    assert "older copy" in status_message(lived, "notes@delphi"), "it was made while the service wrote on"
    house.see_through()
    lived.holds()


def test_a_database_is_not_copied_while_the_old_machine_may_write_to_it(lived: Year) -> None:
    lived.house.run("move", "notes@athens", "delphi")
    run_and_deploy(lived, "pin notes@delphi database postgres@delphi", "sparta", "delphi")
    assert "athens has not reported" in status_message(lived, "notes@delphi") and "ssh" not in status_message(
        lived, "notes@delphi"
    )
    lived.house.settle()
    lived.house.see_through()
    lived.holds()


def test_removing_the_source_node_warns_that_it_keeps_running(lived: Year) -> None:
    lived.house.run("move", "notes@athens", "delphi")
    assert "gitmesh leave" not in lived.house.run("check")
    (lived.world.mesh / "nodes/athens.yaml").unlink()
    assert "keeps running notes@athens" in lived.house.run("check")
    deploy_and_pull(lived, "athens is retired", *lived.house.nodes)
    assert notes_is_running(lived)
    output = status_message(lived, "notes@delphi")
    assert output.index("sudo gitmesh leave") < output.index("rsync")
    lived.house.run("leave", "--yes", "--root", str(lived.world.root("athens")))
    lived.house.nodes.remove("athens")
    assert not notes_is_running(lived)
    lived.house.see_through()
    lived.holds()


def test_accidental_fresh_start_can_be_undone(lived: Year) -> None:
    house = lived.house
    house.run("move", "notes@athens", "delphi")
    run_and_deploy(lived, "assign notes delphi --fresh files", *house.nodes)
    assert "may be the only copy" in house.run("purge")
    output = house.run("assign", "notes", "delphi", "--moved", "files", expect=(0, 3))
    for word in ("fresh", "moved"):
        lived.world.edit("assignments/delphi/notes.yaml", [word], [])
    run_and_deploy(lived, re.findall(r"gitmesh (move .*)", output)[0], *house.nodes)
    assert "if the copy is up to date" in status_message(lived, "notes@athens")
    run_and_deploy(lived, "assign notes athens --moved files", *house.nodes)
    lived.holds()


def test_move_does_not_wait_for_a_revoked_node(lived: Year) -> None:
    run_and_deploy(lived, "move notes@athens delphi", "delphi")
    (way,) = re.findall(r"gitmesh (node revoke athens.*)", status_message(lived, "notes@delphi"))
    run_and_deploy(lived, way, "delphi")
    assert "restore a backup" in status_message(lived, "notes@delphi")


@pytest.mark.parametrize("way", ["copied", "vouched for"])
def test_database_from_an_earlier_use_is_rejected(lived: Year, way: str) -> None:
    house = lived.house
    house.run("pin", "notes@athens", "database", "postgres@delphi")
    house.merge("there")
    house.live(1)
    if way == "copied":
        lived.keep()
    run_and_deploy(lived, "pin notes@athens database postgres@sparta", *house.nodes)
    run_and_deploy(lived, "assign notes athens --moved database", *house.nodes)
    assert not notes_is_running(lived) and "earlier use" in status_message(lived, "notes@athens")
    if way != "copied":
        house.type(re.findall(r"up to date: (if .*?; fi); ", status_message(lived, "notes@athens"))[0])
        house.settle()
        assert notes_is_running(lived)
    house.see_through()
    lived.holds()


def test_next_move_names_the_source_of_an_unconfirmed_move(lived: Year) -> None:
    house = lived.house
    house.run("move", "notes@athens", "delphi")
    run_and_deploy(lived, "assign notes delphi --moved files", *house.nodes)
    run_and_deploy(lived, "move notes@delphi sparta", *house.nodes)
    assert "athens:/var/lib/mesh/notes/files/" in status_message(lived, "notes@sparta")
    run_and_deploy(lived, "assign notes sparta --moved files", *house.nodes)
    assert house.do(re.split("(?<=; fi); otherwise", status_message(lived, "notes@sparta"))[0])
    house.settle()
    house.live(1)
    lived.holds()
    run_and_deploy(lived, "move notes@sparta delphi", *house.nodes)
    assert "athens" not in status_message(lived, "notes@delphi"), "its node has confirmed it since"


def test_reverted_upgrade_reports_that_the_data_is_in_place(lived: Year) -> None:
    house = lived.house
    upgrade_image(lived, "postgres", "19.1")
    house.run("place", "postgres@delphi", "data", "/var/lib/mesh/postgres/data-19")
    run_and_deploy(lived, "place postgres@sparta data /var/lib/mesh/postgres/data-19", *house.nodes)
    run_and_deploy(lived, "assign postgres sparta --moved data", *house.nodes)
    for commit in ("HEAD", "HEAD~2"):
        git(lived.world.mesh, "revert", "--no-commit", commit)
        deploy_and_pull(lived, "back", *house.nodes)
    line = "assign postgres sparta --moved data"
    assert f"already here, so confirm the move: gitmesh {line}" in status_message(lived, "postgres@sparta")
    run_and_deploy(lived, line, *house.nodes)
    lived.holds()


@pytest.mark.parametrize("way", cases("vouched for", soak=["copied"]))
def test_unrecorded_database_is_rejected(lived: Year, way: str) -> None:
    house = lived.house
    old, new = (f"node={node} podman exec -i postgres" for node in ("sparta", "delphi"))
    rehearsal = f"{old} pg_dump -U postgres -Ox notes_athens | {new} psql -qU postgres notes_athens"
    house.type(f"{new} createdb -U postgres notes_athens && {rehearsal}")
    if way == "copied":
        lived.keep()
    run_and_deploy(lived, "pin notes@athens database postgres@delphi", *house.nodes)
    house.type(f"{new} psql -U postgres -c 'ALTER DATABASE notes_athens OWNER TO notes_athens'")
    house.settle()
    run_and_deploy(lived, "assign notes athens --moved database", *house.nodes)
    assert not notes_is_running(lived)
    if way != "copied":
        house.type(re.findall(r"up to date: (if .*?; fi); ", status_message(lived, "notes@athens"))[0])
        house.settle()
        assert notes_is_running(lived)
    house.see_through()
    lived.holds()


@pytest.mark.parametrize("stayed", cases(True, soak=[False]))
def test_service_keeps_waiting_if_the_server_is_renamed(lived: Year, stayed: bool) -> None:
    house = lived.house
    if stayed:
        house.run("pin", "notes@athens", "database", "postgres@delphi")
        house.merge("there")
        house.live(1)
        lived.keep()
    else:
        run_and_deploy(lived, "assign postgres athens", *house.nodes)
    id_, node = ("notes@athens", "sparta") if stayed else ("tasks@sparta", "athens")
    run_and_deploy(lived, f"pin {id_} database postgres@{node}", *house.nodes)
    run_and_deploy(lived, f"assign {id_.replace('@', ' ')} --moved database", *house.nodes)
    house.run("node", "rename", node, f"new-{node}")
    house.merge("another name")
    lived.holds()


@pytest.mark.parametrize("older", cases(True, soak=[False]))
def test_status_guides_through_a_reverted_rename(lived: Year, older: bool) -> None:
    files, backup = lived.world.root("delphi") / "var/lib/mesh/notes/files", lived.world.folder / "backup"
    lived.moves(0, 0, 1)
    copy(files, backup)
    lived.calls_its_module_otherwise(0, 1)
    if older:
        backup.rename(files)
    lived.takes_a_commit_back(0, 1)


@pytest.mark.parametrize("copied", [True, False], ids=["copied", "too early"])
def test_server_rename_has_no_effect_before_reenrolment(lived: Year, copied: bool) -> None:
    run_and_deploy(lived, "pin notes@athens database postgres@delphi", *lived.house.nodes)
    if copied:
        lived.house.see_through()
    else:
        run_and_deploy(lived, "assign notes athens --moved database", *lived.house.nodes)
    key = lived.world.root("delphi") / ROOT_KEY
    run_and_deploy(lived, f"node rename delphi pythia --key {key}", "athens")
    assert notes_is_running(lived) == copied
    if copied:
        assert "copy the data: " not in status_message(lived, "notes@athens")
        (notes,) = (each for each in lived.software if each.id == "notes@athens")
        with notes.at(lived.world).session():  # still uses the old host name
            pass


@pytest.mark.parametrize("too_late", cases(True, soak=[False]))
def test_move_split_over_two_commits_warns_and_is_recoverable(lived: Year, too_late: bool) -> None:
    house, file = lived.house, lived.world.mesh / "assignments/delphi/tasks.yaml"
    assign = ("assign", "tasks", "delphi", "--pin", "database=postgres@delphi")
    run_and_deploy(lived, "remove tasks@sparta", *house.nodes)
    for output in (house.run(*assign), house.run("check")):
        assert "tasks@delphi starts empty with new secrets, although the data of tasks@sparta" in output
        assert "`as: tasks_sparta` in assignments/delphi/tasks.yaml" in output
    if too_late:
        house.merge("it begins empty")
        assert "starts empty" not in house.run("check")
        file.write_text(f"as: tasks_sparta\n{file.read_text()}")
        assert "deploy, and assign it with `as: tasks_sparta`" in house.run("check", expect=(3,))
        git(lived.world.mesh, "checkout", ".")
        run_and_deploy(lived, "remove tasks@delphi", *house.nodes)
        house.run(*assign)
    file.write_text(f"as: tasks_sparta\n{file.read_text()}")
    lived.done(days=1)
    assert lived.software[1].id == "tasks@delphi", "and `done` found its rows, its files and its first key"


def test_no_copy_is_offered_onto_the_database_in_use(lived: Year) -> None:
    """A return move is started and abandoned before vault or controller confirms the first move."""
    house, there = lived.house, "pin notes@athens database postgres@delphi"
    run_and_deploy(lived, there, *house.nodes)
    assert house.do(status_message(lived, "notes@athens").partition("gitmesh assign")[0])
    run_and_deploy(lived, "assign notes athens --moved database", "athens")
    lived.keep()
    run_and_deploy(lived, "pin notes@athens database postgres@sparta", *house.nodes)
    run_and_deploy(lived, there, "athens")
    for node in ("delphi", "athens") * 3:
        house.pull(node)
        assert "copy the data: " not in status_message(lived, "notes@athens")
    house.settle()
    house.live(2)
    lived.holds()
    assert not list(lived.world.root("athens").glob("var/lib/gitmesh/arrived/*"))


@pytest.mark.parametrize("ways_back", cases(2, soak=[1]))
def test_unconfirmed_return_move_rejects_the_older_copy(lived: Year, ways_back: int) -> None:
    """The service uses each server in turn, and is pinned to the other before a deploy confirms it."""
    house = lived.house
    run_and_deploy(lived, "pin notes@athens database postgres@delphi", *house.nodes)
    assert house.do(status_message(lived, "notes@athens").partition("gitmesh assign")[0])
    run_and_deploy(lived, "assign notes athens --moved database", "athens")
    for server in ("postgres@sparta", "postgres@delphi")[:ways_back]:
        lived.keep()
        run_and_deploy(lived, f"pin notes@athens database {server}", *house.nodes)
        run_and_deploy(lived, "assign notes athens --moved database", *house.nodes)
        output = status_message(lived, "notes@athens")
        assert not notes_is_running(lived) and f"after {server}, and there is no evidence" in output
        assert house.do(output)
        house.type(re.findall(r"older data, run: (if .*?; fi); ", output)[0])
        house.pull("athens")
        assert lived.software[0].at(lived.world).kept() == lived.software[0].words
    house.settle()
    lived.holds()
