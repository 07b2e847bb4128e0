"""A pull reports a failed sync or read, and the next pull recovers (S40)."""

from __future__ import annotations

import errno
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh import fsops
from gitmesh.cli.main import cli
from gitmesh.core.model.codec import decode_document
from gitmesh.host.node.home import HOME
from gitmesh.trust.counters import Counters
from tests.host.settled_mesh import deployed_files, recording_operations, settled_mesh
from tests.world import World

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    """A mesh with a deploy that athens has not pulled yet."""
    with settled_mesh(tmp_path_factory.mktemp("settled")) as world:
        world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "forge.example.org")
        world.commit_push()
        world.deploy()
        yield world


def copy_athens(world: World, folder: Path) -> Path:
    folder.mkdir()
    subprocess.run(["cp", "-a", f"{world.root('athens')}/.", str(folder)], check=True)
    return folder


def run_pull(world: World, root: Path) -> Result:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: float(world.now))
        return CliRunner().invoke(cli, ["pull", "--root", str(root)])


def counters(root: Path) -> Counters:
    return decode_document(
        Counters, json.loads((root / HOME / "trust/state.json").read_bytes()), "counters", strict=True
    )


class FailingSync:
    """A replacement for `fsops.fault` that fails only sync number `at`."""

    def __init__(self, at: int) -> None:
        self.left = at

    def __call__(self, operation: str, path: str) -> None:
        self.left -= operation in ("fsync", "fsyncdir")
        if self.left == 0:
            self.left = -1
            raise OSError(errno.EIO, "Input/output error", path)


@pytest.mark.rule("S40", "E2")
def test_row_40_failed_sync_is_reported_and_the_write_is_retried(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    whole = copy_athens(world, tmp_path / "whole")
    with recording_operations() as seen:
        assert run_pull(world, whole).exit_code == 0
    syncs = [each for each in seen if each.startswith("fsync")]
    assert len(syncs) > 8
    for at in range(1, len(syncs) + 1, len(syncs) // 8):
        root = copy_athens(world, tmp_path / str(at))
        before = counters(root)
        monkeypatch.setattr(fsops, "fault", FailingSync(at))
        result = run_pull(world, root)
        monkeypatch.undo()
        assert result.exit_code == 1 and "Input/output error" in result.output, syncs[at - 1]
        assert counters(root).deploy.seq >= before.deploy.seq
        assert run_pull(world, root).exit_code == 0
        assert (deployed_files(root), counters(root)) == (deployed_files(whole), counters(whole))
        assert list(root.rglob(f"{fsops.STAGED}*")) == []


@pytest.mark.rule("S40")
@pytest.mark.parametrize("name", ["state.json", "root.json", "applied.json", "declaration.json"])
def test_row_40_unreadable_state_fails_the_pull_without_changes(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    root = copy_athens(world, tmp_path / "athens")
    before, seen = deployed_files(root), counters(root).deploy.seq
    read = fsops.RootDir.read

    def fails(self: fsops.RootDir, relative: str, limit: int = fsops.LIMIT) -> bytes:
        if relative.endswith(name):
            raise OSError(errno.EIO, "Input/output error", self.shown(relative))
        return read(self, relative, limit)

    monkeypatch.setattr(fsops.RootDir, "read", fails)
    result = run_pull(world, root)
    monkeypatch.undo()
    assert result.exit_code == 1 and "Input/output error" in result.output and name in result.output
    assert deployed_files(root) == before and counters(root).deploy.seq >= seen
    assert run_pull(world, root).exit_code == 0
    assert "forge.example.org" in (root / HOME / "files/gitea@athens/gitea.environment").read_text()
