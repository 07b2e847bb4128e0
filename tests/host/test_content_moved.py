"""Directory moves whose data is missing, incomplete or in the wrong place (G8)."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    DirectorySpec,
    MountSpec,
)
from gitmesh.core.model.guarded_command import GUARDED
from gitmesh.core.model.record import Arrival, DataOrigin
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.expectations import MARKER, folder_of, marker_blob
from gitmesh.host.node.programs import run
from gitmesh.host.pull import upgrade
from gitmesh.host.runtimes import may_start
from tests.host.declared import DECLARATION, with_assignment, with_container
from tests.host.test_content import APP, DATA, MINE, NEWER, OTHERS, Machine, as_found
from tests.real import require

pytestmark = pytest.mark.rule("G8")


def moved() -> Declaration:
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moved=True)
    return with_assignment(NEWER, APP, directories={"data": place})


def test_a_node_that_never_saw_it_move_does_not_begin_with_nothing(machine: Machine) -> None:
    assert "`data` of app_athens is expected; copy or restore it" in machine.pull(moved())
    assert "start web" not in machine.runtime.take()
    assert machine.pull(machine.fresh(1)) == ""


@pytest.mark.parametrize("node", ["athens", "delphi"])
def test_nobody_is_told_to_move_files_that_the_new_version_does_not_read(machine: Machine, node: str) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    place = DirectorySpec("/srv/app", "1000:1000", "0750", moving=DataOrigin(node, f"/{DATA}"), earlier="17")
    says = machine.pull(with_assignment(NEWER, APP, directories={"data": place}))
    assert "by version 17" in says and says.endswith("gitmesh assign app athens --moved data")
    assert "mv " not in says and "rsync" not in says


def upgrading(to: str = "/srv/app") -> Declaration:
    place = DirectorySpec(to, "1000:1000", "0750", moving=DataOrigin("athens", f"/{DATA}"), earlier="17")
    return with_assignment(NEWER, APP, directories={"data": place})


def old_one_starts(machine: Machine) -> bool:
    """Return whether the start guard lets the old version start after a boot or crash."""
    kept = machine.path / folder_of(MINE.as_, MINE.directory)
    asked = ["sh", "-c", may_start.TEXT, "-", str(machine.data), str(kept)]
    return subprocess.run(asked, capture_output=True).returncode == 0


@pytest.mark.parametrize("then", [NEWER, upgrading("/srv/other")], ids=["a revert", "another place"])
def test_any_software_starts_again_until_its_data_is_brought_over(
    machine: Machine, then: Declaration
) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    machine.runtime.take()
    says = machine.pull(upgrading())
    assert old_one_starts(machine) and "still running" in says
    assert not [each for each in machine.runtime.take() if each.startswith(("stop", "start"))]
    shutil.copytree(machine.data, machine.path / "srv/app")
    assert not old_one_starts(machine), "what it wrote would stay behind; no pull has seen the copy"
    machine.pull(then)
    assert old_one_starts(machine)
    assert "older copy" in machine.pull(upgrading()) and old_one_starts(machine)
    (machine.path / "srv/app" / MARKER).unlink()
    shutil.copy(machine.data / MARKER, machine.path / "srv/app")
    assert "will not start again" in machine.pull(upgrading()) and not old_one_starts(machine)


def test_the_command_takes_postgresql_alone_and_only_with_its_data_in_the_new_directory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refusal(**variables: str) -> str:
        monkeypatch.setattr(upgrade, "variables_of", lambda image: variables)
        with pytest.raises(upgrade.UpgradeError) as refused:
            upgrade._version(filled, "/srv/app")
        return str(refused.value)

    server = ContainerSpec("postgres:18", mounts={"/var/lib/postgresql/data": MountSpec("/srv/app")})
    declared = replace(NEWER, assignments={APP: AssignmentSpec("app_athens", containers={"db": server})})
    filled = fill(declared, Values()).assignments[APP]
    assert "manually (docs/how-to/upgrade-database.md" in refusal()
    assert "set PGDATA" in refusal(PG_MAJOR="18", PGDATA="/var/lib/postgresql/18/docker")


def test_the_command_leads_to_no_earlier_version(monkeypatch: pytest.MonkeyPatch) -> None:
    server = ContainerSpec("postgres:15", mounts={"/var/lib/postgresql/data": MountSpec("/srv/app")})
    waiting = upgrading().assignments[APP].directories
    spec = AssignmentSpec("app_athens", directories=waiting, containers={"db": server})
    declared = replace(NEWER, assignments={APP: spec})
    monkeypatch.setattr(upgrade, "variables_of", lambda image: {"PG_MAJOR": "15"})
    with pytest.raises(upgrade.UpgradeError, match="from version 17 to 15"):
        upgrade._check_later(upgrade._version(fill(declared, Values()).assignments[APP], "/srv/app"), "data")


def test_the_command_reads_no_copy_from_before_an_earlier_upgrade(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    def version(place: DirectorySpec) -> upgrade._Version:
        server = ContainerSpec("postgres", mounts={"/var/lib/postgresql/data": MountSpec(place.location)})
        declared = with_assignment(NEWER, APP, directories={"data": place}, containers={"db": server})
        return upgrade._version(fill(declared, Values()).assignments[APP], place.location)

    assert machine.pull() == ""
    (machine.data / "PG_VERSION").write_text("15")
    assert machine.pull() == "" and "still running" in machine.pull(upgrading())
    monkeypatch.setattr(upgrade, "variables_of", lambda image: {"PG_MAJOR": "18"})
    lasted = [version(DirectorySpec(f"/{DATA}", "0:0", "0750")).filled]
    new = DirectorySpec("/srv/app", "0:0", "0750", earlier="17", left=f"/{DATA}")
    assert upgrade._old_version(machine.root, lasted, version(new), "data").location == f"/{DATA}"
    with pytest.raises(upgrade.UpgradeError, match="old version's configuration"):
        upgrade._old_version(machine.root, lasted, version(replace(new, left="/srv/app-17")), "data")


def test_a_terminal_interrupts_no_program_of_a_command_that_ignores_it() -> None:
    def is_reached() -> bool:
        return int(run(sys.executable, "-Sc", "import os; print(os.getpgrp())").stdout) == os.getpgrp()

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        assert is_reached()
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        assert not is_reached()
    finally:
        signal.signal(signal.SIGINT, before)


def test_data_that_goes_while_its_upgrade_is_awaited_is_missed(machine: Machine) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    assert "stop it before" in machine.pull(upgrading()), "or what it writes after the dump stays behind"
    machine.data.rename(machine.path / "aside")
    says = machine.pull(upgrading())
    assert "still running" not in says and f"{DATA}: missing" in says and "mount or restore it" in says
    (machine.path / "aside").rename(machine.data)
    assert "still running" in machine.pull(upgrading()) and old_one_starts(machine)


def test_its_other_directories_are_missed_too_while_an_upgrade_is_awaited(machine: Machine) -> None:
    def pull(declaration: Declaration) -> str:
        both = {**declaration.assignments[APP].directories, "more": DirectorySpec("/srv/more", "0:0", "0750")}
        done = machine.settle(1, with_assignment(declaration, APP, directories=both), machine.now)
        return " ".join(why for each in done.outcomes for why in each.failed.values())

    more = machine.path / "srv/more"
    assert pull(NEWER) == ""
    for folder in (machine.data, more):
        (folder / "precious").write_text("data")
    assert pull(NEWER) == "" and "still running" in pull(upgrading())
    more.rename(machine.path / "aside")
    says = pull(upgrading())
    assert "`more` of app_athens is expected; mount or restore it" in says and "still running" not in says
    (machine.path / "aside").rename(more)
    says = pull(upgrading())
    assert "still running" in says and "`more`" not in says


def test_what_was_stopped_while_its_upgrade_is_awaited_is_not_said_to_run_on(machine: Machine) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == "" and "still running" in machine.pull(upgrading())
    others = {id_: each for id_, each in NEWER.assignments.items() if id_ != APP}
    machine.settle(1, replace(NEWER, assignments=others), machine.now)
    for _ in ("it is assigned again", "a pull later"):
        says = machine.pull(upgrading())
        assert "still running" not in says and "does not start until you do that or revert" in says
    assert machine.pull() == "" and (machine.data / "precious").exists()


def test_an_upgrade_that_was_said_too_early_waits_until_the_dump_is_loaded(machine: Machine) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    place = DirectorySpec("/srv/app", "1000:1000", "0750", earlier="17")
    said = with_assignment(NEWER, APP, directories={"data": place})
    says = machine.pull(said)
    assert "by version 17" in says and "mv " not in says
    (machine.path / "srv/app/half-loaded").mkdir(parents=True)
    assert machine.pull(said) == says
    (machine.path / "srv/app" / MARKER).write_bytes(marker_blob(MINE))
    assert machine.pull(said) == ""


@pytest.mark.parametrize("earlier", [None, "17"])
def test_what_begins_anew_at_another_place_waits_for_nothing(machine: Machine, earlier: str | None) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    before = as_found(machine.data)
    place = DirectorySpec("/srv/app", "1000:1000", "0750", begun=1, earlier=earlier)
    assert machine.pull(with_assignment(NEWER, APP, directories={"data": place})) == ""
    assert as_found(machine.data) == before


def follow(says: str) -> None:
    subprocess.run(["sh", "-ec", says.split(", then run: ")[1].partition(", then confirm")[0]], check=True)


@pytest.mark.parametrize("below", ["data", DATA], ids=["rsync without a slash", "tar of the whole path"])
def test_a_copy_that_lies_too_deep_is_not_started_beside(machine: Machine, below: str) -> None:
    (machine.data / below / "data").mkdir(parents=True)
    (machine.data / below / "data/precious").write_text("data")
    (machine.data / below / MARKER).write_bytes(marker_blob(MINE))
    says = machine.pull(moved())
    assert f"in {machine.data / below}" in says
    follow(says)
    assert machine.pull(moved()) == "" and (machine.data / "data/precious").exists()


@pytest.mark.parametrize("to", [f"{DATA}/new/one", DATA.rpartition("/")[0]], ids=["below", "above"])
def test_data_moves_to_a_place_below_or_above_its_own(machine: Machine, to: str) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    place = DirectorySpec(f"/{to}", "1000:1000", "0750")
    moving = replace(place, moving=DataOrigin("athens", f"/{DATA}"))
    follow(machine.pull(with_assignment(NEWER, APP, directories={"data": moving})))
    assert machine.pull(with_assignment(NEWER, APP, directories={"data": place})) == ""
    assert {each.name for each in (machine.path / to).iterdir()} == {MARKER, "precious"}


def test_nobody_is_told_to_copy_into_what_is_anothers(machine: Machine) -> None:
    machine.data.mkdir(parents=True)
    (machine.data / "theirs").write_text("data")
    (machine.data / MARKER).write_bytes(marker_blob(OTHERS))
    before = as_found(machine.data)
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moving=DataOrigin("delphi", "/srv/app"))
    says = machine.pull(with_assignment(NEWER, APP, directories={"data": place}))
    assert "holds `data` of vaultwarden_athens" in says and "rsync" not in says
    assert as_found(machine.data) == before


def comes_back(machine: Machine, *, lost: bool = False) -> None:
    """Leave a stale copy on the node and declare a move back from delphi."""
    assert machine.pull() == ""
    (machine.data / "precious").write_text("old")
    assert machine.pull() == ""
    machine.runtime.running.clear()
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moving=DataOrigin("delphi", "/srv/app"), lost=lost)
    assert "delphi" in machine.pull(with_assignment(NEWER, APP, directories={"data": place}))
    machine.runtime.take()


def test_the_copy_that_stayed_behind_does_not_pass_for_the_one_that_comes_back(
    machine: Machine, tmp_path_factory: pytest.TempPathFactory
) -> None:
    comes_back(machine)
    assert "older copy, taken before" in machine.pull(moved()) and "start web" not in machine.runtime.take()
    delphi = Machine(tmp_path_factory.mktemp("delphi"))
    shutil.copytree(machine.data, delphi.data)
    assert delphi.pull(moved()) == ""
    delphi.root.close()
    (delphi.data / MARKER).replace(machine.data / MARKER)
    assert machine.pull(moved()) == "" == machine.pull(moved())


def test_the_copy_that_stayed_behind_is_taken_where_a_person_says_so(machine: Machine) -> None:
    comes_back(machine)
    subprocess.run(["sh", "-ec", machine.pull(moved()).split("never ran there: ")[1]], check=True)
    assert machine.pull(moved()) == "" and (machine.data / "precious").exists()


def test_any_backup_takes_the_place_of_what_was_on_a_stolen_machine(machine: Machine) -> None:
    comes_back(machine, lost=True)
    assert machine.pull(moved()) == ""


def came(moves: int) -> Declaration:
    arrival = Arrival("delphi", "/srv/app", moves)
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moved=True, came=arrival)
    return with_assignment(NEWER, APP, directories={"data": place})


def test_who_said_moved_before_the_copy_still_has_its_command(machine: Machine) -> None:
    assert f" delphi:/srv/app/ {machine.data}/" in machine.pull(came(1))


def test_a_node_that_saw_it_neither_go_nor_come_back_stops_it_on_the_older_copy(machine: Machine) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("old")
    assert machine.pull() == ""
    says = machine.pull(came(2))
    assert "older copy, taken before" in says and "--delete" in says and not machine.runtime.running[APP]
    (machine.data / MARKER).unlink()
    (machine.data / MARKER).write_bytes(marker_blob(replace(MINE, arrived=1, moves=1)))
    assert machine.pull(came(2)) == "" == machine.pull(came(2))
    assert "older copy, taken before" in machine.pull(came(4))


def test_in_older_formats_a_copy_that_comes_back_is_told_from_the_one_that_stayed(
    machine: Machine, tmp_path_factory: pytest.TempPathFactory
) -> None:
    comes_back(machine)
    delphi = Machine(tmp_path_factory.mktemp("delphi"))
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moving=DataOrigin("sparta", "/srv/app"))
    assert delphi.pull(with_assignment(DECLARATION, APP, directories={"data": place}))
    shutil.copytree(machine.data, delphi.data, dirs_exist_ok=True)
    assert delphi.pull(DECLARATION) == ""
    delphi.root.close()
    (delphi.data / MARKER).replace(machine.data / MARKER)
    assert machine.pull(DECLARATION) == ""


def test_the_word_that_this_is_it_counts_for_one_wait(machine: Machine) -> None:
    machine.data.mkdir(parents=True)
    (machine.data / "half").write_text("data")
    say = ["sh", "-c", machine.pull(came(1)).partition("the correct data: ")[2]]
    subprocess.run(say, check=True)
    assert machine.pull(came(1)) == ""
    late = subprocess.run(say, capture_output=True, text=True)
    assert late.returncode and "does not wait" in late.stderr and (machine.data / MARKER).exists()
    (machine.data / MARKER).unlink()
    assert "without a marker" in machine.pull(came(3))


def test_a_copy_that_broke_off_can_be_run_again(machine: Machine) -> None:
    (copy,) = (each[0] for each in GUARDED.finditer(machine.pull(came(1))))
    machine.data.mkdir(parents=True, exist_ok=True)
    time.sleep(0.02)  # file timestamps are coarse
    (machine.data / MARKER).write_bytes(marker_blob(MINE))
    os.utime(machine.data / MARKER, (0, 0))
    time.sleep(0.02)
    (machine.data / "half").touch()
    says = machine.pull(came(1))
    assert "interrupted" in says and copy in says


# --- moves between local disks -------------------------------------------------------------------------

Mount = Callable[[str, str], None]


@pytest.fixture
def mount(machine: Machine) -> Iterator[Mount]:
    """Yield a function that mounts a tmpfs of a given size, or bind-mounts a path on itself."""
    require(os.geteuid() == 0 and shutil.which("rsync"), "needs root and rsync")
    mounted = []

    def mount_disk(place: str, size: str) -> None:
        (machine.path / place).mkdir(parents=True, exist_ok=True)
        again = "remount," * (place in mounted)
        disk = ["-t", "tmpfs", "-o", f"{again}size={size}", "disk"]
        what = ["--bind", str(machine.path / place)] if size == "bind" else disk
        subprocess.run(["mount", *what, machine.path / place], check=True)
        mounted.append(place)

    yield mount_disk
    for place in set(mounted):
        subprocess.run(["umount", "--lazy", machine.path / place], check=True)


def placed(to: str, *, said: bool = False) -> Declaration:
    """Return a declaration that moves the directory to `to`. `said` confirms the move."""
    place = DirectorySpec(to, "1000:1000", "0750", moving=None if said else DataOrigin("athens", f"/{DATA}"))
    return with_assignment(NEWER, APP, directories={"data": place})


def with_files(machine: Machine) -> dict[str, bytes]:
    """Run the app with 400 kB of data and return the files by name."""
    files = {name: os.urandom(100_000) for name in "abcd"}
    assert machine.pull() == ""
    for name, content in files.items():
        (machine.data / name).write_bytes(content)
    assert machine.pull() == ""
    return files


def files_in(folder: Path) -> dict[str, bytes]:
    return {each.name: each.read_bytes() for each in folder.iterdir() if each.name != MARKER}


def ends_well(says: str) -> bool:
    """Run the first command in the message and return whether it succeeded."""
    command = next(GUARDED.finditer(says))["command"]
    return not subprocess.run(["sh", "-c", command], capture_output=True).returncode


@pytest.mark.real
def test_a_move_to_another_disk_takes_nothing_from_the_old_place(machine: Machine, mount: Mount) -> None:
    """Otherwise a retry would mistake the remains of an interrupted move for the complete data."""
    files = with_files(machine)
    mount("mnt", "200k")
    assert not ends_well(machine.pull(placed("/mnt/new/app")))
    mount("mnt", "1m")
    assert ends_well(machine.pull(placed("/mnt/new/app")))
    assert machine.pull(placed("/mnt/new/app")) == "" and files_in(machine.path / "mnt/new/app") == files
    assert [files_in(each) for each in machine.data.parent.iterdir()] == [files]


@pytest.mark.real
@pytest.mark.parametrize("to", ["srv/app", "mnt", "mnt/app"])
def test_data_leaves_a_disk_of_its_own(machine: Machine, mount: Mount, to: str) -> None:
    mount(DATA, "1m")
    mount("mnt", "1m")
    files = with_files(machine)
    says = machine.pull(placed(f"/{to}"))
    assert ends_well(says) and says.endswith("then confirm the move: gitmesh assign app athens --moved data")
    assert machine.pull(placed(f"/{to}", said=True)) == "" and files_in(machine.path / to) == files


@pytest.mark.real
def test_half_a_copy_is_not_started_on_where_moved_was_said_before_it(machine: Machine, mount: Mount) -> None:
    files = with_files(machine)
    mount("mnt", "1m")
    said = placed("/mnt", said=True)
    assert "its data is still in" in machine.pull(said)
    time.sleep(0.02)  # file timestamps are coarse
    shutil.copy2(machine.data / MARKER, machine.path / "mnt")
    time.sleep(0.02)
    (machine.path / "mnt/a").write_text("half")
    says = machine.pull(said)
    assert "interrupted" in says and ends_well(says)
    assert machine.pull(said) == "" and files_in(machine.path / "mnt") == files


@pytest.mark.real
@pytest.mark.parametrize("node", ["athens", "delphi"])
def test_a_copy_that_filled_the_disk_is_not_started_on_where_moved_is_said_after_it(
    machine: Machine, mount: Mount, node: str
) -> None:
    (machine.data / "deep").mkdir(parents=True)
    (machine.data / MARKER).write_bytes(marker_blob(MINE))
    (machine.data / "deep/large").write_bytes(os.urandom(4_000_000))
    for each in (machine.data, machine.data / "deep"):
        os.utime(each, (0, 0))  # rsync skips a directory's time if the second matches
    mount("mnt", "1m")
    place = DirectorySpec("/mnt", "1000:1000", "0750", moving=DataOrigin(node, f"/{DATA}"))
    assert machine.pull(with_assignment(NEWER, APP, directories={"data": place}))
    time.sleep(0.02)  # file timestamps are coarse
    copy = ["rsync", "-a", "--bwlimit=8m", f"{machine.data}/", f"{machine.path}/mnt/"]
    assert subprocess.run(copy, capture_output=True).returncode
    assert "interrupted" in machine.pull(placed("/mnt", said=True))
    mount("mnt", "8m")
    subprocess.run(copy, check=True)
    assert machine.pull(placed("/mnt", said=True)) == ""


@pytest.mark.real
def test_a_bind_mount_counts_as_another_disk(machine: Machine, mount: Mount) -> None:
    """rename() fails across bind mounts, so `mv` would copy and delete there too."""
    files = with_files(machine)
    mount("mnt", "bind")
    assert ends_well(machine.pull(placed("/mnt/app")))
    assert machine.pull(placed("/mnt/app")) == "" and files_in(machine.path / "mnt/app") == files
    assert [files_in(each) for each in machine.data.parent.iterdir()] == [files]


def test_a_directory_behind_a_link_starts_once_it_has_its_real_path(machine: Machine) -> None:
    files = with_files(machine)
    real = machine.data.rename(machine.path / "real")
    machine.data.symlink_to(real)
    assert "specify its real path" in machine.pull()
    assert machine.pull(placed("/real")) == "" == machine.pull(placed("/real", said=True))
    assert files_in(real) == files


@pytest.mark.parametrize("said", [False, True])
@pytest.mark.parametrize("older_copy", [False, True])
def test_nothing_writes_to_what_a_person_is_told_to_move(
    machine: Machine, said: bool, older_copy: bool
) -> None:
    def at(to: str, origin: str | None) -> Declaration:
        moving = None if origin is None else DataOrigin("athens", origin)
        declared = with_container(NEWER, APP, "web", mounts={"/data": MountSpec(to)})
        place = DirectorySpec(to, "1000:1000", "0750", moving=moving)
        return with_assignment(declared, APP, directories={"data": place})

    files, old, new = with_files(machine), f"/{DATA}", "/srv/app"
    if older_copy:
        machine.pull(at(new, old))
        shutil.copytree(machine.data, machine.path / "srv/app")
        assert machine.pull(at(new, None)) == ""
        old, new = new, old
    assert "its data is still in" in machine.pull(at(new, None if said else old))
    assert not machine.runtime.running.get(APP)
    assert machine.pull(at(old, None)) == "" and machine.runtime.running[APP], "a revert starts it again"
    assert files_in(machine.path / old[1:]) == files


def test_it_runs_on_at_its_new_place_if_something_turns_up_at_the_old(machine: Machine) -> None:
    with_files(machine)
    declared = with_container(placed("/srv/app"), APP, "web", mounts={"/data": MountSpec("/srv/app")})
    assert ends_well(machine.pull(declared)) and machine.pull(declared) == ""
    machine.runtime.on = frozenset({"/srv/app"})
    (machine.data / "stray").mkdir(parents=True)
    machine.pull(declared)
    assert machine.runtime.running[APP]


@pytest.mark.parametrize("said", ["at once", "later"])
@pytest.mark.parametrize("marked", [True, False], ids=["with its marker", "without"])
@pytest.mark.parametrize("then", ["copied again", "meant", "reverted"])
def test_a_copy_from_before_the_stop_is_not_started_on(
    machine: Machine, said: str, marked: bool, then: str
) -> None:
    files, new = with_files(machine), machine.path / "srv/app"
    shutil.copytree(machine.data, new, ignore=None if marked else shutil.ignore_patterns(MARKER))
    (machine.data / "later").write_bytes(b"data")
    declared = with_container(
        placed("/srv/app", said=True), APP, "web", mounts={"/data": MountSpec("/srv/app")}
    )
    if said == "later":
        machine.pull(
            with_assignment(declared, APP, directories=placed("/srv/app").assignments[APP].directories)
        )
    says = machine.pull(declared)
    assert "its data is still in" in says and not machine.runtime.running.get(APP)
    if then == "reverted":
        assert machine.pull() == "" and machine.runtime.running[APP]
        return
    if then == "meant":
        subprocess.run(["sh", "-ec", says.partition("the correct data: ")[2]], check=True)
    else:
        assert ends_well(says)
        files["later"] = b"data"
    assert machine.pull(declared) == "" and files_in(new) == files
    (machine.data / MARKER).unlink(missing_ok=True)
    shutil.copytree(new, machine.data, dirs_exist_ok=True)
    assert machine.pull(declared) == "", "a backup at the old place changes nothing"
