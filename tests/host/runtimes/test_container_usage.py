"""Containers are measured through cgroup v1, cgroup v2 or their processes."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Declaration
from gitmesh.host.runtimes.podman.container_usage import absent_containers, measure_running
from gitmesh.host.runtimes.podman.process_usage import KernelUsage
from gitmesh.host.runtimes.podman.state import PodmanContainer, UnitState

ID = "c0ffee" * 10
OWN = f"system.slice/hellas.shop.web.service/libpod-payload-{ID}"
TICKS = os.sysconf("SC_CLK_TCK")
V2 = {
    f"{OWN}/cpu.stat": "usage_usec 7000000\nuser_usec 1\n",
    f"{OWN}/memory.current": "9000\n",
    f"{OWN}/memory.stat": "active_file 5\ninactive_file 1000\n",
    f"{OWN}/memory.max": "max\n",
}
V1 = {
    f"cpu,cpuacct/{OWN}/cpuacct.usage": "7000000000\n",
    f"memory/{OWN}/memory.usage_in_bytes": "9000\n",
    f"memory/{OWN}/memory.stat": "inactive_file 5\ntotal_inactive_file 1000\n",
    f"memory/{OWN}/memory.limit_in_bytes": "9223372036854771712\n",
}
SHARED = {"memory/machine/memory.usage_in_bytes": "9000\n", "cpuacct/cpuacct.usage": "1\n"}


@pytest.mark.parametrize(
    ("cgroups", "files", "cpu", "memory"),
    [
        (f"0::/{OWN}", V2, 7, (8000, None)),
        (f"0::/{OWN}/container", V2 | {f"{OWN}/memory.max": "16384\n"}, 7, (8000, 16384)),
        (f"0::/{OWN}", {f"{OWN}/cpu.stat": "usage_usec 7000000\n"}, 7, (3072, None)),
        (f"4:memory:/{OWN}\n2:cpu,cpuacct:/{OWN}\n0::/", V1, 7, (8000, None)),
        (f"4:memory:/machine\n2:cpuacct:/\n1:name=systemd:/{OWN}", SHARED, 6, (3072, None)),
    ],
    ids=["v2", "v2-limit", "v2-without-memory", "v1", "no-controllers"],
)
def test_each_layout_of_the_kernel(tmp_path: Path, cgroups: str, files, cpu: int, memory) -> None:
    """Process 11 is the container's first, 12 its child, 13 comes from `podman exec`, and 14 is foreign."""
    tree = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for pid, parent in ((11, 1), (12, 11), (13, 1), (14, 1)):
        tree[f"proc/{pid}/stat"] = f"{pid} (a) 9 b) S {parent} {'0 ' * 9}{TICKS} 0 {TICKS} 0 20"
        tree[f"proc/{pid}/cgroup"] = cgroups if pid == 11 else "0::/other"
        tree[f"proc/{pid}/smaps_rollup"] = "Rss:   50 kB\nPss:    1 kB\nPss_Anon: 9 kB\n"
    for name, text in tree.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    for process, namespace in ((11, 5), (12, 6), (13, 5), (14, 1), ("self", 1)):
        (tmp_path / f"proc/{process}/ns").mkdir(parents=True)
        (tmp_path / f"proc/{process}/ns/mnt").symlink_to(f"mnt:[{namespace}]")
    kernel = KernelUsage(tmp_path)
    assert (kernel.cpu_seconds(ID, 11), kernel.memory_bytes(ID, 11)) == (cpu, memory)


def running(container: str, pid: int = 0) -> PodmanContainer:
    names = {"name": f"hellas.shop.{container}", "assignment": "shop@athens", "container": container}
    since = int(time.time()) - 100
    return PodmanContainer(id=ID, identity="", runs=True, pid=pid, since=since, tried="", **names)


def test_real_processes_without_a_cgroup() -> None:
    child = "import select; kept = b'x' * (64 << 20); print(flush=True)\n"
    child += "while not select.select([0], [], [], 0)[0]: 0"
    command = ["sh", "-c", '"$@"; true', "sh", sys.executable, "-S", "-c", child]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
        shell.stdout.readline()
        (found,) = measure_running([running("web_b", shell.pid)], {"hellas.shop.web_b": 6})
        shell.communicate()
    assert (found.container, found.slot, found.restarts) == ("web", "b", 6)
    assert 64 < found.memory_bytes >> 20 < 100 and found.cpu_percent > 0 and found.uptime_seconds >= 100


def test_containers_that_do_not_run_are_listed_with_their_restarts() -> None:
    shop = AssignmentSpec("shop", containers=dict.fromkeys(("web", "api", "cron", "ok"), ContainerSpec("")))
    old = AssignmentSpec("old", containers={"old": ContainerSpec("")}, stopped=True)
    specs = {"shop@athens": shop, "old@athens": old}
    declaration = Declaration(mesh="", name="hellas", node="athens", address="", root="", assignments=specs)
    units = {f"hellas.shop.{each}.service": UnitState("activating", 4) for each in ("web_b", "cron")}
    slots = {"shop@athens": {"web": "web_a", "api": "api_b", "ok": "ok_a"}}
    restarts = {"hellas.shop.web_b": 3}  # systemd also counts the starts that podman refused
    found = absent_containers(declaration, slots, [running("web_a"), running("ok_a")], units, restarts)
    assert {(each.container, each.slot, each.state, each.restarts) for each in found} == {
        ("web", "b", "starting", 3),
        ("api", "b", "down", 0),
        ("cron", None, "starting", 0),
        ("old", None, "stopped", 0),
    }
