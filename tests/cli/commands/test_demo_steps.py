"""Run the whole demo, checking its effects and that no secret leaks."""

from __future__ import annotations

import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from shutil import which
from typing import Any

import pytest
from click.testing import CliRunner

from gitmesh.app.demo import nodes as demo_nodes
from gitmesh.app.demo import services as demo_services
from gitmesh.app.demo.mesh import GUESTBOOK, NODES, DemoMesh, reserve_ports
from gitmesh.app.demo.nodes import DemoNodes
from gitmesh.app.demo.postgres import PostgresServer, find_postgres
from gitmesh.app.demo.services import DemoServices
from gitmesh.app.demo.visitor import Visitor
from gitmesh.cli.demo_story import DemoStory
from gitmesh.cli.main import cli
from gitmesh.cli.output.pull_output import as_json
from gitmesh.core.model.mesh import Json
from tests.processes import process_snapshot
from tests.real import require
from tests.world import encoded_forms, git, git_object_bytes

AUDIT = """\
import os
import sys


def _started(event, arguments):
    if event in ("subprocess.Popen", "os.exec", "os.posix_spawn", "os.system", "os.spawn"):
        with open(os.path.dirname(__file__) + "/arguments.log", "a") as log:
            log.write(repr((event, arguments, dict(os.environ), sys.argv)) + "\\n")


sys.addaudithook(_started)
print("still working", file=sys.stderr)
"""
"""Startup code that logs the arguments and environment of every subprocess of the demo.

It also writes to standard error, as a pull does on a slow machine.
"""
LOG_ALL = ("fsync=off", "log_statement=all", "log_min_duration_statement=0", "log_min_messages=debug1",
        "log_min_error_statement=debug5", "log_error_verbosity=verbose", "log_connections=on")  # fmt: skip


@dataclass
class RecordedDemo:
    """A demo mesh, all output of its commands, and every secret that a node ever received."""

    mesh: DemoMesh
    printed: list[str] = field(default_factory=list)
    pulls: list[Json] = field(default_factory=list)
    secrets: set[str] = field(default_factory=set)


@pytest.fixture
def recorded(monkeypatch: pytest.MonkeyPatch) -> Iterator[RecordedDemo]:
    """An unstarted demo in a folder that PostgreSQL's user can access."""
    require(find_postgres() and which("caddy"), "needs apt-get install postgresql caddy")
    run, pull_once, start_process = DemoMesh.run, demo_nodes.pull_once, subprocess.Popen.__init__

    def recording_run(mesh: DemoMesh, *arguments: str, **options: Any) -> subprocess.CompletedProcess[str]:
        done = run(mesh, *arguments, **options)
        demo.printed += [done.stdout, done.stderr]
        return done

    def recording_pull(root: Path, *options: Any) -> Any:
        result = pull_once(root, *options)
        demo.printed.append(as_json(result))
        demo.pulls.append(json.loads(as_json(result)))
        delivered = root.glob("run/gitmesh/secrets/**/*")
        demo.secrets.update(each.read_text() for each in delivered if each.is_file())
        return result

    def recording_start(process: Any, *arguments: Any, **options: Any) -> None:
        """The pulls run in this process, where `AUDIT` does not see what they start."""
        demo.printed.append(repr((arguments, options, dict(os.environ))))
        start_process(process, *arguments, **options)

    def verbose_server(*arguments: Any, log: Path, settings: tuple[str, ...]) -> PostgresServer:
        return PostgresServer(*arguments, log=log, settings=settings + LOG_ALL)

    with tempfile.TemporaryDirectory(prefix="gitmesh-story-") as temporary:
        folder = Path(temporary)
        folder.chmod(0o755)
        for name in ("temporary", "audit", "story"):
            (folder / name).mkdir()
        (folder / "audit/sitecustomize.py").write_text(AUDIT)
        demo = RecordedDemo(DemoMesh(folder / "story", Path(str(which("caddy"))), find_postgres()))
        monkeypatch.setenv("PYTHONPATH", str(folder / "audit"))
        monkeypatch.setenv("TMPDIR", str(folder / "temporary"))
        monkeypatch.setattr(DemoMesh, "run", recording_run)
        monkeypatch.setattr(demo_nodes, "pull_once", recording_pull)
        monkeypatch.setattr(subprocess.Popen, "__init__", recording_start)
        monkeypatch.setattr(demo_services, "PostgresServer", verbose_server)
        yield demo


@pytest.mark.smoke
@pytest.mark.real
@pytest.mark.rule("B10", "C2", "D2", "E1", "S53", "C10", "G10")
def test_demo_runs_from_refusals_to_a_working_login(
    recorded: RecordedDemo, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    mesh = recorded.mesh
    with reserve_ports() as port, closing(DemoServices(mesh, print)) as services:
        mesh.create(port)
        visitor = Visitor(services)
        story = DemoStory(mesh, DemoNodes(mesh, services, print), visitor)
        story.deploy_guestbook()
        story.rotate_secret()
        story.show_status()
        output = capsys.readouterr().out
        assert re.findall(r"refused\[(\S+)\]", output) == ["no-provider", "value-missing"]
        first_pull = next(each for each in recorded.pulls if each["node"] == "athens")
        assert not first_pull["waiting"], "its login works before the vault has heard of that"
        assert visitor.read_entries(visitor.login()) == [
            [1, "guestbook_athens_a", "Hello"],
            [2, "guestbook_athens_b", "Hello again"],
        ]
        _check_loopback_only(mesh, port)
        _check_secret_permissions(mesh)
        _check_idempotence(mesh)
        recorded.printed.append(_check_top(mesh))
        recorded.printed += [output, *_processes()]
    _check_no_leaks(recorded)

    an_hour_later = time.time() + 3600
    monkeypatch.setattr(time, "time", lambda: an_hour_later)
    status = json.loads(
        CliRunner().invoke(cli, ["status", "--repo", str(mesh.clone), "--format", "json"]).stdout
    )
    assert all(node["age"] >= 3600 for node in status["nodes"])
    assert (status["settled"], status["causes"], status["rotations"]) == (True, [], [])


def _check_loopback_only(mesh: DemoMesh, port: int) -> None:
    """Check the configuration that Caddy saved after the node added its route."""
    saved = json.loads(next(mesh.node("delphi").rglob("autosave.json")).read_bytes())
    [server] = saved["apps"]["http"]["servers"].values()
    assert server["routes"]
    assert server["listen"] == [f"127.0.0.1:{port}"]


def _check_top(mesh: DemoMesh) -> str:
    done = CliRunner().invoke(cli, ["top", "guestbook", "--repo", str(mesh.clone), "--format", "json"])
    [server] = [each for node in json.loads(done.stdout)["nodes"] for each in node["databases"]]
    assert [each["requirement"] for each in server["consumers"]] == [f"{GUESTBOOK}.database"]
    return done.output


def _check_secret_permissions(mesh: DemoMesh) -> None:
    for node in ("athens", "sparta"):
        secrets = mesh.node(node) / "run/gitmesh/secrets"
        assert secrets.stat().st_mode & 0o007 == 0
        assert {each.stat().st_mode & 0o7777 for each in secrets.rglob("*") if each.is_file()} == {0o400}


def _check_idempotence(mesh: DemoMesh) -> None:
    bare = mesh.folder / "origin.git"
    before = git(bare, "for-each-ref")
    mesh.renew_deployment()
    for node in NODES:
        pulled = mesh.run("pull", "--root", str(mesh.node(node)), "--format", "json")
        assert not json.loads(pulled.stdout)["changed"]
    assert git(bare, "for-each-ref") == before


def _check_no_leaks(recorded: RecordedDemo) -> None:
    """Assert that secrets appear in no encoding outside their readers' files."""
    assert len(recorded.secrets) == 4
    mesh = recorded.mesh
    base = mesh.folder.parent
    places = {"what was printed": "\n".join(recorded.printed).encode(), **_files(base)}
    repos = [mesh.bare, mesh.bare / "gitmesh/controller.git", mesh.clone / ".git"]
    repos += sorted(base.glob("story/nodes/*/var/lib/gitmesh/git"))
    assert len(repos) == 6
    places |= {f"the objects of {repo}": git_object_bytes(repo) for repo in repos}
    log = places[str(mesh.folder / "postgres@sparta.log")]
    assert b"statement: " in log and b"guestbook_athens_b" in log
    started = places[str(base / "audit/arguments.log")]
    assert b"cat-file" in started or b"'fetch'" in started
    for value in recorded.secrets:
        for where, content in places.items():
            for encoded in encoded_forms(value):
                assert encoded not in content, f"a secret appears in {where}"


def _processes() -> list[str]:
    """Return the arguments and environments of visible processes, including PostgreSQL."""
    found = [each.decode(errors="replace") for each in process_snapshot()]
    assert any("gitmesh-story-" in text and "listen_addresses" in text for text in found)
    return found


def _files(base: Path) -> dict[str, bytes]:
    """Return every file of the demo except the secret files."""
    return {
        str(each): each.read_bytes()
        for each in base.rglob("*")
        if each.is_file() and not each.is_symlink() and "/run/gitmesh/secrets/" not in str(each)
    }
