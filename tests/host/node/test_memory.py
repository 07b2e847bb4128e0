"""Commands that handle secrets disable core dumps and swapping (S54, S59)."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from gitmesh.cli.main import COMMANDS, KEEP_PRIVATE
from gitmesh.host.node import memory
from gitmesh.host.node.memory import is_in_memory
from tests.canary import CANARY
from tests.host.settled_mesh import copy_of
from tests.real import PROJECT, require
from tests.world import World

CRASH = """
import ctypes, os, resource, signal, sys
resource.setrlimit(resource.RLIMIT_CORE, (resource.getrlimit(resource.RLIMIT_CORE)[1],) * 2)
from gitmesh.cli import main
held = "GM" + "CANARY" + str(os.getpid()) * 5
def crash(*_, **__):
    status = dict(line.split(":", 1) for line in open("/proc/self/status"))
    print(resource.getrlimit(resource.RLIMIT_CORE)[0], ctypes.CDLL(None).prctl(3, 0, 0, 0, 0), flush=True)
    print(status["VmLck"].split()[0], flush=True)
    os.kill(os.getpid(), getattr(signal, sys.argv[2]))
main.cli.main = crash
main.main([sys.argv[1]])
"""


def crashed(folder: Path, command: str, by: str = "SIGSEGV") -> list[int]:
    """Crash a command and return its core limit, dumpable flag and locked memory in KiB."""
    done = subprocess.run(
        [sys.executable, "-c", CRASH, command, by],
        cwd=folder,
        env={"PYTHONPATH": str(PROJECT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode in (-11, -6), done.stderr
    return [int(each) for each in done.stdout.split()]


@pytest.mark.rule("C10", "S54")
@pytest.mark.parametrize("command", sorted(KEEP_PRIVATE))
def test_row_54_no_command_that_holds_secrets_dumps_a_core(tmp_path: Path, command: str) -> None:
    assert crashed(tmp_path, command)[:2] == [0, 0]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.rule("S54")
def test_row_54_abort_dumps_no_core(tmp_path: Path) -> None:
    assert crashed(tmp_path, "pull", "SIGABRT")[:2] == [0, 0]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.real
@pytest.mark.rule("S54")
def test_row_54_unprotected_command_dumps_a_core(tmp_path: Path) -> None:
    """Positive control: the tests above would notice a core file."""
    require(Path("/proc/sys/kernel/core_pattern").read_text().strip() == "core", "cores go elsewhere here")
    require(resource.getrlimit(resource.RLIMIT_CORE)[1] != 0, "no cores are allowed here")
    assert crashed(tmp_path, "check")[:2] != [0, 0]
    (core,) = tmp_path.iterdir()
    held = CANARY.encode() in core.read_bytes()
    core.unlink()
    assert held


def test_secret_handling_commands_are_protected() -> None:
    there = {name for commands in COMMANDS.values() for name in commands}
    assert {"pull", "vault", "deploy", "enrol", "genesis"} <= KEEP_PRIVATE & there


@pytest.mark.rule("S59")
@pytest.mark.real
def test_row_59_pull_locks_memory_if_permitted(tmp_path: Path) -> None:
    locks = resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY
    require(locks or os.geteuid() == 0, "locking memory without a limit needs root")
    assert crashed(tmp_path, "pull")[2] > 0


# --- storage of secrets --------------------------------------------------------------------------------


@pytest.mark.rule("S59")
def test_row_59_memory_filesystems_are_detected(tmp_path: Path) -> None:
    device = tmp_path.stat().st_dev
    line = f"30 24 {os.major(device)}:{os.minor(device)} / / rw,relatime shared:1 - %s none rw\n"
    mounts = tmp_path / "mountinfo"
    for kind, expected in (("ext4", False), ("tmpfs", True), ("ramfs", True), ("overlay", False)):
        mounts.write_text("25 24 0:9999 / /dev/shm rw - tmpfs tmpfs rw\n" + line % kind)
        assert is_in_memory(tmp_path / "not/there", str(mounts)) == expected
    assert is_in_memory(tmp_path, str(tmp_path / "no list"))
    assert is_in_memory(Path("/dev/shm")) and not is_in_memory(Path("/proc"))


@pytest.mark.integration
@pytest.mark.rule("S59")
def test_row_59_pull_warns_about_secrets_on_disk(
    settled: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = copy_of(settled, tmp_path / "world")
    monkeypatch.setattr(memory, "is_in_memory", lambda path: False)
    assert not any("disk" in each for each in world.pull("athens").remarks), "below another root"
    monkeypatch.setattr(memory, "_MACHINE", world.root("athens"))
    (output,) = [each for each in world.pull("athens").remarks if "is on a disk" in each]
    assert "run/gitmesh/secrets" in output and "mount a tmpfs" in output
    monkeypatch.setattr(memory, "is_in_memory", lambda path: True)
    assert not any("disk" in each for each in world.pull("athens").remarks)


def test_memory_file_works_in_a_python_without_memfd_create(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with memory.open_memory_file() as file:
        file.write(b"rows")
        path = Path(f"/proc/self/fd/{file.fileno()}")
        assert path.read_bytes() == b"rows" and str(path.readlink()).startswith("/memfd:")
        assert path.stat().st_mode & 0o777 == 0o600 and not os.get_inheritable(file.fileno())
