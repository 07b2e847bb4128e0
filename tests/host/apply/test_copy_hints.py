"""Suggested copy commands match the current content of the directories (G8)."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh.core.data.admission import admit
from gitmesh.core.data.admission_types import Start
from gitmesh.core.data.command_guard import GUARDED
from gitmesh.core.data.marker import Marker
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.record import DataOrigin
from gitmesh.fsops import RootDir
from gitmesh.host.data.copy_hints import (
    copies_aside,
    copy_hint,
    move_hint,
    rsync,
    with_earlier_places,
)
from gitmesh.host.data.observe import DirectoryObserver
from gitmesh.host.fill.result import FilledAssignment, FilledDirectory
from gitmesh.host.node.markers import MARKER, marker_blob
from gitmesh.host.node.state import ManagedDirectory
from tests.real import require

pytestmark = pytest.mark.rule("G8")
OWN = Marker("5" * 32, "app_athens", "data")


def test_finished_move_into_subdirectory_needs_only_confirmation(tmp_path: Path) -> None:
    with RootDir(tmp_path) as root:
        root.write(f"/data/new/{MARKER}", marker_blob(OWN))
        root.write("/data/rest", b"")
        assert "is still in" in move_hint(root, "/data", "/data/new", True, "WORD")
        root.remove("/data/rest")
        assert move_hint(root, "/data", "/data/new", True, "WORD").endswith("/data; confirm the move: WORD")


def test_unconfirmed_move_offers_confirmation_once(tmp_path: Path) -> None:
    origin = DataOrigin("sparta", "/data")
    each = FilledDirectory("/data", None, None, (), origin, unconfirmed=(DataOrigin("athens", "/data"),))
    with RootDir(tmp_path) as root:
        why = copy_hint(root, "app@athens", "data", origin=origin, location="/data", older=True, each=each)
        output = with_earlier_places(root, "app@athens", "data", each=each, location="/data", why=why)
    assert output.count("--moved data") == 1 and "is not empty there" in output


def test_empty_directory_hint_lists_copies_set_aside(tmp_path: Path) -> None:
    each = FilledDirectory("/srv/data", None, None, (), marker=OWN)
    with RootDir(tmp_path) as root:
        root.write(f"/srv/data.until-17/{MARKER}", marker_blob(OWN))
        assert f"is in {tmp_path}/srv/data.until-17;" in copies_aside(root, each)
        root.write("/srv/data/rows", b"")
        assert not copies_aside(root, each)


def test_no_command_moves_a_directory_into_a_part_of_its_own_data(tmp_path):
    with RootDir(tmp_path) as root:
        root.write(f"/data/{MARKER}", marker_blob(OWN))
        root.write("/data/pgdata/PG_VERSION", b"17")
        output = move_hint(root, "/data", "/data/pgdata", True, "WORD")
    assert "is part of that data" in output and "mv " not in output and "WORD" not in output


def test_hint_never_moves_system_or_foreign_directories_aside(tmp_path):
    with RootDir(tmp_path) as root:
        root.write(f"/a/{MARKER}", marker_blob(OWN))
        root.write(f"/b/{MARKER}", marker_blob(Marker(OWN.mesh, OWN.as_, "config")))
        root.write("/srv/photos", b"")
        for taken, why in (("/srv", "a system directory"), ("/b", "holds `config` of app_athens")):
            output = move_hint(root, "/a", taken, True)
            assert why in output and "mv " not in output
        assert "moves that content aside" in move_hint(root, "/a", "/photos", True)


def test_foreign_content_is_detected(tmp_path):
    def is_ignored(source, own=OWN, applied=False):
        directory = FilledDirectory("/data", None, None, (), DataOrigin("athens", source), own)
        filled = FilledAssignment("app@athens", AssignmentSpec(own.as_), {"data": directory}, {}, {}, "")
        observer = DirectoryObserver(root, filled, lambda _: False, 0, starts_containers=False)
        before = {"data": ManagedDirectory(source, (0, 0), 0o755)} if applied else {}
        return isinstance(admit(*observer.observe("data", before)), Start)

    with RootDir(tmp_path) as root:
        root.write("/home/ada/notes", b"")
        assert is_ignored("/home")
        assert not is_ignored("/home", applied=True)
        assert not is_ignored("/home/ada")
        root.write(f"/home/{MARKER}", marker_blob(OWN))
        assert not is_ignored("/home")
        assert is_ignored("/home", Marker(OWN.mesh, OWN.as_, "config"), applied=True)


@pytest.mark.real
def test_rsync_detects_subsecond_changes(tmp_path):
    require(shutil.which("rsync"), "no rsync is installed here (Debian: rsync)")
    for nanosecond, name in enumerate(("new", "old")):
        (tmp_path / name).mkdir()
        (tmp_path / name / "rows").write_text(name)
        os.utime(tmp_path / name / "rows", ns=(0, nanosecond))
    with RootDir(tmp_path) as root:
        output = rsync(root, DataOrigin("sparta", str(tmp_path / "old")), str(tmp_path / "new"))
    subprocess.run(["sh", "-c", GUARDED.search(output)["command"].replace("sparta:", "")], check=True)
    assert (tmp_path / "new/rows").read_text() == "old"
