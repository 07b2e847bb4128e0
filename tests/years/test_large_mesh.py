"""A large mesh deploys, repairs drift, rotates a login and reports its status.

The hub, PostgreSQL, Caddy and 20 other nodes are real. The remaining nodes only publish signed reports and
confirmations. Each node has ten routed applications, one of them with a database.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from benchmarks.hub_mesh import HUB, SUPERUSER, HubMesh, run_isolated
from benchmarks.measure import PROJECT
from gitmesh.app.demo.postgres import find_postgres
from gitmesh.host.adapters.http_api import request_json
from gitmesh.host.adapters.postgres_session import PostgresSession
from gitmesh.host.pull.glance import glance
from gitmesh.repo.git.objects import read_files, read_ref
from gitmesh.trust.secret import Secret
from tests.real import require

NODES = int(os.environ.get("GITMESH_NODES", "30"))
MEMBERS = 20


@pytest.mark.real
@pytest.mark.soak
def test_large_mesh_deploys_rotates_and_reports(record_property: Callable[[str, object], None]) -> None:
    require(
        os.geteuid() == 0 and find_postgres() and shutil.which("caddy"), "needs root, PostgreSQL and Caddy"
    )
    with tempfile.TemporaryDirectory(prefix="gitmesh-large-") as folder:
        Path(folder).chmod(0o755)
        for name, figure in run_isolated(__name__, folder).items():
            record_property(name, figure)


def operate(mesh: HubMesh) -> dict[str, int]:
    """Run the scenario, and return the size of the largest file in each of the hub's mailbox refs."""
    mesh.create(NODES, databases=1, members=MEMBERS)
    mesh.pull(HUB)
    password = Secret((mesh.root(HUB) / SUPERUSER).read_bytes())
    with (
        mesh.postgres() as server,
        mesh.caddy() as socket,
        PostgresSession(server.address, server.port, "postgres", password, "postgres") as admin,
    ):
        assert not mesh.settle_hub()["waiting"]
        assert admin.one("SELECT count(*) FROM pg_database WHERE datname LIKE 'app%'") == NODES - 1
        for node in mesh.members:
            assert not mesh.pull(node)["waiting"]
        rotate_login(mesh, admin)
        for node in mesh.members:
            assert not mesh.pull(node)["waiting"]
        mesh.simulate_others()
        repair_drift(mesh, admin, str(socket))
    status = mesh.gitmesh("status", "--repo", mesh.mesh)
    assert len(status["nodes"]) == NODES and not status["causes"], status["causes"][:3]
    sizes = {}
    for name in (f"sealed/{HUB}", f"confirms/{HUB}", f"report/{HUB}", "backup"):
        files = read_files(mesh.origin, read_ref(mesh.origin, f"refs/gitmesh/{name}") or "")
        sizes[name] = max(map(len, files.values()))
    assert max(sizes.values()) < 1 << 20, sizes
    return sizes


def rotate_login(mesh: HubMesh, admin: PostgresSession) -> None:
    logins = (
        "SELECT string_agg(right(rolname, 1), '' ORDER BY rolname) FROM pg_roles WHERE rolname ~ '_n2_.$'"
    )
    mesh.gitmesh("rotate", "app10@n2.database", "--repo", mesh.mesh)
    mesh.deploy()
    for _ in range(2):  # the provider sets the login, then the vault releases it
        mesh.pull(HUB)
    assert admin.one(logins) == "ab"
    mesh.pull("n2")
    mesh.settle_hub()
    assert admin.one(logins) == "b"


def repair_drift(mesh: HubMesh, admin: PostgresSession, socket: str) -> None:
    def is_idle() -> bool:
        return glance(mesh.root(HUB), int(time.time())) is not None

    def route(method: str) -> int:
        return request_json("Caddy", socket, method, "/id/gitmesh-page1_n5", limit=300)[0]

    for _ in range(3):  # a heartbeat may fall between a pull and the glance
        mesh.pull(HUB)
        if is_idle():
            break
    else:
        raise AssertionError("the hub never becomes idle")
    sealed = "refs/gitmesh/sealed/n6"
    files = read_files(mesh.origin, read_ref(mesh.origin, sealed) or "")
    admin.run("ALTER ROLE app10_n3_a PASSWORD 'other'")
    assert not is_idle()
    admin.run("DROP ROLE app10_n4_a")
    assert route("DELETE") == 200 and route("GET") != 200
    subprocess.run(["git", "-C", mesh.origin, "update-ref", "-d", sealed], check=True)
    changes = " ".join(mesh.pull(HUB)["new"])
    assert "app10@n3.database" in changes and "app10@n4.database" in changes, changes
    assert route("GET") == 200
    assert read_files(mesh.origin, read_ref(mesh.origin, sealed) or "") == files


if __name__ == "__main__":
    print(json.dumps(operate(HubMesh(PROJECT, Path(sys.argv[1])))))
