"""`gitmesh demo` with missing or broken servers, and when interrupted."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import click
import pytest
from click.testing import CliRunner
from pg8000.native import Connection

from gitmesh.app.demo.containers import LocalContainer
from gitmesh.app.demo.mesh import CADDY, GUESTBOOK, POSTGRES, DemoMesh, reserve_ports
from gitmesh.app.demo.nodes import DemoNodes
from gitmesh.app.demo.postgres import find_postgres
from gitmesh.app.demo.services import DemoProcess
from gitmesh.cli.commands import demo
from gitmesh.cli.main import cli
from tests.real import require


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A demo directory with a space, too long for a socket address, and as private as root's home."""
    require(find_postgres() and shutil.which("caddy"), "needs apt-get install postgresql caddy")
    tmp_path.chmod(0o700)
    return tmp_path / ("long name" * 12)


def replace_caddy(monkeypatch: pytest.MonkeyPatch, program: str | None) -> None:
    which = shutil.which
    monkeypatch.setattr(shutil, "which", lambda name: program if name == "caddy" else which(name))


@pytest.mark.real
@pytest.mark.parametrize(
    "missing",
    [
        pytest.param((), marks=pytest.mark.system),
        pytest.param((CADDY,), marks=pytest.mark.system),
        pytest.param((POSTGRES,), marks=pytest.mark.system),
        (CADDY, POSTGRES),
    ],
    ids="+".join,
)
def test_demo_ends_healthy_with_the_installed_servers(
    folder: Path, monkeypatch: pytest.MonkeyPatch, missing: tuple[str, ...]
) -> None:
    if CADDY in missing:
        replace_caddy(monkeypatch, None)
    if POSTGRES in missing:
        monkeypatch.setattr(demo, "find_postgres", lambda: None)
    monkeypatch.setenv("DATABASE_HOST", "127.0.0.1")  # must not reach the guestbook
    done = CliRunner().invoke(cli, ["demo", "--keep", str(folder)])
    assert done.exit_code == 0, done.output
    assert len(done.output.splitlines()) <= 100
    assert done.output.count("Left out:") == len(missing)
    assert "refused[value-missing]" in done.output
    rotated = "key" if POSTGRES in missing else "database"
    assert [each.stem for each in (folder / "mesh/rotations.d").iterdir()] == [f"{GUESTBOOK}.{rotated}"]

    shown = CliRunner().invoke(cli, ["status", "--repo", str(folder / "mesh"), "--format", "json"])
    assert shown.exit_code == 0, (shown.output, shown.exception)
    status = json.loads(shown.stdout)
    assert (status["settled"], status["causes"]) == (True, [])
    assigned = {name for node in status["nodes"] for name in node["assignments"]}
    assert assigned == {CADDY, POSTGRES, GUESTBOOK, "gitmesh-vault@delphi"}.difference(missing)

    monkeypatch.chdir(folder / "mesh")
    assert "POST /" in CliRunner().invoke(cli, ["logs", "guestbook", "--grep", "post", "-n", "1"]).stdout
    if CADDY not in missing:
        logged = CliRunner().invoke(cli, ["logs", "guestbook", "--requests", "-n", "1", "--format=json"])
        assert json.loads(logged.stdout)["route"] == f"{GUESTBOOK}.web"
    for command in ("show", "restart", "exec"):
        refused = CliRunner().invoke(cli, [command, "guestbook"])
        assert (refused.exit_code, "gitmesh start" in refused.stderr) == (1, True)


@pytest.mark.real
@pytest.mark.system
def test_demo_resumes_with_a_replica_on_the_overviews_address(folder: Path, monkeypatch) -> None:
    """A replica takes a node's last port, and delphi has the overview's address."""
    create, serve, deadline = DemoMesh.create, DemoNodes.serve, time.monotonic() + 300

    def create_with_replica(mesh: DemoMesh, first_port: int) -> None:
        create(mesh, first_port)
        (mesh.clone / "assignments/athens/guestbook.yaml").write_text("replicas: [delphi]\n")

    def stop_once_replica_serves() -> None:
        assert time.monotonic() < deadline
        url = f"http://127.0.0.1:{DemoMesh(folder, None, None).read_first_port() + 999}/"
        with suppress(OSError), build_opener(ProxyHandler({})).open(url, timeout=60) as page:
            assert b"<h1>Guestbook</h1>" in page.read()
            raise KeyboardInterrupt

    monkeypatch.setattr(demo, "_find_servers", lambda: (None, None))
    monkeypatch.setattr(DemoMesh, "create", create_with_replica)
    monkeypatch.setattr(DemoNodes, "serve", lambda nodes, at, _: serve(nodes, at, stop_once_replica_serves))
    for _ in ("new", "resumed"):
        done = CliRunner().invoke(cli, ["demo", "--serve", "--keep", str(folder)], standalone_mode=False)
        assert isinstance(done.exception, click.Abort), (done.output, done.exception)


@pytest.mark.real
def test_broken_server_fails_with_its_log(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    replace_caddy(monkeypatch, shutil.which("false"))
    done = CliRunner().invoke(cli, ["demo", "--keep", str(folder)])
    assert done.exit_code == 1
    assert str(folder / f"{CADDY}.log") in done.output


@pytest.mark.real
def test_demo_fails_if_origin_accepts_a_push_that_does_not_resolve(folder: Path, monkeypatch) -> None:
    monkeypatch.setattr(DemoMesh, "commit_and_push", lambda *_: subprocess.CompletedProcess([], 0, "", ""))
    monkeypatch.setattr(DemoMesh, "enrol_nodes", lambda _: None)
    monkeypatch.setattr(DemoNodes, "settle", lambda _: pytest.fail("the demo continued"))
    assert CliRunner().invoke(cli, ["demo", "--keep", str(folder)]).exit_code == 1


@pytest.mark.real
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.system
def test_signal_stops_every_server(folder: Path, number: signal.Signals) -> None:
    command = [sys.executable, "-m", "gitmesh", "demo", "--keep", str(folder)]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True
    ) as running:
        assert running.stdout is not None
        assert any("'Hello'" in line for line in running.stdout)
        assert len(_processes_in_session(running.pid)) >= 4, "the demo and its three servers"
        # Ctrl-C goes to the whole process group.
        os.kill(-running.pid if number == signal.SIGINT else running.pid, number)
        _, errors = running.communicate(timeout=120)
    assert running.returncode == 128 + number, errors
    assert "Traceback" not in errors
    deadline = time.monotonic() + 30  # an interrupted command's git may still be exiting
    while remaining := _processes_in_session(running.pid):
        assert time.monotonic() < deadline, remaining
        time.sleep(0.1)


@pytest.mark.real
def test_database_outlasts_an_interrupted_initialisation_and_a_restart(folder: Path) -> None:
    (folder / "postgres").mkdir(parents=True)
    (folder / "postgres/PG_VERSION").write_text("15\n")
    (folder / "password").write_text("secret")
    environment = {"POSTGRES_PASSWORD_FILE": str(folder / "password")}
    with reserve_ports() as port:
        image, address = "docker.io/library/postgres:17", ("127.0.0.12", port)
        container = LocalContainer(POSTGRES, "postgres", "id", image, [], environment, folder, address)
        for statement in ("CREATE TABLE entries AS SELECT 7", "SELECT * FROM entries"):
            process = DemoProcess(DemoMesh(folder, None, find_postgres()), container)
            try:
                process.attend()
                with Connection("postgres", address[0], "postgres", port, "secret") as database:
                    rows = database.run(statement)
            finally:
                process.stop()
    assert rows == [[7]]


def _processes_in_session(session: int) -> list[Path]:
    programs = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            if os.getsid(int(process.name)) == session:
                programs.append((process / "exe").readlink())
    return programs


def test_demo_leaves_the_default_ports_to_other_local_meshes() -> None:
    with reserve_ports() as first:
        assert first + 999 < 31000


def test_concurrent_demos_use_different_ports() -> None:
    with reserve_ports() as first, reserve_ports() as second:
        assert first != second


def test_port_of_another_program_is_avoided() -> None:
    with reserve_ports() as taken:
        server = socket.create_server(("127.0.0.12", taken))
    with server, reserve_ports() as port:
        assert port != taken


def test_existing_directory_is_not_touched(tmp_path: Path) -> None:
    (tmp_path / "mine").write_text("keep")
    done = CliRunner().invoke(cli, ["demo", "--keep", str(tmp_path)])
    assert done.exit_code == 1
    assert done.output == f"error: {tmp_path} already exists\n  try: gitmesh demo --keep {tmp_path}-2\n"
    assert [each.name for each in tmp_path.iterdir()] == ["mine"]
