"""Resource limits are enforced. Runs on the host, since lab machines have no cgroup controllers."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from gitmesh.host.fill.holes import fill
from gitmesh.host.runtimes.units import MeshOwner, assignment_units
from tests.host.runtimes.booted.full_declaration import APP, MESH, box, full_declaration, values
from tests.host.runtimes.booted.image import image_root
from tests.lab.machine import _CONTAINERS
from tests.real import require

IMAGE = "localhost/box:1"
LIMITS = {"limits": {"memory": "64m", "cpus": "0.5"}, "network": "host"}
_SEEN = "cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/cpu/cpu.cfs_quota_us"


@pytest.fixture
def store() -> Iterator[Path]:
    """Yield a storage directory whose path is short enough for podman."""
    with TemporaryDirectory(prefix="gm") as folder:
        yield Path(folder)


@pytest.mark.real
def test_memory_and_processors_are_limited(store: Path) -> None:
    require(os.geteuid() == 0 and shutil.which("podman"), "podman needs root, and to be there")
    require(Path("/sys/fs/cgroup/memory/memory.limit_in_bytes").exists(), "no controllers of cgroups v1 here")
    (store / "containers.conf").write_text(_CONTAINERS)
    environment = {**os.environ, "CONTAINERS_CONF": str(store / "containers.conf")}
    podman = [
        "podman", f"--root={store}/root", f"--runroot={store}/run", "--cgroup-manager=cgroupfs",
        "--events-backend=file",
    ]  # fmt: skip

    def run(*command: str, given: bytes = b"") -> str:
        done = subprocess.run([*podman, *command], input=given, env=environment, capture_output=True)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode()

    run("import", "--quiet", "-", IMAGE, given=image_root())
    declared = full_declaration(IMAGE, bounded=box(IMAGE, command=("sh", "-c", _SEEN), plain=LIMITS))
    units = assignment_units(MeshOwner(MESH, "hellas"), fill(declared, values()).assignments[APP])
    made = next(unit.podman_options for unit in units if unit.container == "bounded")
    # No apply has written the container's /etc/hosts, and the host may have no journal.
    left_out = ("volume", "no-hosts", "log-driver")
    options = [f"--{name}={value}" for name, value in made.options if name not in left_out]
    assert run("run", "--rm", *options, made.image, *made.command).split() == [str(64 << 20), "50000"]
