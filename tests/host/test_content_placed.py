"""A directory is moved again before its node has seen the data at the previous location (G8)."""

from __future__ import annotations

import shutil

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import DirectorySpec
from gitmesh.core.model.record import DataOrigin
from tests.host.declared import with_assignment
from tests.host.test_content import APP, DATA, NEWER, Machine
from tests.host.test_content_moved import ends_well, files_in, placed, with_files

pytestmark = pytest.mark.rule("G8")


@pytest.mark.parametrize("said", [False, True])
@pytest.mark.parametrize("older_copy", [False, True])
def test_a_move_from_a_disk_that_is_missing_names_that_disk(
    machine: Machine, said: bool, older_copy: bool
) -> None:
    files, new = with_files(machine), machine.path / "srv/app"
    machine.pull(placed("/srv/app"))
    (shutil.copytree if older_copy else shutil.move)(machine.data, new)
    assert machine.pull(placed("/srv/app", said=True)) == ""
    disk = new.rename(machine.path / "unmounted")
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moving=DataOrigin("athens", "/srv/app"))
    back = NEWER if said else with_assignment(NEWER, APP, directories={"data": place})
    for _ in range(2):
        says = machine.pull(back)
        assert (
            f"its data was last in {new}, which is now empty or missing; mount" in says and "mv " not in says
        )
    disk.rename(new)
    says = machine.pull(back)
    assert ends_well(says[says.index("its data is still in") :])
    assert machine.pull(NEWER) == "" and files_in(machine.data) == files


@pytest.mark.parametrize("brought", [False, True])
def test_its_data_is_found_at_a_mistyped_place_that_the_node_never_saw_it_at(
    machine: Machine, brought: bool
) -> None:
    files, says = with_files(machine), machine.pull(placed("/srv/pap"))
    assert not brought or ends_well(says)
    place = placed("/srv/app").assignments[APP].directories["data"]
    place = replace(place, unconfirmed=(DataOrigin("athens", "/srv/pap"),))
    corrected = with_assignment(NEWER, APP, directories={"data": place})
    says = machine.pull(corrected)
    assert ("/srv/pap" in says) == brought and ends_well(says)
    assert machine.pull(corrected) == "" and files_in(machine.path / "srv/app") == files


@pytest.mark.parametrize("brought", [False, True])
def test_its_data_is_found_at_a_place_that_was_taken_back_before_a_pull(
    machine: Machine, brought: bool
) -> None:
    files, says = with_files(machine), machine.pull(placed("/srv/pap"))
    assert not brought or ends_well(says)
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", left="/srv/pap")
    back = with_assignment(NEWER, APP, directories={"data": place})
    assert not brought or ends_well(machine.pull(back))
    assert machine.pull(back) == "" and files_in(machine.data) == files


def test_a_copy_at_its_last_place_is_not_offered_once_it_has_worked_at_the_new(machine: Machine) -> None:
    with_files(machine)
    machine.pull(placed("/srv/app"))
    shutil.copytree(machine.data, machine.path / "srv/app")
    place = DirectorySpec("/srv/app", "1000:1000", "0750", left=f"/{DATA}")
    said = with_assignment(NEWER, APP, directories={"data": place})
    assert machine.pull(said) == ""
    (machine.path / "srv/app").rename(machine.path / "unmounted")
    assert "is still in" not in (says := machine.pull(said)) and "mount or restore it" in says
