"""Partial copies are rejected, and printed copy commands do nothing once they are outdated."""

from __future__ import annotations

import re
import shutil
import subprocess

import pytest

from tests.soak import cases
from tests.years.operated_mesh import StuckError
from tests.years.test_older_copy import FILES, MOVE, PIN, PLACE, USUAL, node_path
from tests.years.test_premature_confirmation import run_and_deploy, status_message
from tests.years.year import Year, with_manual_moves

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8"), with_manual_moves]


@pytest.mark.parametrize("line", cases(MOVE, PIN, soak=[PLACE]))
def test_a_copy_that_is_run_again_a_day_later_replaces_nothing(lived: Year, line: str) -> None:
    house = lived.house
    run_and_deploy(lived, line, *sorted(house.nodes))
    output = status_message(lived, "notes@delphi" if line == MOVE else "notes@athens")
    house.see_through()
    lived.holds()
    lived.keep()
    house.live(1)
    with pytest.raises(StuckError, match="does not wait for this now"):
        house.do(output.partition("gitmesh assign")[0])
    lived.holds()
    assert not list(lived.world.folder.glob("**/var/lib/gitmesh/awaited/*"))


@pytest.mark.parametrize("line", cases(PLACE, soak=[MOVE]))
def test_trial_copy_without_a_marker_is_rejected(lived: Year, line: str) -> None:
    house = lived.house
    node, place = ("delphi", USUAL) if line == MOVE else ("athens", "/srv/notes")
    node_path(lived, node, place).parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-a", node_path(lived, "athens", USUAL), node_path(lived, node, place)], check=True)
    node_path(lived, node, f"{place}/.gitmesh").unlink()
    lived.keep()
    run_and_deploy(lived, line, *sorted(house.nodes))
    run_and_deploy(lived, FILES.replace("athens", node), *house.nodes)
    assert "without a marker" in status_message(lived, f"notes@{node}")
    house.see_through()
    lived.holds()


def test_replaced_node_waits_for_the_marker(lived: Year) -> None:
    house, files = lived.house, node_path(lived, "athens", USUAL)
    house.replace("athens")
    marker = shutil.move(files / ".gitmesh", lived.world.folder / "marker")
    house.publish("the new athens")
    house.settle()
    assert "without a marker" in status_message(lived, "notes@athens")
    shutil.move(marker, files / ".gitmesh")
    house.settle()
    lived.holds()


def test_status_prints_commands_on_separate_lines(lived: Year) -> None:
    house = lived.house
    run_and_deploy(lived, PIN, *house.nodes)
    house.settle()
    copy, moved, fresh = re.findall(r"^ {11,}(\S.*)$", house.run("status", expect=(1,)), re.MULTILINE)
    assert fresh == "gitmesh assign notes athens --fresh database"
    house.type(copy)
    house.type(moved)
    house.merge("it is there")
    lived.holds()


def test_purge_warns_about_the_source_of_an_unconfirmed_move(lived: Year) -> None:
    run_and_deploy(lived, PLACE, "athens")
    run_and_deploy(lived, FILES, "athens")
    (orphan,) = re.findall(r"^(o\d+) .*may be the only copy", lived.house.run("purge"), re.MULTILINE)
    assert "may be the only copy" in lived.house.run("purge", orphan, "--yes")


@pytest.mark.parametrize(("line", "seen"), [(MOVE, True), (PLACE, False)])
def test_purge_keeps_the_source_of_an_unconfirmed_move(lived: Year, line: str, seen: bool) -> None:
    """Without `seen`, the last report predates the move and shows the service as healthy."""
    house, node = lived.house, "delphi" if line == MOVE else "athens"
    pulling = sorted(house.nodes) if seen else []
    run_and_deploy(lived, line, *pulling)
    run_and_deploy(lived, f"assign notes {node} --moved files", *pulling)
    (orphan,) = re.findall(r"^(o\d+) .*may be the only copy", house.run("purge"), re.MULTILINE)
    if seen:
        assert re.search(f"{orphan}, .*may be the only copy", house.run("status", "athens", expect=(0, 1)))
    before = sorted(node_path(lived, "athens", USUAL).rglob("*"))
    run_and_deploy(lived, f"purge {orphan} --yes", *sorted(house.nodes) * 2)
    assert before and sorted(node_path(lived, "athens", USUAL).rglob("*")) == before
