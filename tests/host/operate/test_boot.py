"""`gitmesh boot` restores the in-memory secrets after a reboot, without a network."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from gitmesh.host.node.home import HOME, BusyError, apply_lock
from gitmesh.host.operate.boot import boot
from tests.host.settled_mesh import copy_of, reboot
from tests.world import World

pytestmark = pytest.mark.integration

MEMORY = "run/gitmesh/secrets"


@pytest.fixture
def world(settled: World, tmp_path: Path) -> World:
    """Return a converged mesh whose origin is unreachable."""
    world = copy_of(settled, tmp_path / "world")
    shutil.rmtree(world.bare)
    return world


def secrets(root: Path) -> dict[str, tuple[int, int, bytes]]:
    """Return the mode, owner and content of each secret file."""
    found = {}
    for path in (root / MEMORY).rglob("*"):
        if path.is_file():
            there = path.stat()
            found[str(path.relative_to(root))] = (there.st_mode, there.st_uid, path.read_bytes())
    return found


@pytest.mark.rule("E2")
def test_boot_restores_secrets_offline(world: World) -> None:
    root = world.root("athens")
    before = secrets(root)
    assert before
    reboot(root)
    assert secrets(root) == {}
    placed = boot(world.installed("athens"), world.now)
    assert secrets(root) == before and placed.failed == {} and placed.drifted == []
    assert (root / MEMORY).stat().st_mode & 0o777 == 0o700
    assert boot(world.installed("athens"), world.now).changed == []


def test_boot_skips_assignments_that_were_never_applied(world: World) -> None:
    root = world.root("athens")
    reboot(root)
    (root / HOME / "applied.json").unlink()
    assert boot(world.installed("athens"), world.now).changed == []
    assert secrets(root) == {}


def test_boot_defers_to_a_running_pull(world: World) -> None:
    root = world.root("athens")
    with apply_lock(root / HOME):
        with pytest.raises(BusyError):
            boot(world.installed("athens"), world.now)
        done = CliRunner().invoke(cli, ["boot", "--root", str(root)])
        assert (done.exit_code, done.output) == (0, "a pull is running and will restore the secrets\n")


def test_boot_command_prints_the_file_count(world: World) -> None:
    root = world.root("athens")
    count = len(secrets(root))
    reboot(root)
    done = CliRunner().invoke(cli, ["boot", "--root", str(root)])
    assert (done.exit_code, done.output) == (0, f"secret files restored to memory: {count}\n")
