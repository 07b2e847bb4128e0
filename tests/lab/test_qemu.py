"""Run the quick start on a small, slow Debian 13 server that has its own kernel.

Packages, gitmesh and images are installed before emulation begins, and `start` does the rest.
"""

from __future__ import annotations

import json
import os
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.host.node.wireguard import INTERFACE
from tests.lab.lab import Lab
from tests.lab.qemu import debian_with_kernel, move_to_qemu
from tests.lab.quick_start import (
    ADD,
    LAPTOP,
    SECOND,
    SERVER,
    SITE,
    START,
    boot_machines,
    password_in,
    run_on_laptop,
    sign_in,
)
from tests.lab.registry import REGISTRY_ADDRESS
from tests.lab.snapshots import install_gitmesh

pytestmark = [
    pytest.mark.soak,
    pytest.mark.real,
    pytest.mark.skipif(os.environ.get("GITMESH_QEMU") != "1", reason="emulation is slow: ./dev soak runs it"),
]
MEMORY_MIB = 1024


@pytest.fixture
def booted(tmp_path: Path) -> Iterator[Lab]:
    with boot_machines(tmp_path / "machines", systems={SERVER: debian_with_kernel()}) as made:
        install_gitmesh(made, SERVER)  # `start` would see the host's kernel, and might install wireguard-go
        made[SERVER].run("rm", "/etc/containers/containers.conf")  # the workarounds for systemd-nspawn
        images = made[LAPTOP].shell(f"grep -rho '{REGISTRY_ADDRESS}/[^ ]*' ~/modules").split()
        made[SERVER].run("podman", "pull", *images, within=600)
        move_to_qemu(made, SERVER, MEMORY_MIB)
        yield made


def on_server(booted: Lab, script: str) -> str:
    return run_on_laptop(booted, f"ssh -q root@{booted.addresses[SERVER]} {shlex.quote(script)}").said.strip()


def test_quick_start_with_crun_apparmor_kernel_wireguard_and_little_memory(booted: Lab) -> None:
    run_on_laptop(booted, f"{START} --no-alerts --yes")
    added = run_on_laptop(booted, f"{ADD} --yes --wait 40", within=45 * 60)
    sign_in(booted, SITE, password_in(added.said))
    assert_containers_are_confined(booted)

    join = f"gitmesh node add {SECOND} --on root@{booted.addresses[SECOND]}"
    run_on_laptop(booted, f"cd example && {join} && git add -A && git commit -m join && git push")
    run_on_laptop(booted, "cd example && gitmesh sync")
    assert_kernel_wireguard_carries_traffic(booted)
    assert_memory_was_sufficient(booted)
    assert_memory_kills_are_reported(booted)


def assert_containers_are_confined(booted: Lab) -> None:
    names = "example.caddy.caddy example.postgres.postgres example.gitea.gitea"
    for container in json.loads(on_server(booted, f"podman container inspect {names}")):
        assert container["OCIRuntime"] == "crun"
        profile = on_server(booted, f"cat /proc/{container['State']['Pid']}/attr/apparmor/current")
        assert profile.startswith("containers-default-") and profile.endswith(" (enforce)")
    kernel_log = on_server(booted, "journalctl --dmesg --output=cat")
    assert 'apparmor="STATUS"' in kernel_log and 'apparmor="DENIED"' not in kernel_log


def assert_kernel_wireguard_carries_traffic(booted: Lab) -> None:
    (link,) = json.loads(on_server(booted, f"ip -json -details address show {INTERFACE}"))
    assert link["linkinfo"]["info_kind"] == "wireguard"  # wireguard-go creates a `tun` device
    booted[SECOND].run("ssh-keyscan", "-T", "60", "-t", "ed25519", link["addr_info"][0]["local"])
    _peer, received, sent = on_server(booted, f"wg show {INTERFACE} transfer").split()
    assert int(received) and int(sent)


def assert_memory_was_sufficient(booted: Lab) -> None:
    sizes = on_server(booted, "awk '/^(Mem|Swap)Total:/ {print $2}' /proc/meminfo")
    memory_kib, swap_kib = map(int, sizes.split())
    assert 0.9 * MEMORY_MIB < memory_kib / 1024 <= MEMORY_MIB  # the kernel reserves the difference
    assert swap_kib == 0
    assert on_server(booted, "grep -w oom_kill /proc/vmstat") == "oom_kill 0"


def assert_memory_kills_are_reported(booted: Lab) -> None:
    """Have the kernel kill Gitea for its cgroup's limit, and then as if the machine had no memory left."""
    process = "$(podman inspect --format '{{.State.Pid}}' example.gitea.gitea)"
    prefer = f"echo 1000 > /proc/{process}/oom_score_adj"
    cgroup = "/sys/fs/cgroup$(podman inspect --format '{{.State.CgroupPath}}' example.gitea.gitea)"
    for count, kill in enumerate((f"echo 0 > {cgroup}/memory.max", "echo f > /proc/sysrq-trigger"), 1):
        on_server(booted, f"{prefer} && {kill}")
        deadline = time.monotonic() + 900
        while (found := gitea_restarts(booted)).get("count") != count and time.monotonic() < deadline:
            time.sleep(10)
        assert (found.get("oom-kills"), found.get("signal")) == (count, "SIGKILL"), found
        on_server(booted, "until systemctl --quiet is-active example.gitea.gitea; do sleep 2; done")


def gitea_restarts(booted: Lab) -> dict:
    status = json.loads(run_on_laptop(booted, "cd example && { gitmesh status --format json || true; }").said)
    (node,) = (each for each in status["nodes"] if each["node"] == SERVER)
    return node["assignments"][f"gitea@{SERVER}"].get("restarts", {}).get("gitea", {})
