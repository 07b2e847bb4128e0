"""Run the demo step by step, checking its output and effects and that no secret leaks."""

from __future__ import annotations

import functools
import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from gitmesh.app import demo_mesh
from gitmesh.app.demo_mesh import NODES
from gitmesh.app.demo_postgres import PostgresServer, find_postgres
from gitmesh.cli.commands import demo
from gitmesh.cli.commands.demo import DemoStory
from gitmesh.core.model.mesh import Json
from gitmesh.repo.yaml.edit import put
from gitmesh.vault.store import Store
from tests.host.servers import free_port
from tests.processes import process_snapshot
from tests.real import require
from tests.world import encoded_forms, git, git_object_bytes

AUDIT = """\
import os
import sys


def _started(event, arguments):
    if event in ("subprocess.Popen", "os.exec", "os.posix_spawn", "os.system", "os.spawn"):
        with open(os.environ["STORY_ARGUMENTS"], "a") as log:
            log.write(repr((event, arguments, dict(os.environ), sys.argv)) + "\\n")


sys.addaudithook(_started)
"""
"""Startup code that logs the arguments and environment of every subprocess of the demo."""
LOG_ALL = ("fsync=off", "log_statement=all", "log_min_duration_statement=0", "log_min_messages=debug1",
        "log_min_error_statement=debug5", "log_error_verbosity=verbose", "log_connections=on")  # fmt: skip

CADDY = {"caddy@delphi": ("edge at /var/lib/mesh/caddy/config/admin.sock", "gitea@athens.web")}
"""The assignment that waits forever, because the demo runs no Caddy."""


@dataclass
class RecordedDemo:
    """A demo and all output of its commands."""

    story: DemoStory
    arguments: Path
    printed: list[str] = field(default_factory=list)
    pulled: dict[str, Json] = field(default_factory=dict)
    """The result of each node's last pull."""
    capture: pytest.CaptureFixture[str] | None = None

    def said(self) -> str:
        """Return the demo's output since the last call."""
        assert self.capture is not None
        shown = self.capture.readouterr()
        self.printed += [shown.out, shown.err]
        return shown.out

    def waiting(self) -> dict[str, tuple[str, str]]:
        """Return the awaited party and requirement of each waiting assignment."""
        found = {}
        for assignment, each in self.assignments().items():
            if each["state"] == "waiting":
                (why,) = each["why"]
                on, _, what = why.removeprefix("on ").partition(" for ")
                found[assignment] = (on, what.partition(" since ")[0])
        return found

    def assignments(self) -> dict[str, Json]:
        """Return the status of every assignment."""
        status = json.loads(self.story._run("status", "--format", "json", expect=0, quiet=True))
        return {key: each for node in status["nodes"] for key, each in node["assignments"].items()}


@pytest.fixture
def told(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Iterator[RecordedDemo]:
    """An unstarted demo in a folder that PostgreSQL's user can access."""
    require(find_postgres(), "no PostgreSQL is installed: apt-get install postgresql")
    folder = Path(tempfile.mkdtemp(prefix="gitmesh-story-"))
    folder.chmod(0o755)
    for name in ("temporary", "audit", "story"):
        (folder / name).mkdir()
    (folder / "audit/sitecustomize.py").write_text(AUDIT)
    told = RecordedDemo(DemoStory(folder / "story"), folder / "arguments.log", capture=capsys)
    monkeypatch.setenv("PYTHONPATH", str(folder / "audit"))
    monkeypatch.setenv("STORY_ARGUMENTS", str(told.arguments))
    monkeypatch.setenv("TMPDIR", str(folder / "temporary"))
    monkeypatch.setattr(demo, "PostgresServer", functools.partial(PostgresServer, settings=LOG_ALL))
    gitmesh = demo_mesh.run_gitmesh

    def printing(where: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
        result = gitmesh(where, *arguments)
        told.printed.append(result.stdout)
        if arguments[0] == "pull":
            told.pulled[Path(arguments[2]).name] = json.loads(result.stdout)
        return result

    for module in (demo, demo_mesh):
        monkeypatch.setattr(module, "run_gitmesh", printing)
    try:
        yield told
    finally:
        told.story.end()
        shutil.rmtree(folder)


@pytest.mark.smoke
@pytest.mark.real
@pytest.mark.rule("B10", "B11", "C2", "D2", "E1", "S53", "C10", "G10")
def test_demo_runs_from_refusals_to_a_working_login(told: RecordedDemo) -> None:
    story = told.story
    story.create()
    port = _move_port(story)
    _check_refusals(told)
    _check_fixes(told)
    story.deploy()
    assert "deploy 1: published for athens, delphi, sparta" in told.said()
    _check_pull_rounds(told, port)
    story.show()
    assert re.search(r"as gitea_athens_a, acting as gitea_athens, in database gitea_athens\.", told.said())
    _check_secret_permissions(story)
    _check_idempotence(told)
    told.printed += _processes()
    story.end()
    _check_no_leaks(told)


def _move_port(story: DemoStory) -> int:
    """Give sparta's PostgreSQL a port that is free, since a demo may be running beside this test."""
    port = free_port("127.0.0.12")
    file = story.mesh / "nodes/sparta.yaml"
    file.write_bytes(put(file.read_bytes(), ["ports"], {"from": port, "to": min(port + 9, 65535)}))
    return port


def _check_refusals(told: RecordedDemo) -> None:
    told.story.show_refusals()
    output = told.said()
    assert re.findall(r"^refused\[(\S+)\]", output, re.MULTILINE) == [
        "ambiguous-provider", "seat-unheld", "value-missing",
    ]  # fmt: skip
    for answer in (
        "gitmesh pin gitea@athens database postgres@sparta",
        "gitmesh set gitea@athens web.name VALUE",
        "gitmesh assign gitmesh-vault delphi --hold mesh-vault",
    ):
        assert answer in output


def _check_fixes(told: RecordedDemo) -> None:
    story = told.story
    comments = {path: _comments(path) for path in story.mesh.rglob("*.yaml")}
    assert sum(map(len, comments.values())) > 10
    story.fix_refusals()
    assert "resolved: 5 assignments on 3 nodes" in told.said()
    assert all(_comments(path) == output for path, output in comments.items() if output)
    assert (story.mesh / "assignments/athens/gitea.yaml").read_text() == (
        "# the team's forge; ask Ada before moving it\n"
        "values:\n  web.name: git.example.org\n"
        "pins:\n  database: postgres@sparta\n"
    )


def _comments(path: Path) -> list[str]:
    """Return the file's full-line and trailing comments."""
    return [line.partition("#")[2] for line in path.read_text().splitlines() if "#" in line]


def _check_pull_rounds(told: RecordedDemo, port: int) -> None:
    """Run the pull rounds of step 4, checking the waiting assignments after each."""
    story = told.story
    gitea, postgres = (
        ("postgres@sparta", "database"),
        (f"postgres at 127.0.0.12:{port}", "gitea@athens.database"),
    )
    assert story._pull_all_nodes()
    assert told.waiting() == CADDY | {"gitea@athens": gitea, "postgres@sparta": postgres}
    assert not story._pull_all_nodes(), "with nobody there to answer, waiting again does nothing"
    assert told.waiting() == CADDY | {"gitea@athens": gitea, "postgres@sparta": postgres}
    assert not list(story.node("athens").glob("run/gitmesh/secrets/**/*passwd*"))

    assert story._start_postgres()
    assert story._pull_all_nodes()
    assert told.pulled["sparta"]["new"] == [
        "postgres@sparta: created gitea_athens for gitea@athens.database",
        "set the login of gitea@athens.database",
    ]
    assert told.waiting() == CADDY | {"gitea@athens": gitea}
    assert story._pull_all_nodes()
    assert "authenticated with the login of gitea@athens.database" in told.pulled["athens"]["new"]
    assert told.waiting() == CADDY
    assert {each["state"] for id_, each in told.assignments().items() if id_ not in CADDY} == {"applied"}
    story._pull_all_nodes()
    assert not story._pull_all_nodes()


def _check_secret_permissions(story: DemoStory) -> None:
    """Assert that every secret file has mode 0400 and belongs to its container's `reads-as`."""
    found = 0
    for node in NODES:
        closed = (story.node(node) / "run/gitmesh/secrets").stat().st_mode
        assert closed & 0o007 == 0, "others can't even look into the folder"
        declared = json.loads(
            next(story.node(node).glob("var/lib/gitmesh/accepted/*/declaration.json")).read_text()
        )
        for each in (story.node(node) / "run/gitmesh/secrets").rglob("*"):
            if each.is_dir():
                continue
            assignment, unit = each.relative_to(story.node(node) / "run/gitmesh/secrets").parts[:2]
            spec = declared["assignments"][assignment]
            job = spec.get("jobs", {}).get(unit.removesuffix(".job"))
            reader = (job["spec"] if job else spec["containers"][unit])["reads-as"]
            stands = each.stat()
            assert stands.st_mode & 0o7777 == 0o400
            if os.geteuid() == 0:
                assert f"{stands.st_uid}:{stands.st_gid}" == reader
            found += 1
    assert found == 11, "gitea's four, five of its first start, and a superuser's on sparta and on delphi"


def _check_idempotence(told: RecordedDemo) -> None:
    bare = told.story.folder / "origin.git"
    before = git(bare, "for-each-ref")
    told.story.repeat()
    assert "deploy 1 is current; no changes" in told.said()
    assert {node: each["new"] for node, each in told.pulled.items()} == {node: [] for node in NODES}
    assert [each["assignment"] for node in NODES for each in told.pulled[node]["waiting"]] == list(CADDY)
    assert git(bare, "for-each-ref") == before


def _check_no_leaks(told: RecordedDemo) -> None:
    """Assert that secrets appear in no encoding outside their readers' files."""
    story, values = told.story, _values(told.story)
    assert len(values) == 7
    base = story.folder.parent
    places = {"what was printed": "\n".join(told.printed).encode(), **_files(base)}
    repos = [story.folder / "origin.git", story.mesh / ".git"]
    repos += sorted(base.glob("story/nodes/*/var/lib/gitmesh/*.git"))
    repos += sorted(base.glob("story/nodes/*/var/lib/gitmesh/git"))
    assert len(repos) == 6
    places |= {f"the objects of {repo}": git_object_bytes(repo) for repo in repos}
    log = places[str(story.folder / "postgres.log")]
    assert b"statement: " in log and b"gitea_athens_a" in log
    started = places[str(told.arguments)]
    assert b"cat-file" in started or b"'fetch'" in started
    for secret, value in values.items():
        for where, content in places.items():
            for encoded in encoded_forms(value):
                assert encoded not in content, f"{secret} stands in {where}"


def _processes() -> list[str]:
    """Return the arguments and environments of visible processes, including PostgreSQL."""
    found = [each.decode(errors="replace") for each in process_snapshot()]
    assert any("gitmesh-story-" in text and "listen_addresses" in text for text in found)
    return found


def _values(story: DemoStory) -> dict[str, str]:
    """Return the vault's values, asserting that they match the delivered secret files."""
    location = next(story.node("delphi").glob("var/lib/mesh/gitmesh-vault/*"))
    store = Store(location, story.node("delphi") / "etc/gitmesh/vault/age", ())
    entries = {secret: slots for node in store.nodes() for secret, slots in store.read(node).items()}
    values = {secret: slots["a"].value.text() for secret, slots in entries.items()}
    files = [each for each in story.folder.glob("nodes/*/run/gitmesh/secrets/**/*") if each.is_file()]
    assert {each.read_text() for each in files} == set(values.values())
    return values


def _files(base: Path) -> dict[str, bytes]:
    """Return every file of the demo except the secret files."""
    return {
        str(each): each.read_bytes()
        for each in base.rglob("*")
        if each.is_file() and not each.is_symlink() and "/run/gitmesh/secrets/" not in str(each)
    }
