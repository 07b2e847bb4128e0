"""A purge deletes only the orphaned data that an operator listed, and only once (D5, E5, G12)."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.adopt.inspect_output import MountPoint, RunningContainer
from gitmesh.core.data.marker import FreshStart, Marker
from gitmesh.core.model.record import Orphan
from gitmesh.fsops import RootDir
from gitmesh.host.apply import purge as purging
from gitmesh.host.apply.purge import PurgeResult, purge
from gitmesh.host.data.store import expect
from gitmesh.host.node.markers import MARKER, folder_of, marker_blob
from gitmesh.host.node.state import AppliedAssignment, AppliedState, ManagedDirectory
from tests.host.sample_declaration import DECLARATION
from tests.real import require

OLD = "/var/lib/mesh/old/data"


@pytest.fixture
def root(tmp_path: Path) -> Iterator[RootDir]:
    """Yield a root with an orphaned directory, its sibling and a directory in use."""
    for path in ("old/data", "old/data/deep/er", "old/kept", "app/data"):
        (tmp_path / "var/lib/mesh" / path).mkdir(parents=True, exist_ok=True)
        (tmp_path / "var/lib/mesh" / path / "precious").write_text("data")
    (tmp_path / "var/lib/mesh/old/data/link").symlink_to(tmp_path / "var/lib/mesh/old/kept")
    with RootDir(tmp_path) as found:
        yield found
    fsops.fault = fsops._no_fault


def run(
    root: RootDir, where: str, before: tuple[str, ...] = (), applied: AppliedState | None = None
) -> PurgeResult:
    orphan = Orphan("directory", "old@athens", "data", "athens", where)
    elsewhere = Orphan(
        "resource", "old@athens", "db", "athens", "store@athens", "postgres-database", "old_athens"
    )
    declaration = replace(DECLARATION, purging={"o3": orphan, "o4": elsewhere})
    return purge(root, declaration, applied or AppliedState(), already_purged=before)


@pytest.mark.rule("D5", "E5", "G12")
def test_purge_removes_only_the_named_directory_once(root: RootDir) -> None:
    purged = run(root, OLD)
    assert (purged.ids, purged.failed, len(purged.done)) == (["o3"], {}, 1)
    assert root.entries("var/lib/mesh/old") == ["kept"] and root.entries("var/lib/mesh/old/kept") == [
        "precious"
    ]
    # Data created there later is kept, even though the purge is still declared.
    root.write(f"{OLD}/new", b"data")
    again = run(root, OLD, before=("o3",))
    assert (again.ids, again.done) == (["o3"], []) and root.read(f"{OLD}/new") == b"data"


@pytest.mark.rule("E5", "G12")
@pytest.mark.parametrize(
    ("where", "why"),
    [
        ("/var/lib/mesh/app/data", "app@athens uses"),
        ("/var/lib/mesh", "uses"),
        ("/var/lib/mesh/app/data/sub", "data; revert the purge commit"),
        ("/var/lib", "uses"),
        ("/", "uses"),
        ("/var/lib/gitmesh/accepted", "gitmesh uses"),
        ("/var/lib/mesh/old/data/link", "link"),
        ("/var/lib/mesh/old/../old/kept", "path"),
    ],
)
def test_purge_refuses_used_or_invalid_paths(root: RootDir, where: str, why: str) -> None:
    purged = run(root, where)
    assert purged.ids == [] and why in purged.failed["o3"], purged.failed
    assert root.read("var/lib/mesh/app/data/precious") == root.read(f"{OLD}/precious") == b"data"


@pytest.mark.rule("E5")
def test_purge_keeps_directory_of_a_failed_assignment(root: RootDir) -> None:
    was = AppliedAssignment("failed", directories={"data": ManagedDirectory(OLD, (0, 0), 0o755)})
    assert "old@athens uses" in run(root, OLD, applied=AppliedState({"old@athens": was})).failed["o3"]


@pytest.mark.real
@pytest.mark.parametrize("used", ["/mnt/old/data", "/mnt/old", "/mnt/old/data/deep"])
def test_purge_keeps_directory_used_through_a_bind_mount(root: RootDir, used: str) -> None:
    require(os.geteuid() == 0, "needs root")
    (root.path / "mnt").mkdir()
    was = AppliedAssignment("applied", directories={"data": ManagedDirectory(used, (0, 0), 0o755)})
    subprocess.run(["mount", "--bind", root.path / "var/lib/mesh", root.path / "mnt"], check=True)
    try:
        purged = run(root, OLD, applied=AppliedState({"new@athens": was}))
    finally:
        subprocess.run(["umount", root.path / "mnt"], check=True)
    assert "new@athens uses" in purged.failed["o3"] and root.read(f"{OLD}/precious") == b"data"


def test_purge_refuses_directory_containing_a_mount(root: RootDir, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(purging, "_mount_points", lambda: ["/", f"{root.path}{OLD}/deep"])
    assert "is mounted at" in run(root, OLD).failed["o3"]
    assert root.read(f"{OLD}/precious") == b"data"


@pytest.mark.parametrize("line", ["LABEL=a /mnt/old\\040disk ext4 nofail", "/dev/sdb1\t/mnt/old\\040disk/"])
def test_purge_fails_if_the_disk_is_not_mounted(root, monkeypatch, line):
    where = "/mnt/old disk/data"
    root.write("etc/fstab", f"# LABEL=b /mnt\n\nUUID=1 / ext4\n/swap none swap\n{line}\n".encode())
    away = run(root, where)
    assert not away.ids and "its disk is not mounted" in away.failed["o3"]
    assert run(root, "/mnt/old diskette/data").ids == run(root, "/mnt/old disk").ids == ["o3"]
    monkeypatch.setattr(purging, "_mount_points", lambda: [f"{root.path}/mnt/old disk"])
    assert run(root, where).ids == ["o3"]


@pytest.mark.rule("E2")
def test_failed_purge_is_retried(root: RootDir) -> None:
    def fault(operation: str, path: str) -> None:
        if operation == "fsyncdir":
            raise OSError(5, "Input/output error")

    fsops.fault = fault
    assert run(root, OLD).ids == []
    fsops.fault = fsops._no_fault
    assert run(root, OLD).ids == ["o3"]


def purged_as_old(root: RootDir) -> PurgeResult:
    orphan = Orphan("directory", "old@athens", "data", "athens", OLD, as_="old_athens")
    return purge(root, replace(DECLARATION, purging={"o3": orphan}), AppliedState(), already_purged=())


def test_purge_requires_a_matching_marker(root: RootDir) -> None:
    assert "no marker shows" in purged_as_old(root).failed["o3"]
    root.write(f"{OLD}/{MARKER}", marker_blob(Marker(DECLARATION.mesh, "another", "data")))
    assert "no marker shows" in purged_as_old(root).failed["o3"]
    assert root.read(f"{OLD}/precious") == b"data"
    root.remove_tree(OLD)
    assert purged_as_old(root).ids == ["o3"]


def test_unused_fresh_directory_is_purged_without_a_marker(root: RootDir) -> None:
    expect(root, folder_of("old_athens", "data"), FreshStart())
    assert purged_as_old(root).ids == ["o3"] and not root.exists(OLD)


def test_interrupted_purge_keeps_the_marker(root: RootDir) -> None:
    def fault(operation: str, path: str) -> None:
        if operation == "fsyncdir":
            raise OSError(5, "Input/output error")

    root.write(f"{OLD}/{MARKER}", marker_blob(Marker(DECLARATION.mesh, "old_athens", "data")))
    fsops.fault = fault
    assert purged_as_old(root).ids == [] and root.exists(f"{OLD}/{MARKER}")
    fsops.fault = fsops._no_fault
    assert purged_as_old(root).ids == ["o3"] and root.entries("var/lib/mesh/old") == ["kept"]
    assert root.read("var/lib/mesh/old/kept/precious") == b"data"


def test_purge_refuses_marker_of_another_mesh(root: RootDir) -> None:
    root.write(f"{OLD}/{MARKER}", marker_blob(Marker("e" * 32, "old_athens", "data")))
    assert "no marker shows" in purged_as_old(root).failed["o3"]


def test_fresh_start_elsewhere_does_not_authorise_a_purge(root: RootDir) -> None:
    id_, spec = next((id_, each) for id_, each in DECLARATION.assignments.items() if each.directories)
    name = next(iter(spec.directories))
    expect(root, folder_of(spec.as_, name), FreshStart())
    orphan = Orphan("directory", id_, name, "athens", OLD, as_=spec.as_)
    purged = purge(root, replace(DECLARATION, purging={"o3": orphan}), AppliedState(), already_purged=())
    assert "no marker shows" in purged.failed["o3"] and root.read(f"{OLD}/precious") == b"data"


@pytest.mark.rule("G12")
@pytest.mark.parametrize(("source", "stays"), [(OLD, True), (f"{OLD}/deep", True), ("/var/lib", False)])
def test_purge_keeps_data_used_by_an_unmanaged_container(root, source, stays):
    orphan = Orphan("directory", "old@athens", "data", "athens", OLD, as_="old_athens")
    root.write(f"{OLD}/{MARKER}", marker_blob(Marker(DECLARATION.mesh, "old_athens", "data")))
    blog = RunningContainer(name="blog", engine="docker", image="a/b", mounts={"/data": MountPoint(source)})
    for running in ([blog], []):
        purge(
            root,
            replace(DECLARATION, purging={"o3": orphan}),
            AppliedState(),
            already_purged=(),
            containers=running.copy,
        )
        assert (root.stat(f"{OLD}/precious") is not None) == stays
