"""Recipes that replace files are safe in a shell that continues after errors."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from tests.recipe_runner import recipes, sections

STAND_INS = """\
ssh() { sh -c "systemctl() { :; }; $4"; }
sudo() { echo "$@"; }
gitmesh() { echo gitmesh "$@"; }
"""


def run_block(root: Path, block: str) -> str:
    """Run a block with system paths mapped under `root`, and return its output."""
    script = STAND_INS + re.sub(r"(?<=[ =])/(?=etc|var|opt| )", f"{root}/", block)
    environment = {"HOME": str(root), "PATH": "/usr/bin:/bin"}
    return subprocess.run(
        ["bash", "-c", script], cwd=root, env=environment, capture_output=True, text=True
    ).stdout


def put(file: Path, text: str) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


def test_restore_needs_a_complete_backup_and_overwrites_nothing(tmp_path: Path) -> None:
    (block,) = recipes()["Restore a tar archive of the first node"]
    rows = put(tmp_path / "var/lib/mesh/postgres/data/rows", "older")
    subprocess.run(["tar", "-czf", "first.tar.gz", "var"], cwd=tmp_path, check=True)
    rows.write_text("today")
    assert "not done" in run_block(tmp_path, block) and rows.read_text() == "today"
    (tmp_path / "var").rename(tmp_path / "aside")
    (tmp_path / "var/lib/mesh/lost+found").mkdir(parents=True)
    backup = tmp_path / "first.tar.gz"
    whole = backup.read_bytes()
    backup.write_bytes(whole[:20])
    assert "gitmesh start" not in run_block(tmp_path, block)
    backup.write_bytes(whole)
    assert "gitmesh start" in run_block(tmp_path, block) and rows.read_text() == "older"


def test_only_a_virtual_environment_is_cleared(tmp_path: Path) -> None:
    (block,) = sections("how-to/upgrade.md")["Upgrade Debian"]
    put(tmp_path / "constraints.txt", "")
    put(tmp_path / "opt/gitmesh/venv/bin/python3", "")
    assert "--clear" not in run_block(tmp_path, block)
    put(tmp_path / "opt/gitmesh/venv/pyvenv.cfg", "")
    assert "--clear" in run_block(tmp_path, block)


def test_redis_users_are_set_aside_only_after_it_stops(tmp_path: Path) -> None:
    (block,) = (each for each in recipes()["Restore a database"] if ".acl" in each)
    users = put(tmp_path / "var/lib/mesh/redis/data/users.acl", "user mine")
    run_block(tmp_path, f"systemctl() {{ false; }}\n{block}")
    assert users.exists()
    assert "gitmesh pull" in run_block(tmp_path, f"systemctl() {{ :; }}\n{block}")
    assert not users.exists() and [each.read_text() for each in users.parent.iterdir()] == ["user mine"]
