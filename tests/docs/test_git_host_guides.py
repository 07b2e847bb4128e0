"""Run the commands of the git hosting guides as written."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.ci.launchers import write_launcher
from tests.real import PROJECT, require
from tests.world import World

HOSTS, SETUP = ((PROJECT / f"docs/how-to/{page}.md").read_text() for page in ("git-hosts", "manual-setup"))
TEXT = HOSTS + SETUP[SETUP.index("## Install the hooks") :]  # tests/lab runs the earlier sections
BLOCKS = re.findall(r"^```sh\n(.*?)^```$", TEXT, re.MULTILINE | re.DOTALL)


@pytest.mark.system
@pytest.mark.rule("F5")
def test_each_command_runs_as_it_is_written(tmp_path: Path) -> None:
    require((Path(sys.executable).parent / "pre-commit").exists(), "pre-commit is not installed")
    world = World.begin(tmp_path)
    shutil.move(world.bare, tmp_path / "hellas.git")
    shutil.copy(world.root("delphi") / "etc/gitmesh/controller/deploy.key", tmp_path)
    (tmp_path / "bin").mkdir()
    write_launcher(tmp_path / "bin")
    environment = {
        **os.environ,
        "PATH": f"{tmp_path / 'bin'}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PRE_COMMIT_HOME": str(tmp_path / "pre-commit"),
        "CHECKOUT": str(PROJECT),
    }
    assert len(BLOCKS) == 4
    for block in BLOCKS:
        folder = world.mesh if "pre-commit" in block else tmp_path
        result = subprocess.run(
            ["bash", "-euc", block], cwd=folder, env=environment, capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, f"{block}\n{result.stdout}{result.stderr}"
    assert "deploy 1: published for athens, delphi, sparta" in result.stdout
    pushed = subprocess.run(
        "git commit -q --allow-empty -m x && git push ../hellas.git main && "
        "git rm -q assignments/delphi/gitmesh-vault.yaml && git commit -q --no-verify -m y && "
        "! git push ../hellas.git main",
        shell=True, cwd=world.mesh, env=environment, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert pushed.returncode == 0, pushed.stderr
    assert "gitmesh: deploying" in pushed.stderr and "refused[seat-unheld]" in pushed.stderr


def test_documented_settings_match_the_hooks() -> None:
    hook = (PROJECT / "hooks/pre-receive").read_text()
    for name in ("GITMESH_NODE", "GITMESH_VAULT"):
        assert name in hook and f"{name}=" in TEXT
    for key in re.findall(r"config (gitmesh\.\w+)", TEXT):
        assert key in hook + (PROJECT / "hooks/post-receive").read_text()


def test_documented_pre_commit_hook_exists() -> None:
    shown = re.search(r"- id: (\S+)", TEXT)
    assert shown and f"- id: {shown[1]}\n" in (PROJECT / ".pre-commit-hooks.yaml").read_text()
