"""Suggested copy commands match the current content of the directories (G8)."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from gitmesh.core.model.guarded_command import GUARDED
from gitmesh.core.model.marker import Marker
from gitmesh.core.model.record import DataOrigin
from gitmesh.fsops import RootDir
from gitmesh.host.apply.copy_hints import (
    copies_aside,
    copy_hint,
    is_foreign,
    move_hint,
    rsync,
    with_earlier_places,
)
from gitmesh.host.fill.result import FilledDirectory
from gitmesh.host.node.expectations import MARKER, marker_blob
from tests.real import require

pytestmark = pytest.mark.rule("G8")
OWN = Marker("5" * 32, "app_athens", "data")


def test_after_a_move_into_its_own_folder_only_the_word_is_left(tmp_path: Path) -> None:
    with RootDir(tmp_path) as root:
        root.write(f"/data/new/{MARKER}", marker_blob(OWN))
        root.write("/data/rest", b"")
        assert "is still in" in move_hint(root, "/data", "/data/new", True, "WORD")
        root.remove("/data/rest")
        assert move_hint(root, "/data", "/data/new", True, "WORD").endswith("/data; confirm the move: WORD")


def test_a_move_that_may_never_have_happened_offers_the_word_once_and_doubts_the_copy(tmp_path: Path) -> None:
    origin = DataOrigin("sparta", "/data")
    each = FilledDirectory("/data", None, None, (), origin, unconfirmed=(DataOrigin("athens", "/data"),))
    with RootDir(tmp_path) as root:
        why = copy_hint(root, "app@athens", "data", origin, "/data", True, each)
        said = with_earlier_places(root, "app@athens", "data", each, "/data", why)
    assert said.count("--moved data") == 1 and "is not empty there" in said


def test_an_empty_directory_names_what_a_copy_put_aside(tmp_path: Path) -> None:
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
        said = move_hint(root, "/data", "/data/pgdata", True, "WORD")
    assert "is part of that data" in said and "mv " not in said and "WORD" not in said


def test_no_command_puts_aside_a_folder_of_the_system_or_another_directory(tmp_path):
    with RootDir(tmp_path) as root:
        root.write(f"/a/{MARKER}", marker_blob(OWN))
        root.write(f"/b/{MARKER}", marker_blob(Marker(OWN.mesh, OWN.as_, "config")))
        root.write("/srv/photos", b"")
        for taken, why in (("/srv", "a system directory"), ("/b", "holds `config` of app_athens")):
            said = move_hint(root, "/a", taken, True)
            assert why in said and "mv " not in said
        assert "moves that content aside" in move_hint(root, "/a", "/photos", True)


def test_what_lies_at_an_earlier_place_may_be_anothers(tmp_path):
    with RootDir(tmp_path) as root:
        root.write("/home/ada/notes", b"")
        assert is_foreign(root, "/home", OWN, None)
        assert not is_foreign(root, "/home", OWN, "/home")
        assert not is_foreign(root, "/home/ada", OWN, None)
        root.write(f"/home/{MARKER}", marker_blob(OWN))
        assert not is_foreign(root, "/home", OWN, None)
        assert is_foreign(root, "/home", Marker(OWN.mesh, OWN.as_, "config"), "/home")


@pytest.mark.real
def test_a_copy_brings_what_was_written_within_the_second_of_an_earlier_one(tmp_path):
    require(shutil.which("rsync"), "no rsync is installed here (Debian: rsync)")
    for nanosecond, name in enumerate(("new", "old")):
        (tmp_path / name).mkdir()
        (tmp_path / name / "rows").write_text(name)
        os.utime(tmp_path / name / "rows", ns=(0, nanosecond))
    with RootDir(tmp_path) as root:
        said = rsync(root, DataOrigin("sparta", str(tmp_path / "old")), str(tmp_path / "new"))
    subprocess.run(["sh", "-c", GUARDED.search(said)["command"].replace("sparta:", "")], check=True)
    assert (tmp_path / "new/rows").read_text() == "old"
