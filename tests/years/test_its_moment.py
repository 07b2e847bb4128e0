"""Partial copies are rejected, and printed copy commands do nothing once they are outdated."""

from __future__ import annotations

import re
import shutil
import subprocess

import pytest

from tests.years.household import Stuck
from tests.years.test_older_copy import FILES, MOVE, PIN, PLACE, USUAL, at
from tests.years.test_too_early import says, why
from tests.years.year import Year

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8")]


@pytest.mark.parametrize("line", [MOVE, PLACE, PIN])
def test_a_copy_that_is_run_again_a_day_later_replaces_nothing(lived: Year, line: str) -> None:
    house = lived.house
    says(lived, line, *sorted(house.nodes))
    said = why(lived, "notes@delphi" if line == MOVE else "notes@athens")
    house.see_through()
    lived.holds()
    lived.keep()
    house.live(1)
    with pytest.raises(Stuck, match="does not wait for this now"):
        house.do(said.partition("gitmesh assign")[0])
    lived.holds()
    assert not list(lived.world.folder.glob("**/var/lib/gitmesh/awaited/*"))


@pytest.mark.parametrize("line", [MOVE, PLACE])
def test_a_rehearsal_without_the_marker_does_not_pass(lived: Year, line: str) -> None:
    house = lived.house
    node, place = ("delphi", USUAL) if line == MOVE else ("athens", "/srv/notes")
    at(lived, node, place).parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-a", at(lived, "athens", USUAL), at(lived, node, place)], check=True)
    at(lived, node, f"{place}/.gitmesh").unlink()
    lived.keep()
    says(lived, line, *sorted(house.nodes))
    says(lived, FILES.replace("athens", node), *house.nodes)
    assert "without a marker" in why(lived, f"notes@{node}")
    house.see_through()
    lived.holds()


def test_a_new_machine_waits_for_the_marker_that_a_restore_brings_last(lived: Year) -> None:
    house, files = lived.house, at(lived, "athens", USUAL)
    house.replace("athens")
    marker = shutil.move(files / ".gitmesh", lived.world.folder / "marker")
    house.publish("the new athens")
    house.settle()
    assert "without a marker" in why(lived, "notes@athens")
    shutil.move(marker, files / ".gitmesh")
    house.settle()
    lived.holds()


def test_status_has_what_to_type_on_lines_of_its_own(lived: Year) -> None:
    house = lived.house
    says(lived, PIN, *house.nodes)
    house.settle()
    copy, moved, fresh = re.findall(r"^ {11,}(\S.*)$", house.run("status", expect=(1,)), re.MULTILINE)
    assert fresh == "gitmesh assign notes athens --fresh database"
    house.type(copy)
    house.type(moved)
    house.merge("it is there")
    lived.holds()


def test_the_place_that_the_data_may_never_have_left_is_no_plain_orphan(lived: Year) -> None:
    says(lived, PLACE, "athens")
    says(lived, FILES, "athens")
    (orphan,) = re.findall(r"^(o\d+) .*may be the only copy", lived.house.run("purge"), re.MULTILINE)
    assert "may be the only copy" in lived.house.run("purge", orphan, "--yes")


@pytest.mark.parametrize(("line", "seen"), [(MOVE, True), (PLACE, False)])
def test_a_purge_leaves_the_place_that_the_data_has_never_left(lived: Year, line: str, seen: bool) -> None:
    """Without `seen`, the last report predates the move and shows the service as healthy."""
    house, node = lived.house, "delphi" if line == MOVE else "athens"
    pulling = sorted(house.nodes) if seen else []
    says(lived, line, *pulling)
    says(lived, f"assign notes {node} --moved files", *pulling)
    (orphan,) = re.findall(r"^(o\d+) .*may be the only copy", house.run("purge"), re.MULTILINE)
    if seen:
        assert re.search(f"{orphan}, .*may be the only copy", house.run("status", "athens", expect=(0, 1)))
    before = sorted(at(lived, "athens", USUAL).rglob("*"))
    says(lived, f"purge {orphan} --yes", *sorted(house.nodes) * 2)
    assert before and sorted(at(lived, "athens", USUAL).rglob("*")) == before
