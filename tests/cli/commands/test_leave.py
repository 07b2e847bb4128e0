"""`gitmesh leave` on nodes that are folders. Real machines leave in tests/lab/test_unattended.py."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh.app.nodes.install import VENV
from gitmesh.app.status.query import read_status
from gitmesh.cli.main import cli
from gitmesh.fsops import RootDir
from gitmesh.host.node.needrestart import install_exemption
from tests.host.settled_mesh import copy_of
from tests.world import World

pytestmark = pytest.mark.integration


def leave(root: Path, *more: str):
    return CliRunner().invoke(cli, ["leave", "--root", str(root), *more])


def files(root: Path) -> set[str]:
    return {str(each.relative_to(root)) for each in root.rglob("*") if each.is_file()}


@pytest.mark.rule("E5")
def test_requires_confirmation_and_keeps_data_and_vault_keys(settled: World, tmp_path: Path) -> None:
    root = copy_of(settled, tmp_path / "world").root("delphi")
    with RootDir(root) as node:
        install_exemption(node, "hellas")
    before = files(root)
    asked = leave(root)
    assert asked.exit_code == 2 and files(root) == before
    assert "this node managed the vault" in asked.output and "gitmesh leave --yes" in asked.output
    stays = json.loads(leave(root, "--yes", "--format", "json").stdout)["stays"]
    assert "/etc/gitmesh/vault" in stays and "/var/lib/mesh/gitmesh-vault/store" in stays
    assert files(root) == {each for each in before if any(f"/{each}/".startswith(f"{one}/") for one in stays)}
    assert files(root) >= {each for each in before if each.startswith("var/lib/mesh/")}
    again = leave(root)
    assert again.exit_code == 0 and again.output.startswith("gitmesh is not installed on this machine\n")


@pytest.mark.parametrize("gone", ["etc/gitmesh", "var/lib/gitmesh"])
def test_completes_partial_manual_removal(settled: World, tmp_path: Path, gone: str) -> None:
    root = copy_of(settled, tmp_path / "world").root("athens")
    (root / "var/lib/mesh/gitea/data/repository").write_text("kept")
    shutil.rmtree(root / gone)
    assert "will keep: /var/lib/mesh/gitea/data" in leave(root, "--yes").output
    assert "var/lib/mesh/gitea/data/repository" in files(root)
    assert all(each.startswith("var/lib/mesh/") for each in files(root))


def test_names_the_folder_of_all_installed_builds(settled: World, tmp_path: Path, monkeypatch) -> None:
    root = copy_of(settled, tmp_path / "world").root("athens")
    monkeypatch.setattr("sys.prefix", f"{VENV}/build-AbCdEf")
    assert VENV in leave(root, "--yes").output.split()


def test_status_shows_that_the_node_left(settled: World, tmp_path: Path) -> None:
    world = copy_of(settled, tmp_path / "world")
    assert leave(world.root("athens"), "--yes").exit_code == 0
    (athens,) = (each for each in read_status(world.mesh).status.nodes if each.node == "athens")
    assert [(each.reason, each.severity) for each in athens.conditions] == [("node-left", "failed")]
    assert set(athens.assignments.values()) == {"stale"}


def test_unreachable_mailbox_does_not_prevent_leaving(settled: World, tmp_path: Path) -> None:
    world = copy_of(settled, tmp_path / "world")
    shutil.rmtree(world.bare)
    done = leave(world.root("athens"), "--yes")
    assert done.exit_code == 0 and "warning" in done.stderr
    assert not (world.root("athens") / "etc/gitmesh/keys").exists()
