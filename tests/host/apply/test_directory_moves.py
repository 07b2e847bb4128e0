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

from gitmesh.core.data.command_guard import GUARDED
from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    DirectorySpec,
    MountSpec,
)
from gitmesh.core.model.record import Arrival, DataOrigin
from gitmesh.host.data.drivers import cluster_servers
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.markers import MARKER, folder_of, marker_blob
from gitmesh.host.node.programs import run
from gitmesh.host.pull.transfers import manual_upgrade as upgrade
from gitmesh.host.runtimes import start_guard
from tests.host.apply.test_directory_checks import (
    APP,
    DATA,
    FIRST_FORMAT,
    MINE,
    OTHERS,
    Machine,
    directory_state,
)
from tests.host.sample_declaration import DECLARATION, with_assignment, with_container
from tests.real import require

pytestmark = pytest.mark.rule("G8")


def moved() -> Declaration:
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moved=True)
    return with_assignment(DECLARATION, APP, directories={"data": place})


def test_node_that_missed_a_move_waits_for_data(machine: Machine) -> None:
    assert "`data` of app_athens is expected; copy or restore it" in machine.pull(moved())
    assert "start web" not in machine.runtime.take()
    assert machine.pull(machine.fresh(1)) == ""


@pytest.mark.parametrize("node", ["athens", "delphi"])
def test_upgrade_does_not_suggest_copying_incompatible_files(machine: Machine, node: str) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    place = DirectorySpec("/srv/app", "1000:1000", "0750", moving=DataOrigin(node, f"/{DATA}"), earlier="17")
    message = machine.pull(with_assignment(DECLARATION, APP, directories={"data": place}))
    assert "by version 17" in message and message.endswith("gitmesh assign app athens --moved data")
    assert "mv " not in message and "rsync" not in message


def upgrading(to: str = "/srv/app") -> Declaration:
    place = DirectorySpec(to, "1000:1000", "0750", moving=DataOrigin("athens", f"/{DATA}"), earlier="17")
    return with_assignment(DECLARATION, APP, directories={"data": place})


def old_version_may_start(machine: Machine) -> bool:
    """Return whether the start guard lets the old version start after a boot or crash."""
    kept = machine.path / folder_of(MINE.as_, MINE.directory)
    asked = ["sh", "-c", start_guard.TEXT, "-", str(machine.data), str(kept)]
    return subprocess.run(asked, capture_output=True).returncode == 0


@pytest.mark.parametrize("then", [DECLARATION, upgrading("/srv/other")], ids=["a revert", "another place"])
def test_old_version_can_restart_until_data_is_migrated(machine: Machine, then: Declaration) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    machine.runtime.take()
    message = machine.pull(upgrading())
    assert old_version_may_start(machine) and "still running" in message
    assert not [each for each in machine.runtime.take() if each.startswith(("stop", "start"))]
    shutil.copytree(machine.data, machine.path / "srv/app")
    assert not old_version_may_start(machine), "what it wrote would stay behind; no pull has seen the copy"
    machine.pull(then)
    assert old_version_may_start(machine)
    assert "older copy" in machine.pull(upgrading()) and old_version_may_start(machine)
    (machine.path / "srv/app" / MARKER).unlink()
    shutil.copy(machine.data / MARKER, machine.path / "srv/app")
    assert "will not start again" in machine.pull(upgrading()) and not old_version_may_start(machine)


def test_upgrade_requires_postgres_with_mounted_pgdata(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refusal(**variables: str) -> str:
        monkeypatch.setattr(cluster_servers, "image_environment", lambda image: variables)
        with pytest.raises(upgrade.UpgradeError) as refused:
            upgrade.find_server(filled, "/srv/app")
        return str(refused.value)

    server = ContainerSpec("postgres:18", mounts={"/var/lib/postgresql/data": MountSpec("/srv/app")})
    declared = replace(
        DECLARATION, assignments={APP: AssignmentSpec("app_athens", containers={"db": server})}
    )
    filled = fill(declared, Values()).assignments[APP]
    assert "manually (see `gitmesh help upgrade-database`" in refusal()
    assert "set PGDATA" in refusal(PG_MAJOR="18", PGDATA="/var/lib/postgresql/18/docker")


def test_upgrade_refuses_a_downgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    server = ContainerSpec("postgres:15", mounts={"/var/lib/postgresql/data": MountSpec("/srv/app")})
    waiting = upgrading().assignments[APP].directories
    spec = AssignmentSpec("app_athens", directories=waiting, containers={"db": server})
    declared = replace(DECLARATION, assignments={APP: spec})
    monkeypatch.setattr(cluster_servers, "image_environment", lambda image: {"PG_MAJOR": "15"})
    monkeypatch.setattr(upgrade, "image_environment", lambda image: {"PG_MAJOR": "15"})
    with pytest.raises(upgrade.UpgradeError, match="from version 17 to 15"):
        upgrade._check_not_downgrade(
            upgrade.find_server(fill(declared, Values()).assignments[APP], "/srv/app"), "data"
        )


def test_upgrade_ignores_data_from_an_earlier_upgrade(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    def version(place: DirectorySpec) -> upgrade.DeclaredServer:
        server = ContainerSpec("postgres", mounts={"/var/lib/postgresql/data": MountSpec(place.location)})
        declared = with_assignment(DECLARATION, APP, directories={"data": place}, containers={"db": server})
        return upgrade.find_server(fill(declared, Values()).assignments[APP], place.location)

    assert machine.pull() == ""
    (machine.data / "PG_VERSION").write_text("15")
    assert machine.pull() == "" and "still running" in machine.pull(upgrading())
    monkeypatch.setattr(cluster_servers, "image_environment", lambda image: {"PG_MAJOR": "18"})
    lasted = [version(DirectorySpec(f"/{DATA}", "0:0", "0750")).filled]
    new = DirectorySpec("/srv/app", "0:0", "0750", earlier="17", left=f"/{DATA}")
    assert upgrade._find_old_server(machine.root, lasted, version(new), "data").location == f"/{DATA}"
    with pytest.raises(upgrade.UpgradeError, match="old version's configuration"):
        upgrade._find_old_server(machine.root, lasted, version(replace(new, left="/srv/app-17")), "data")


def test_ignoring_sigint_isolates_child_processes() -> None:
    def is_reached() -> bool:
        return int(run(sys.executable, "-Sc", "import os; print(os.getpgrp())").stdout) == os.getpgrp()

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        assert is_reached()
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        assert not is_reached()
    finally:
        signal.signal(signal.SIGINT, before)


def test_data_lost_during_pending_upgrade_is_reported(machine: Machine) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    assert "stop it before" in machine.pull(upgrading()), "or what it writes after the dump stays behind"
    machine.data.rename(machine.path / "aside")
    message = machine.pull(upgrading())
    assert (
        "still running" not in message and f"{DATA}: missing" in message and "mount or restore it" in message
    )
    (machine.path / "aside").rename(machine.data)
    assert "still running" in machine.pull(upgrading()) and old_version_may_start(machine)


def test_other_directories_are_checked_during_pending_upgrade(machine: Machine) -> None:
    def pull(declaration: Declaration) -> str:
        both = {**declaration.assignments[APP].directories, "more": DirectorySpec("/srv/more", "0:0", "0750")}
        done = machine.settle(1, with_assignment(declaration, APP, directories=both), machine.now)
        return " ".join(why for each in done.outcomes for why in each.failed.values())

    more = machine.path / "srv/more"
    assert pull(DECLARATION) == ""
    for folder in (machine.data, more):
        (folder / "precious").write_text("data")
    assert pull(DECLARATION) == "" and "still running" in pull(upgrading())
    more.rename(machine.path / "aside")
    message = pull(upgrading())
    assert (
        "`more` of app_athens is expected; mount or restore it" in message and "still running" not in message
    )
    (machine.path / "aside").rename(more)
    message = pull(upgrading())
    assert "still running" in message and "`more`" not in message


def test_pending_upgrade_reports_a_stopped_service_as_stopped(machine: Machine) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == "" and "still running" in machine.pull(upgrading())
    others = {id_: each for id_, each in DECLARATION.assignments.items() if id_ != APP}
    machine.settle(1, replace(DECLARATION, assignments=others), machine.now)
    for _ in ("it is assigned again", "a pull later"):
        message = machine.pull(upgrading())
        assert "still running" not in message and "does not start until you do that or revert" in message
    assert machine.pull() == "" and (machine.data / "precious").exists()


def test_upgrade_confirmed_early_waits_for_the_dump(machine: Machine) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    place = DirectorySpec("/srv/app", "1000:1000", "0750", earlier="17")
    declared = with_assignment(DECLARATION, APP, directories={"data": place})
    message = machine.pull(declared)
    assert "by version 17" in message and "mv " not in message
    (machine.path / "srv/app/half-loaded").mkdir(parents=True)
    assert machine.pull(declared) == message
    (machine.path / "srv/app" / MARKER).write_bytes(marker_blob(MINE))
    assert machine.pull(declared) == ""


@pytest.mark.parametrize("earlier", [None, "17"])
def test_fresh_start_at_a_new_location_does_not_wait(machine: Machine, earlier: str | None) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    before = directory_state(machine.data)
    place = DirectorySpec("/srv/app", "1000:1000", "0750", begun=1, earlier=earlier)
    assert machine.pull(with_assignment(DECLARATION, APP, directories={"data": place})) == ""
    assert directory_state(machine.data) == before


def run_move_command(says: str) -> None:
    subprocess.run(["sh", "-ec", says.split(", then run: ")[1].partition(", then confirm")[0]], check=True)


@pytest.mark.parametrize("below", ["data", DATA], ids=["rsync without a slash", "tar of the whole path"])
def test_copy_nested_too_deep_blocks_the_start(machine: Machine, below: str) -> None:
    (machine.data / below / "data").mkdir(parents=True)
    (machine.data / below / "data/precious").write_text("data")
    (machine.data / below / MARKER).write_bytes(marker_blob(MINE))
    message = machine.pull(moved())
    assert f"in {machine.data / below}" in message
    run_move_command(message)
    assert machine.pull(moved()) == "" and (machine.data / "data/precious").exists()


@pytest.mark.parametrize("to", [f"{DATA}/new/one", DATA.rpartition("/")[0]], ids=["below", "above"])
def test_data_can_move_to_a_child_or_parent_directory(machine: Machine, to: str) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    place = DirectorySpec(f"/{to}", "1000:1000", "0750")
    moving = replace(place, moving=DataOrigin("athens", f"/{DATA}"))
    run_move_command(machine.pull(with_assignment(DECLARATION, APP, directories={"data": moving})))
    assert machine.pull(with_assignment(DECLARATION, APP, directories={"data": place})) == ""
    assert {each.name for each in (machine.path / to).iterdir()} == {MARKER, "precious"}


def test_no_copy_hint_targets_a_foreign_directory(machine: Machine) -> None:
    machine.data.mkdir(parents=True)
    (machine.data / "theirs").write_text("data")
    (machine.data / MARKER).write_bytes(marker_blob(OTHERS))
    before = directory_state(machine.data)
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moving=DataOrigin("delphi", "/srv/app"))
    message = machine.pull(with_assignment(DECLARATION, APP, directories={"data": place}))
    assert "holds `data` of vaultwarden_athens" in message and "rsync" not in message
    assert directory_state(machine.data) == before


def prepare_return_move(machine: Machine, *, lost: bool = False) -> None:
    """Leave a stale copy on the node and declare a move back from delphi."""
    assert machine.pull() == ""
    (machine.data / "precious").write_text("old")
    assert machine.pull() == ""
    machine.runtime.running.clear()
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moving=DataOrigin("delphi", "/srv/app"), lost=lost)
    assert "delphi" in machine.pull(with_assignment(DECLARATION, APP, directories={"data": place}))
    machine.runtime.take()


def test_stale_copy_is_refused_when_data_returns(
    machine: Machine, tmp_path_factory: pytest.TempPathFactory
) -> None:
    prepare_return_move(machine)
    assert "older copy, taken before" in machine.pull(moved()) and "start web" not in machine.runtime.take()
    delphi = Machine(tmp_path_factory.mktemp("delphi"))
    shutil.copytree(machine.data, delphi.data)
    assert delphi.pull(moved()) == ""
    delphi.root.close()
    (delphi.data / MARKER).replace(machine.data / MARKER)
    assert machine.pull(moved()) == "" == machine.pull(moved())


def test_stale_copy_is_accepted_after_confirmation(machine: Machine) -> None:
    prepare_return_move(machine)
    subprocess.run(["sh", "-ec", machine.pull(moved()).split("never ran there: ")[1]], check=True)
    assert machine.pull(moved()) == "" and (machine.data / "precious").exists()


def test_any_backup_is_accepted_after_source_node_is_revoked(machine: Machine) -> None:
    prepare_return_move(machine, lost=True)
    assert machine.pull(moved()) == ""


def arrived_declaration(moves: int) -> Declaration:
    arrival = Arrival("delphi", "/srv/app", moves)
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moved=True, came=arrival)
    return with_assignment(DECLARATION, APP, directories={"data": place})


def test_move_confirmed_early_still_shows_copy_command(machine: Machine) -> None:
    assert f" delphi:/srv/app/ {machine.data}/" in machine.pull(arrived_declaration(1))


def test_node_that_missed_a_round_trip_stops_on_stale_copy(machine: Machine) -> None:
    assert machine.pull() == ""
    (machine.data / "precious").write_text("old")
    assert machine.pull() == ""
    message = machine.pull(arrived_declaration(2))
    assert (
        "older copy, taken before" in message and "--delete" in message and not machine.runtime.running[APP]
    )
    (machine.data / MARKER).unlink()
    (machine.data / MARKER).write_bytes(marker_blob(replace(MINE, arrived=1, moves=1)))
    assert machine.pull(arrived_declaration(2)) == "" == machine.pull(arrived_declaration(2))
    assert "older copy, taken before" in machine.pull(arrived_declaration(4))


def test_older_formats_distinguish_returned_from_stale_copy(
    machine: Machine, tmp_path_factory: pytest.TempPathFactory
) -> None:
    prepare_return_move(machine)
    delphi = Machine(tmp_path_factory.mktemp("delphi"))
    place = DirectorySpec(f"/{DATA}", "1000:1000", "0750", moving=DataOrigin("sparta", "/srv/app"))
    assert delphi.pull(with_assignment(DECLARATION, APP, directories={"data": place}), FIRST_FORMAT)
    shutil.copytree(machine.data, delphi.data, dirs_exist_ok=True)
    assert delphi.pull(values=FIRST_FORMAT) == ""
    delphi.root.close()
    (delphi.data / MARKER).replace(machine.data / MARKER)
    assert machine.pull(values=FIRST_FORMAT) == ""


def test_data_confirmation_applies_to_one_wait(machine: Machine) -> None:
    machine.data.mkdir(parents=True)
    (machine.data / "half").write_text("data")
    say = ["sh", "-c", machine.pull(arrived_declaration(1)).partition("the correct data: ")[2]]
    subprocess.run(say, check=True)
    assert machine.pull(arrived_declaration(1)) == ""
    late = subprocess.run(say, capture_output=True, text=True)
    assert late.returncode and "does not wait" in late.stderr and (machine.data / MARKER).exists()
    (machine.data / MARKER).unlink()
    assert "without a marker" in machine.pull(arrived_declaration(3))


def test_interrupted_copy_can_be_rerun(machine: Machine) -> None:
    (copy,) = (each[0] for each in GUARDED.finditer(machine.pull(arrived_declaration(1))))
    machine.data.mkdir(parents=True, exist_ok=True)
    time.sleep(0.02)  # file timestamps are coarse
    (machine.data / MARKER).write_bytes(marker_blob(MINE))
    os.utime(machine.data / MARKER, (0, 0))
    time.sleep(0.02)
    (machine.data / "half").touch()
    message = machine.pull(arrived_declaration(1))
    assert "interrupted" in message and copy in message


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
    return with_assignment(DECLARATION, APP, directories={"data": place})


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


def run_first_command(says: str) -> bool:
    """Run the first command in the message and return whether it succeeded."""
    command = next(GUARDED.finditer(says))["command"]
    return not subprocess.run(["sh", "-c", command], capture_output=True).returncode


@pytest.mark.real
def test_cross_disk_move_keeps_the_source_files(machine: Machine, mount: Mount) -> None:
    """Otherwise a retry would mistake the remains of an interrupted move for the complete data."""
    files = with_files(machine)
    mount("mnt", "200k")
    assert not run_first_command(machine.pull(placed("/mnt/new/app")))
    mount("mnt", "1m")
    assert run_first_command(machine.pull(placed("/mnt/new/app")))
    assert machine.pull(placed("/mnt/new/app")) == "" and files_in(machine.path / "mnt/new/app") == files
    assert [files_in(each) for each in machine.data.parent.iterdir()] == [files]


@pytest.mark.real
@pytest.mark.parametrize("to", ["srv/app", "mnt", "mnt/app"])
def test_data_moves_off_a_dedicated_disk(machine: Machine, mount: Mount, to: str) -> None:
    mount(DATA, "1m")
    mount("mnt", "1m")
    files = with_files(machine)
    message = machine.pull(placed(f"/{to}"))
    assert run_first_command(message) and message.endswith(
        "then confirm the move: gitmesh assign app athens --moved data"
    )
    assert machine.pull(placed(f"/{to}", said=True)) == "" and files_in(machine.path / to) == files


@pytest.mark.real
def test_partial_copy_after_confirmation_blocks_the_start(machine: Machine, mount: Mount) -> None:
    files = with_files(machine)
    mount("mnt", "1m")
    declared = placed("/mnt", said=True)
    assert "its data is still in" in machine.pull(declared)
    time.sleep(0.02)  # file timestamps are coarse
    shutil.copy2(machine.data / MARKER, machine.path / "mnt")
    time.sleep(0.02)
    (machine.path / "mnt/a").write_text("half")
    message = machine.pull(declared)
    assert "interrupted" in message and run_first_command(message)
    assert machine.pull(declared) == "" and files_in(machine.path / "mnt") == files


@pytest.mark.real
@pytest.mark.parametrize("node", ["athens", "delphi"])
def test_partial_copy_before_confirmation_blocks_the_start(machine: Machine, mount: Mount, node: str) -> None:
    (machine.data / "deep").mkdir(parents=True)
    (machine.data / MARKER).write_bytes(marker_blob(MINE))
    (machine.data / "deep/large").write_bytes(os.urandom(4_000_000))
    for each in (machine.data, machine.data / "deep"):
        os.utime(each, (0, 0))  # rsync skips a directory's time if the second matches
    mount("mnt", "1m")
    place = DirectorySpec("/mnt", "1000:1000", "0750", moving=DataOrigin(node, f"/{DATA}"))
    assert machine.pull(with_assignment(DECLARATION, APP, directories={"data": place}))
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
    assert run_first_command(machine.pull(placed("/mnt/app")))
    assert machine.pull(placed("/mnt/app")) == "" and files_in(machine.path / "mnt/app") == files
    assert [files_in(each) for each in machine.data.parent.iterdir()] == [files]


def test_symlinked_directory_works_once_placed_at_real_path(machine: Machine) -> None:
    files = with_files(machine)
    real = machine.data.rename(machine.path / "real")
    machine.data.symlink_to(real)
    assert "specify its real path" in machine.pull()
    assert machine.pull(placed("/real")) == "" == machine.pull(placed("/real", said=True))
    assert files_in(real) == files


@pytest.mark.parametrize("said", [False, True])
@pytest.mark.parametrize("older_copy", [False, True])
def test_service_is_stopped_while_its_directory_moves(machine: Machine, said: bool, older_copy: bool) -> None:
    def at(to: str, origin: str | None) -> Declaration:
        moving = None if origin is None else DataOrigin("athens", origin)
        declared = with_container(DECLARATION, APP, "web", mounts={"/data": MountSpec(to)})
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


def test_stray_files_at_old_location_do_not_stop_the_service(machine: Machine) -> None:
    with_files(machine)
    declared = with_container(placed("/srv/app"), APP, "web", mounts={"/data": MountSpec("/srv/app")})
    assert run_first_command(machine.pull(declared)) and machine.pull(declared) == ""
    machine.runtime.on = frozenset({"/srv/app"})
    (machine.data / "stray").mkdir(parents=True)
    machine.pull(declared)
    assert machine.runtime.running[APP]


@pytest.mark.parametrize("said", ["at once", "later"])
@pytest.mark.parametrize("marked", [True, False], ids=["with its marker", "without"])
@pytest.mark.parametrize("then", ["copied again", "meant", "reverted"])
def test_copy_made_before_the_stop_is_refused(machine: Machine, said: str, marked: bool, then: str) -> None:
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
    message = machine.pull(declared)
    assert "its data is still in" in message and not machine.runtime.running.get(APP)
    if then == "reverted":
        assert machine.pull() == "" and machine.runtime.running[APP]
        return
    if then == "meant":
        subprocess.run(["sh", "-ec", message.partition("the correct data: ")[2]], check=True)
    else:
        assert run_first_command(message)
        files["later"] = b"data"
    assert machine.pull(declared) == "" and files_in(new) == files
    (machine.data / MARKER).unlink(missing_ok=True)
    shutil.copytree(new, machine.data, dirs_exist_ok=True)
    assert machine.pull(declared) == "", "a backup at the old place changes nothing"
