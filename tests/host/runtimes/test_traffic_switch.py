"""A start-first container starts only if its ports can be forwarded without harming anything else."""

from __future__ import annotations

import shlex
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import DUAL_STACK, AssignmentSpec, Declaration, PublishSpec
from gitmesh.fsops import RootDir
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.last_run import health_from_journal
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
