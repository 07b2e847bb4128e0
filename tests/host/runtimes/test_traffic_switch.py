"""A start-first container starts only if its ports can be forwarded without harming anything else."""

from __future__ import annotations

import os
import shlex
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import DUAL_STACK, AssignmentSpec, Declaration, PublishSpec
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.last_run import health_from_journal
from gitmesh.host.runtimes.traffic_switch import SWITCH_RULES, script_path, script_text
from gitmesh.host.runtimes.units import MeshOwner, assignment_units
from tests.host.runtimes.booted.full_declaration import ADDRESS, HOSTS, MESH, box
from tests.real import require

ID = "app@athens"
ANY = "0.0.0.0"
UNIT_FAILED = {"_PID": "1", "MESSAGE_ID": "d9b373ed55a64feb8242e02dbe79a49c"}


def declare(*ports: PublishSpec) -> Declaration:
    web = box(f"registry.example.org/web@sha256:{'1' * 64}", publish=ports, plain={"update": "start-first"})
    assignments = {ID: AssignmentSpec("app", containers={"web": web})}
    return Declaration(MESH, "hellas", "athens", ADDRESS, "/var/lib/mesh", HOSTS, assignments)


def start_failure(address: str, port: int) -> Reason | None:
    """Run the commands that the unit requires before it starts."""
    filled = fill(declare(PublishSpec(address, port, 80, "tcp", "mesh")), Values()).assignments[ID]
    *_, unit = assignment_units(MeshOwner(MESH, "hellas"), filled)
    for key, command in unit.service:
        if key == "ExecStartPre" and not command.startswith("-"):
            done = subprocess.run(shlex.split(command), capture_output=True, text=True, check=False)
            if done.returncode:
                output = {"_TRANSPORT": "stdout", "MESSAGE": done.stdout}
                return health_from_journal([output, UNIT_FAILED], unit.name).reason
    return None


@pytest.mark.parametrize(
    ("listening", "published", "failure"),
    [
        ("127.0.0.1", "127.0.0.1", Reason.PORT_TAKEN),
        ("127.0.0.1", DUAL_STACK, Reason.PORT_TAKEN),
        (ANY, ADDRESS, Reason.PORT_TAKEN),
        ("127.0.0.1", ADDRESS, None),
    ],
)
def test_port_of_another_program_is_not_taken(listening: str, published: str, failure: Reason | None) -> None:
    require(shutil.which("ss"), "this test needs ss (iproute2)")
    with socket.create_server((listening, 0)) as server:
        port = server.getsockname()[1]
        assert start_failure(published, port) is failure
    assert start_failure(published, port) is None


def test_missing_nft_is_found_before_anything_stops(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with RootDir(tmp_path) as root:
        runtime = create_runtime(root, declare(), Values(), "podman")
        with pytest.raises(ContainerError, match="nftables"):
            runtime.fetch(fill(declare(), Values()).assignments[ID], "web")


_CHECK_RULES = """
import os, pathlib, sys
from gitmesh.fsops import RootDir
from gitmesh.host.runtimes.traffic_switch import are_rules_loaded
for step in sys.argv[2:]:
    assert os.system(step) == 0
    root = RootDir(pathlib.Path(sys.argv[1]))
    addresses = ("10.89.0.2", "10.89.0.3")
    print([each for each in addresses if are_rules_loaded(root, "app@athens", "net", "web_a", each)])
"""


@pytest.mark.real
def test_rules_count_as_loaded_until_anything_differs(tmp_path: Path) -> None:
    require(os.geteuid() == 0 and shutil.which("nft"), "this test needs root and nftables")
    podman, script = tmp_path / "podman", tmp_path / script_path(ID, "web_a")
    podman.write_text('#!/bin/sh\ntest "$1" = network && echo podman1 || echo 10.89.0.2 24\n')
    podman.chmod(0o755)
    script.parent.mkdir(parents=True)
    spec = declare(PublishSpec(ADDRESS, 31000, 80, "tcp", "mesh")).assignments[ID].containers["web"]
    script.write_text(script_text(str(podman), "net", "web_a", spec))
    (tmp_path / "run").mkdir()
    up, loaded = f"sh {script} up net.web_a >&2", "['10.89.0.2']"
    add_bridge = "ip link add podman1 type bridge"
    steps = [
        (f"mount --bind {tmp_path}/run /run && mount -t sysfs sysfs /sys && {add_bridge}", "[]"),
        (up, loaded),
        ("nft flush chain inet gitmesh.net.web ports", "[]"),
        (up, loaded),
        (f"ip link delete podman1 && {add_bridge}", "[]"),
        (up, loaded),
        (f"echo >> {script}", "[]"),
        (up, loaded),
        (f"sh {script} down net.web_a && rmdir /{SWITCH_RULES}", "[]"),
    ]
    command = ["unshare", "--net", "--mount", sys.executable, "-c", _CHECK_RULES, tmp_path]
    done = subprocess.run(
        [*command, *(step for step, _ in steps)], capture_output=True, text=True, check=False
    )
    assert done.stdout.splitlines() == [expected for _, expected in steps], done.stderr
