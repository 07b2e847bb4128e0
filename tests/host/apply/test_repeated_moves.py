"""A directory is moved again before its node has seen the data at the previous location (G8)."""

from __future__ import annotations

import shutil

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import DirectorySpec
from gitmesh.core.model.record import DataOrigin
from tests.host.apply.test_directory_checks import APP, DATA, Machine
from tests.host.apply.test_directory_moves import files_in, placed, run_first_command, with_files
from tests.host.sample_declaration import DECLARATION, with_assignment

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
    back = DECLARATION if said else with_assignment(DECLARATION, APP, directories={"data": place})
    for _ in range(2):
        message = machine.pull(back)
        assert (
            f"its data was last in {new}, which is now empty or missing; mount" in message
            and "mv " not in message
        )
    disk.rename(new)
    message = machine.pull(back)
    assert run_first_command(message[message.index("its data is still in") :])
    assert machine.pull(DECLARATION) == "" and files_in(machine.data) == files


@pytest.mark.parametrize("brought", [False, True])
def test_data_is_found_at_an_unconfirmed_location(machine: Machine, brought: bool) -> None:
    files, message = with_files(machine), machine.pull(placed("/srv/pap"))
    assert not brought or run_first_command(message)
    place = placed("/srv/app").assignments[APP].directories["data"]
    place = replace(place, unconfirmed=(DataOrigin("athens", "/srv/pap"),))
    corrected = with_assignment(DECLARATION, APP, directories={"data": place})
    message = machine.pull(corrected)
    assert ("/srv/pap" in message) == brought and run_first_command(message)
    assert machine.pull(corrected) == "" and files_in(machine.path / "srv/app") == files


@pytest.mark.parametrize("brought", [False, True])
def test_data_is_found_at_a_reverted_location(machine: Machine, brought: bool) -> None:
    files, message = with_files(machine), machine.pull(placed("/srv/pap"))
    assert not brought or run_first_command(message)
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", left="/srv/pap")
    back = with_assignment(DECLARATION, APP, directories={"data": place})
    assert not brought or run_first_command(machine.pull(back))
    assert machine.pull(back) == "" and files_in(machine.data) == files


def test_old_copy_is_not_offered_after_a_completed_move(machine: Machine) -> None:
    with_files(machine)
    machine.pull(placed("/srv/app"))
    shutil.copytree(machine.data, machine.path / "srv/app")
    place = DirectorySpec("/srv/app", "1000:1000", "0750", left=f"/{DATA}")
    declared = with_assignment(DECLARATION, APP, directories={"data": place})
    assert machine.pull(declared) == ""
    (machine.path / "srv/app").rename(machine.path / "unmounted")
    assert "is still in" not in (message := machine.pull(declared)) and "mount or restore it" in message
