"""Apply preserves data and files that gitmesh did not create (E5, G8, G12)."""

from __future__ import annotations

import shutil
import subprocess

import pytest
from msgspec.structs import replace

from gitmesh.core.data.command_guard import GUARDED
from gitmesh.core.data.marker import Marker
from gitmesh.core.model.declaration import DirectorySpec, MountSpec
from gitmesh.core.model.record import DataOrigin
from gitmesh.host.fill.holes import Values
from gitmesh.host.node.markers import MARKER, marker_blob
from gitmesh.host.node.state import StateStore
from tests.host.fake_node import FILES, PASSWORD_FILE, SECRETS, Node, record_operations
from tests.host.sample_declaration import ADMIN, DECLARATION, VALUES, with_assignment, with_container


def mark(node: Node, location: str) -> None:
    """Write the marker that a pull gives a directory with data."""
    (node.path / location / MARKER).write_bytes(marker_blob(Marker(DECLARATION.mesh, "app_athens", "data")))


@pytest.mark.rule("E5")
@pytest.mark.rule("G12")
def test_unassignment_removes_files_and_keeps_data(node: Node) -> None:
    node.apply()
    (node.path / "var/lib/mesh/app/data/precious").write_text("data")
    stranger = node.path / FILES / "app@athens/web/mine"
    stranger.write_text("not gitmesh's")
    fewer = {name: each for name, each in DECLARATION.assignments.items() if name != "app@athens"}
    outcome = node.apply(replace(DECLARATION, assignments=fewer))["app@athens"]
    assert outcome.result == "left" and outcome.stopped == ("web",)
    assert outcome.kept == (node.shown("var/lib/mesh/app/data"),)
    assert node.shown(PASSWORD_FILE) in outcome.removed
    assert (node.path / "var/lib/mesh/app/data/precious").read_text() == "data"
    left = [path for path in node.tree() if "app@athens" in path and (node.path / path).is_file()]
    assert left == [f"{FILES}/app@athens/web/mine"]
    assert not (node.path / SECRETS / "app@athens").exists()
    assert record_operations(lambda: node.apply(replace(DECLARATION, assignments=fewer))) == []


@pytest.mark.rule("G12")
def test_a_file_that_is_no_longer_declared_is_removed(node: Node) -> None:
    node.apply()
    files = dict(DECLARATION.assignments["app@athens"].containers["web"].files)
    del files["/opt/run.sh"]
    outcome = node.apply(with_container(DECLARATION, "app@athens", "web", files=files))["app@athens"]
    assert outcome.removed == (node.shown(f"{FILES}/app@athens/web/opt/run.sh"),)
    assert not (node.path / FILES / "app@athens/web").exists()


@pytest.mark.rule("B11")
def test_assignment_waiting_for_values_keeps_running(node: Node) -> None:
    node.apply()
    node.runtime.take()
    before = node.tree()
    outcomes = node.apply(values=Values({ADMIN: VALUES.secrets[ADMIN]}))
    assert set(outcomes) == {"store@athens"}
    assert node.runtime.take() == [] and node.tree() == before
    assert "app@athens" in StateStore(node.root).applied().assignments


@pytest.mark.rule("G8")
def test_missing_data_directory_is_not_recreated(node: Node) -> None:
    node.apply()
    (node.path / "var/lib/mesh/app/data").rename(node.path / "aside")
    for _ in range(2):
        outcome = node.apply()["app@athens"]
        assert "has disappeared" in outcome.failed[node.shown("var/lib/mesh/app/data")]
        assert not (node.path / "var/lib/mesh/app/data").exists()
    (node.path / "aside").rename(node.path / "var/lib/mesh/app/data")
    assert node.apply()["app@athens"].result == "applied"


@pytest.mark.rule("G8")
def test_a_placement_that_moved_waits_for_its_data(node: Node) -> None:
    node.apply()
    (node.path / "var/lib/mesh/app/data/precious").write_text("data")
    mark(node, "var/lib/mesh/app/data")
    directories = {"data": DirectorySpec("/mnt/disk2/app", "1000:1000", "0750")}
    moved = with_assignment(DECLARATION, "app@athens", directories=directories)
    outcome = node.apply(moved)["app@athens"]
    message = outcome.failed[node.shown("mnt/disk2/app")]
    subprocess.run(["sh", "-ec", next(GUARDED.finditer(message))["command"]], check=True)
    assert (node.path / "mnt/disk2/app/precious").read_text() == "data"
    assert node.apply(moved)["app@athens"].result == "applied"


@pytest.mark.rule("G8", "E5")
def test_partial_copy_needs_move_confirmation(node: Node) -> None:
    node.apply()
    (node.path / "var/lib/mesh/app/data/precious").write_text("data")
    mark(node, "var/lib/mesh/app/data")
    (node.path / "mnt/app").mkdir(parents=True)
    (node.path / "mnt/app/precious").write_text("da")
    place = DirectorySpec(
        "/mnt/app", "1000:1000", "0750", moving=DataOrigin("athens", "/var/lib/mesh/app/data")
    )
    node.runtime.take()
    moving = with_assignment(DECLARATION, "app@athens", directories={"data": place})
    assert "mv -T" in node.apply(moving)["app@athens"].failed[node.shown("mnt/app")]
    assert node.runtime.take() == [], "what runs goes on with its data"
    here = with_assignment(DECLARATION, "app@athens", directories={"data": replace(place, moving=None)})
    assert node.apply(here)["app@athens"].result == "failed", "the marker is missing"
    shutil.copytree(node.path / "var/lib/mesh/app/data", node.path / "mnt/app", dirs_exist_ok=True)
    assert node.apply(moving)["app@athens"].result == "failed"
    assert node.apply(here)["app@athens"].result == "applied", "a commit says that the copy is whole"


@pytest.mark.rule("G8")
def test_move_from_another_node_waits_for_data(node: Node) -> None:
    place = DirectorySpec(
        "/srv/app", "1000:1000", "0750", ("sub",), DataOrigin("delphi", "/var/lib/mesh/app/data")
    )
    mounting = with_container(DECLARATION, "app@athens", "web", mounts={"/data": MountSpec("/srv/app/sub")})
    moving = with_assignment(mounting, "app@athens", directories={"data": place})
    for _ in range(2):
        message = node.apply(moving)["app@athens"].failed[node.shown("srv/app")]
        assert (
            "rsync -aHAX" in message and " delphi:/var/lib/mesh/app/data/ " in message and "moved" in message
        )
    assert "start web" not in node.runtime.take()
    assert (node.path / "srv/app").is_dir(), "it is there to be copied into"
    here = with_assignment(mounting, "app@athens", directories={"data": replace(place, moving=None)})
    assert "copy or restore it" in node.apply(here)["app@athens"].failed[node.shown("srv/app")]
    (node.path / "srv/app/sub/precious").write_text("data")
    mark(node, "srv/app")
    assert node.apply(here)["app@athens"].started == ("web",)
