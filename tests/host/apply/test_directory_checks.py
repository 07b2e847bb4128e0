"""No service starts on a directory whose data is missing, and the directory is not modified (G8)."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.core.data.marker import Marker
from gitmesh.core.model.declaration import Declaration, DirectorySpec, MountSpec
from gitmesh.core.model.frozen_text import EXPECT_MOUNTED
from gitmesh.core.model.record import DataOrigin, Orphan
from gitmesh.host.apply.purge import purge
from gitmesh.host.data.manual_copy import interrupted_restore_path
from gitmesh.host.fill.holes import Values
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.markers import MARKER, marker_blob, marker_in
from gitmesh.host.node.state import StateStore
from gitmesh.host.runtimes import start_guard
from tests.host.apply.converging_nodes import HealthRuntime, RollbackNode
from tests.host.sample_declaration import DECLARATION, VALUES, with_assignment, with_container
from tests.real import require

APP, DATA, KEPT = "app@athens", "var/lib/mesh/app/data", "var/lib/gitmesh/content/app_athens/data"
FIRST_FORMAT = replace(VALUES, markers_optional=True)
MINE = Marker(DECLARATION.mesh, "app_athens", "data")
OTHERS = replace(MINE, as_="vaultwarden_athens")


class Running(HealthRuntime):
    """A runtime whose containers are using the directories listed in `on`."""

    on: frozenset[str] = frozenset()

    def runs_on(self, filled: FilledAssignment, location: str) -> bool:
        return location in self.on


class Machine(RollbackNode):
    """A fake node with helpers for the app's data directory."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.runtime: Running = Running(self.root)
        self.now = 1_800_000_000

    @property
    def data(self) -> Path:
        return self.path / DATA

    def pull(self, declaration: Declaration = DECLARATION, values: Values = VALUES) -> str:
        """Apply the declaration and return the app's first failure, or an empty string."""
        self.now += 60
        done = self.settle(1, declaration, self.now, values)
        (app,) = (each for each in done.outcomes if each.assignment == APP)
        assert (APP in done.works) == (app.result == "applied") == (not app.failed)
        return next(iter(app.failed.values()), "")

    def fresh(self, begun: int) -> Declaration:
        """Return the declaration after a commit marks the directory as fresh."""
        directories = DECLARATION.assignments[APP].directories
        anew = {"data": replace(directories["data"], begun=begun)}
        return with_assignment(DECLARATION, APP, directories=anew)


@pytest.fixture
def machine(machine: Machine) -> Machine:
    """Return the node after it has run with data and marked the directory."""
    assert machine.pull() == ""
    (machine.data / "precious").write_text("data")
    assert machine.pull() == ""
    assert marker_in(machine.root, DATA) == MINE
    machine.runtime.running.clear()
    machine.runtime.take()
    return machine


def directory_state(folder: Path) -> tuple[object, ...]:
    found = folder.stat()
    return (
        found.st_ino,
        found.st_mode,
        found.st_uid,
        found.st_ctime_ns,
        sorted(each.name for each in folder.iterdir()),
    )


@pytest.mark.rule("G8", "E5")
def test_empty_mount_point_waits_for_its_disk(machine: Machine) -> None:
    disk = machine.data.rename(machine.path / "disk")
    machine.data.mkdir(mode=0o755)
    before = directory_state(machine.data)
    message = machine.pull()
    assert message == machine.pull(), "since when, and not until when"
    assert message == (
        "empty since 2027-01-15 08:03 UTC, but `data` of app_athens is expected; mount or restore it; "
        "to start with no data, run in the mesh repository: gitmesh assign app athens --fresh data"
    )
    assert "start web" not in machine.runtime.take() and directory_state(machine.data) == before
    machine.data.rmdir()
    assert machine.pull().startswith("missing since 2027-01-15 08:03 UTC") and not machine.data.exists()
    disk.rename(machine.data)
    assert machine.pull() == "" and machine.runtime.take() == ["start web"]
    assert not (machine.path / KEPT / "since").exists()


@pytest.mark.rule("G8", "G9")
def test_reader_of_missing_directory_waits_without_rollback(machine: Machine) -> None:
    mounts = {"/books": MountSpec(f"/{DATA}/books", read_only=True, kind="access")}
    reads = with_container(DECLARATION, "site@athens", "site", mounts=mounts)
    assert machine.pull(reads) == ""
    shutil.rmtree(machine.data)
    machine.runtime.running.clear()
    for _ in range(5):
        machine.now += 600
        done = machine.settle(1, reads, machine.now)
        (site,) = (each for each in done.outcomes if each.assignment == "site@athens")
        assert f"is in {machine.data}: missing since " in site.failed[f"{machine.data}/books"]
        assert done.failing == () and site.started == ()


@pytest.mark.rule("G8")
def test_directory_with_foreign_marker_is_refused(machine: Machine) -> None:
    machine.data.rename(machine.path / "disk")
    machine.data.mkdir()
    (machine.data / "theirs").write_text("data")
    (machine.data / MARKER).write_bytes(marker_blob(OTHERS))
    before = directory_state(machine.data)
    assert machine.pull().startswith("holds `data` of vaultwarden_athens since ")
    assert "start web" not in machine.runtime.take() and directory_state(machine.data) == before


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    "marker", [b"", None, marker_blob(OTHERS)], ids=["damaged", "taken away", "another's"]
)
def test_printed_command_overrides_a_bad_marker(machine: Machine, marker: bytes | None) -> None:
    (machine.data / MARKER).unlink()
    if marker is not None:
        (machine.data / MARKER).write_bytes(marker)
    command = machine.pull().partition("the correct data: ")[2]
    subprocess.run(["sh", "-ec", command], check=True)
    assert machine.pull() == "" and marker_in(machine.root, DATA) == MINE


def test_foreign_directory_is_adopted_after_confirmation(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    machine.data.mkdir(parents=True)
    (machine.data / MARKER).write_bytes(marker_blob(OTHERS))
    (machine.data / "precious").write_text("data")
    command = machine.pull().partition("to use this data instead: ")[2]
    subprocess.run(["sh", "-ec", command], check=True)
    assert machine.pull() == "" and marker_in(machine.root, DATA) == MINE
    machine.root.close()


@pytest.mark.rule("E3", "G8")
def test_deleted_marker_is_restored_while_in_use(machine: Machine) -> None:
    machine.runtime.on = frozenset({f"/{DATA}"})
    (machine.data / MARKER).unlink()
    machine.now += 60
    done = machine.settle(1, DECLARATION, machine.now)
    (app,) = (each for each in done.outcomes if each.assignment == APP)
    assert machine.shown(f"{DATA}/{MARKER}") in app.drifted and app.failed == {}
    assert marker_in(machine.root, DATA) == MINE


@pytest.mark.rule("G8")
def test_software_may_empty_its_own_folder(machine: Machine) -> None:
    (machine.data / "precious").unlink()
    assert machine.pull() == "" and "start web" in machine.runtime.take()


@pytest.mark.rule("G8")
def test_fresh_start_applies_once_and_leaves_no_marker(machine: Machine) -> None:
    (machine.data / "precious").unlink()
    assert machine.pull(machine.fresh(1)) == ""
    assert list(machine.data.iterdir()) == [], "initdb begins in an empty folder alone"
    (machine.data / "new").write_text("data")
    assert machine.pull(machine.fresh(1)) == ""
    assert marker_in(machine.root, DATA) == replace(MINE, begun=1)
    shutil.rmtree(machine.data)
    assert "is expected" in machine.pull(machine.fresh(1))
    assert machine.pull(machine.fresh(2)) == ""


@pytest.mark.rule("G8")
def test_data_from_before_a_fresh_start_is_refused(machine: Machine) -> None:
    disk = machine.data.rename(machine.path / "disk")
    assert machine.pull(machine.fresh(1)) == ""
    (machine.data / "new").write_text("data")
    assert machine.pull(machine.fresh(1)) == ""
    machine.data.rename(machine.path / "newer")
    disk.rename(machine.data)
    assert machine.pull(machine.fresh(1)).startswith(
        "holds the data of `data` of app_athens from before its fresh start"
    )


@pytest.mark.rule("G8", "E5")
def test_legacy_directory_is_marked_only_if_it_has_content(machine: Machine) -> None:
    """Simulate a node from before markers existed."""
    shutil.rmtree(machine.path / "var/lib/gitmesh/content")
    (machine.data / MARKER).unlink()
    assert machine.pull() == "" and marker_in(machine.root, DATA) == MINE
    shutil.rmtree(machine.path / "var/lib/gitmesh/content")
    (machine.data / MARKER).unlink()
    (machine.data / "precious").unlink()
    assert machine.pull() == "" and list(machine.data.iterdir()) == []


@pytest.mark.rule("G8")
def test_confirmed_move_waits_for_missing_data(machine: Machine) -> None:
    """The copy from another node failed, but a commit marks the data as moved."""
    place = DirectorySpec("/srv/app", "1000:1000", "0750", moving=DataOrigin("delphi", "/srv/app"))
    moving = with_assignment(DECLARATION, APP, directories={"data": place})
    assert "rsync" in machine.pull(moving)
    lost = machine.pull(with_assignment(DECLARATION, APP, directories={"data": replace(place, lost=True)}))
    assert "on delphi, which is revoked; restore a backup to " in lost and "--moved data" in lost
    assert "rsync" not in lost, "nobody copies from a machine that was stolen"
    moved = with_assignment(DECLARATION, APP, directories={"data": replace(place, moving=None)})
    (machine.data / "precious").unlink()
    assert machine.pull(moved).startswith("empty since ")
    (machine.path / "srv/app/copied").write_text("data")
    subprocess.run(["sh", "-ec", machine.pull(moved).partition("the correct data: ")[2]], check=True)
    assert machine.pull(moved) == "" and marker_in(machine.root, "srv/app") == MINE


@pytest.mark.rule("G8")
def test_returning_data_replaces_the_stale_copy(machine: Machine) -> None:
    """The data moved away and back, and the original location was never emptied."""
    here = DECLARATION.assignments[APP].directories["data"]

    def back(node: str) -> str:
        moving = replace(here, moving=DataOrigin(node, "/srv/app"))
        return machine.pull(with_assignment(DECLARATION, APP, directories={"data": moving}))

    newer = machine.path / "srv/app"
    aside = f"-@-1 --delete -b --backup-dir={machine.data}.until-$(date +%s)"
    assert f"--numeric-ids {aside} delphi:/srv/app/ {machine.data}/" in back("delphi")
    newer.mkdir(parents=True)
    (newer / "newer").write_text("data")
    (newer / MARKER).write_bytes(marker_blob(replace(MINE, arrived=1)))
    how = back("athens").partition(", then run: ")[2]
    subprocess.run(["sh", "-ec", how], check=True)
    assert back("athens") == "" and {each.name for each in machine.data.iterdir()} == {MARKER, "newer"}
    (before,) = machine.data.parent.glob("data.until-*")
    assert before.joinpath("precious").exists()


@pytest.mark.real
@pytest.mark.rule("G8")
@pytest.mark.parametrize("marked", [True, False])
def test_copy_command_moves_stale_files_aside(machine: Machine, marked: bool) -> None:
    """`precious` represents a file deleted since, or the `-wal` file of an interrupted database."""
    require(shutil.which("rsync"), "no rsync is installed here (Debian: rsync)")
    here = DECLARATION.assignments[APP].directories["data"]
    moving = replace(here, moving=DataOrigin("delphi", "/srv/app"))
    there = machine.path / "delphi/srv/app"
    there.mkdir(parents=True)
    (there / "newer").write_text("data")
    if not marked:
        (machine.data / MARKER).unlink()
    for second, has in enumerate(({"newer"}, set[str]())):
        message = machine.pull(with_assignment(DECLARATION, APP, directories={"data": moving}))
        command = message.partition("copy the data: ")[2].partition(", then confirm the move")[0]
        command = command.replace("delphi:/srv/app", str(there)).replace("$(date +%s)", str(second))
        subprocess.run(["sh", "-ec", command], check=True)
        assert {each.name for each in machine.data.iterdir()} - {MARKER} == has
        (there / "newer").unlink(missing_ok=True)
    kept = {each.name for aside in machine.data.parent.glob("data.until-*") for each in aside.iterdir()}
    assert kept - {MARKER} == {"precious", "newer"}


@pytest.mark.rule("G8")
def test_older_formats_accept_a_copy_without_a_marker(
    machine: Machine,
) -> None:
    (machine.path / "srv/app").mkdir(parents=True)
    (machine.path / "srv/app/precious").write_text("data")
    moved = {"data": DirectorySpec("/srv/app", "1000:1000", "0750")}
    assert machine.pull(with_assignment(DECLARATION, APP, directories=moved), FIRST_FORMAT) == ""
    assert marker_in(machine.root, "srv/app") == MINE


def test_empty_directory_moves_without_waiting(machine: Machine) -> None:
    (machine.data / "precious").unlink()
    place = DirectorySpec("/srv/app", "1000:1000", "0750", moving=DataOrigin("athens", f"/{DATA}"))
    for _ in range(2):
        assert machine.pull(with_assignment(DECLARATION, APP, directories={"data": place})) == ""
    assert list(machine.data.iterdir()) == []


@pytest.mark.rule("D5")
def test_purged_directory_is_not_reported_missing(machine: Machine) -> None:
    fewer = {id_: each for id_, each in DECLARATION.assignments.items() if id_ != APP}
    machine.settle(2, replace(DECLARATION, assignments=fewer), machine.now)
    orphan = Orphan("directory", APP, "data", "athens", f"/{DATA}")
    named = replace(DECLARATION, assignments=fewer, purging={"o1": orphan})
    assert purge(machine.root, named, StateStore(machine.root).applied(), already_purged=()).ids == ["o1"]
    assert machine.pull() == ""


@pytest.mark.integration
@pytest.mark.rule("G8")
@pytest.mark.parametrize("settled", ["never", "with its data", "and waited for it"])
def test_module_renamed_twice_waits_for_its_data(machine: Machine, settled: str) -> None:
    def called(name: str) -> str:
        """Apply the module under `name` without confirming the move, and return its failure."""
        place = DirectorySpec(f"/srv/{name}", "1000:1000", "0750", moving=DataOrigin("athens", f"/{DATA}"))
        declared = with_container(DECLARATION, APP, "web", mounts={"/data": MountSpec(f"/srv/{name}")})
        declared = with_assignment(declared, APP, directories={"data": place})
        others = {id_: each for id_, each in declared.assignments.items() if id_ != APP}
        id_ = f"{name}@athens"
        renamed = replace(declared, assignments={**others, id_: declared.assignments[APP]})
        machine.now += 60
        done = machine.settle(1, renamed, machine.now)
        (its,) = (each for each in done.outcomes if each.assignment == id_)
        assert bool(its.failed) != bool(machine.runtime.running.get(id_))
        return next(iter(its.failed.values()), "")

    there = machine.data
    (machine.path / "srv").mkdir()
    if settled != "never":
        assert called("shop").startswith(f"its data is still in {there}")
    if settled == "with its data":
        there = there.rename(machine.path / "srv/shop")
        assert called("shop") == ""
    waits = "`data` of app_athens is expected" if settled == "with its data" else str(there)
    assert waits in called("forge")
    there.rename(machine.path / "srv/forge")
    assert called("forge") == "" and (machine.path / "srv/forge/precious").exists()


@pytest.mark.parametrize(
    ("target", "mount", "code"),
    [("/proc/1", "/proc", 0), ("/proc/1", "/", 1), ("/proc/missing", "/proc", 1), ("/", "/", 0)],
)
def test_start_guard_finds_the_mount_point(tmp_path: Path, target: str, mount: str, code: int) -> None:
    require(Path("/proc/self").exists(), "nodes run Linux")
    (tmp_path / "data").symlink_to(target)
    (tmp_path / "expected").write_text(f"{EXPECT_MOUNTED}{mount}\n")
    command = ["sh", "-c", start_guard.TEXT, "sh", tmp_path / "data", tmp_path]
    assert subprocess.run(command).returncode == code


def start_guard_output(machine: Machine, quiet: str = "30 seconds ago") -> str:
    """Run the start guard and return its output. Writes older than `quiet` count as finished."""
    script = start_guard.TEXT.replace("30 seconds ago", quiet)
    command = ["sh", "-c", script, "sh", str(machine.data), str(machine.path / KEPT)]
    done = subprocess.run(command, capture_output=True, text=True)
    assert (bool(done.returncode), done.stderr) == (bool(done.stdout), "")
    return done.stdout


@pytest.mark.real
@pytest.mark.rule("G8")
def test_start_guard_extends_timeout_before_scanning(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    require(shutil.which("systemd-notify") is not None, "systemd is not installed")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as systemd:
        systemd.bind("")
        monkeypatch.setenv("NOTIFY_SOCKET", f"@{systemd.getsockname()[1:].decode()}")
        backup = machine.data.rename(machine.path / "backup")
        assert "not there" in start_guard_output(machine)
        time.sleep(0.02)  # file timestamps are coarse
        shutil.copytree(backup, machine.data)
        assert "being restored" in start_guard_output(machine)
        assert systemd.recv(100).startswith(b"EXTEND_TIMEOUT_USEC=")


@pytest.mark.rule("G8")
def test_nothing_starts_while_a_backup_is_copied_in(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """rsync copies the marker first."""
    monkeypatch.setattr(machine.runtime, "starts_containers", True)
    backup = machine.data.rename(machine.path / "backup")
    assert "not there" in start_guard_output(machine)
    backup.rename(machine.data)
    assert start_guard_output(machine) == "", "a disk that is back is whole"
    machine.data.rename(backup)
    assert "missing since" in machine.pull()
    time.sleep(0.02)  # file timestamps are coarse
    shutil.copytree(backup, machine.data)
    machine.now = int(time.time()) - 60
    assert "being restored" in start_guard_output(machine)
    assert "being restored" in machine.pull() and "start web" not in machine.runtime.take()
    since = machine.path / KEPT / "since"
    shutil.copy2(since, machine.path / "since")
    assert start_guard_output(machine, quiet="1 second") == ""
    (machine.path / "since").rename(since)
    assert machine.pull() == "" and machine.runtime.take() == ["start web"]
    assert start_guard_output(machine) == "", "what it writes itself holds up nothing"


@pytest.mark.rule("G8")
def test_interrupted_restore_blocks_the_start(machine: Machine) -> None:
    backup = machine.data.rename(machine.path / "backup")
    machine.data.mkdir()
    assert "empty" in machine.pull()
    time.sleep(0.02)  # file timestamps are coarse
    shutil.copy2(backup / MARKER, machine.data)
    time.sleep(0.02)
    (machine.data / "precious").write_text("da")
    assert interrupted_restore_path(machine.root, DATA, KEPT), "also in its first second"
    assert "broken off" in start_guard_output(machine, quiet="1 second")
    time.sleep(1.05)
    (machine.data / "later").touch()
    (machine.data / "later").unlink()
    message = machine.pull()
    assert (
        f"interrupted at '{machine.data}/precious'" in message and "start web" not in machine.runtime.take()
    )

    def is_whole() -> bool:
        return interrupted_restore_path(machine.root, DATA, KEPT) is None

    shutil.copy2(backup / "precious", machine.data)
    assert not is_whole(), "more may have been to come"
    shutil.copystat(backup, machine.data)
    assert is_whole()
    (machine.data / "by-hand").write_text("")
    assert not is_whole()
    subprocess.run(["sh", "-ec", message.split("if the data is complete: ")[1]], check=True)
    assert is_whole() and start_guard_output(machine, quiet="1 second") == "" == machine.pull()


@pytest.mark.rule("G8")
@pytest.mark.parametrize("marker_done", [False, True])
def test_nothing_starts_on_a_restore_that_lacks_times_and_modes(machine: Machine, marker_done: bool) -> None:
    """restic creates root-only files, fills them in any order, and sets times and modes last."""
    require(os.geteuid() == 0 or not marker_done, "needs root")
    backup = machine.data.rename(machine.path / "backup")
    machine.data.mkdir()
    assert "empty" in machine.pull()
    time.sleep(0.02)  # file timestamps are coarse
    for name, content in (("precious", bytes(4)), (MARKER, (backup / MARKER).read_bytes())):
        (machine.data / name).touch(0o600)
        (machine.data / name).write_bytes(content)
    if marker_done:
        time.sleep(0.02)
        shutil.copystat(backup / MARKER, machine.data / MARKER)
    message, refuses = machine.pull(), start_guard_output(machine, quiet="1 second")
    assert "interrupted" in message and "start web" not in machine.runtime.take()
    assert refuses.strip().endswith(message.split("if the data is complete")[1])
    subprocess.run(["sh", "-ec", message.split("if the data is complete: ")[1]], check=True)
    assert interrupted_restore_path(machine.root, DATA, KEPT) is None
    assert start_guard_output(machine, quiet="1 second") == "" == machine.pull()
