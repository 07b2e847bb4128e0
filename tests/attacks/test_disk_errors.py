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
from tests.host.settled import counting, running, settled_mesh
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


def athens(world: World, folder: Path) -> Path:
    folder.mkdir()
    subprocess.run(["cp", "-a", f"{world.root('athens')}/.", str(folder)], check=True)
    return folder


def pulled(world: World, root: Path) -> Result:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("time.time", lambda: float(world.now))
        return CliRunner().invoke(cli, ["pull", "--root", str(root)])


def counters(root: Path) -> Counters:
    return decode_document(
        Counters, json.loads((root / HOME / "trust/state.json").read_bytes()), "counters", strict=True
    )


class Fails:
    """A replacement for `fsops.fault` that fails only sync number `at`."""

    def __init__(self, at: int) -> None:
        self.left = at

    def __call__(self, operation: str, path: str) -> None:
        self.left -= operation in ("fsync", "fsyncdir")
        if self.left == 0:
            self.left = -1
            raise OSError(errno.EIO, "Input/output error", path)


@pytest.mark.rule("S40", "E2")
def test_row_40_a_sync_that_fails_is_said_and_what_it_was_of_is_written_again(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    whole = athens(world, tmp_path / "whole")
    with counting() as seen:
        assert pulled(world, whole).exit_code == 0
    syncs = [each for each in seen if each.startswith("fsync")]
    assert len(syncs) > 8
    for at in range(1, len(syncs) + 1, len(syncs) // 8):
        root = athens(world, tmp_path / str(at))
        before = counters(root)
        monkeypatch.setattr(fsops, "fault", Fails(at))
        done = pulled(world, root)
        monkeypatch.undo()
        assert done.exit_code == 1 and "Input/output error" in done.output, syncs[at - 1]
        assert counters(root).deploy.seq >= before.deploy.seq
        assert pulled(world, root).exit_code == 0
        assert (running(root), counters(root)) == (running(whole), counters(whole))
        assert list(root.rglob(f"{fsops.STAGED}*")) == []


@pytest.mark.rule("S40")
@pytest.mark.parametrize("name", ["state.json", "root.json", "applied.json", "declaration.json"])
def test_row_40_state_that_can_not_be_read_is_not_guessed(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    root = athens(world, tmp_path / "athens")
    before, seen = running(root), counters(root).deploy.seq
    read = fsops.RootDir.read

    def fails(self: fsops.RootDir, relative: str, limit: int = fsops.LIMIT) -> bytes:
        if relative.endswith(name):
            raise OSError(errno.EIO, "Input/output error", self.shown(relative))
        return read(self, relative, limit)

    monkeypatch.setattr(fsops.RootDir, "read", fails)
    done = pulled(world, root)
    monkeypatch.undo()
    assert done.exit_code == 1 and "Input/output error" in done.output and name in done.output
    assert running(root) == before and counters(root).deploy.seq >= seen
    assert pulled(world, root).exit_code == 0
    assert "forge.example.org" in (root / HOME / "files/gitea@athens/gitea.environment").read_text()
