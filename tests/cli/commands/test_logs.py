"""`logs --requests`, `--until` and `--grep`."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import socket
import subprocess
import time
from contextlib import closing
from pathlib import Path

import jsonschema
import pytest

from gitmesh.app.services.journal import format_entry, select_entries
from gitmesh.app.services.log_query import LogQuery, build_query, compile_pattern
from gitmesh.assets import asset
from gitmesh.core.model.request_log import REQUEST_LOG, REQUEST_LOG_FOLDER
from tests.cli.mesh_setup import gitmesh
from tests.real import require
from tests.world import NOW, World

pytestmark = pytest.mark.integration
HOSTILE = "/\x1b]0;title\x07\u202e\x9b" + "x" * 5000
COLOURED = "\x1b[31mERROR\x1b[0m 2\x07"
REQUESTS = [
    ("gitea_athens", 200, "/first"),
    ("gitea_athens", 502, "/Broken"),
    ("umami_sparta", 500, "/other"),
    ("", 404, "/unrouted"),
    ("gitea_athens+probe", 403, "/probed"),
    ("gitea_athens+probe", 503, "/down"),
    ("gitea_athens", 404, HOSTILE),
    ("gitea_athens", 200, "/last"),
]


@pytest.fixture
def logging(world, monkeypatch):
    """A mesh whose edge has logged `REQUESTS`, one each second, in two files."""
    world.edit("mesh.yaml", [REQUEST_LOG], True)
    world.commit_push()
    assert not world.deploy(world.pass_time(60)).refusals
    world.pull("delphi")
    lines = []
    for second, (label, status, path) in enumerate(REQUESTS):
        described = f"{label} GET git.example.org {path}"
        entry = {"ts": NOW + second, "user_id": described, "duration": 0.5, "status": status}
        lines.append(json.dumps(entry) + "\n")
    folder = world.root("delphi") / "var/lib/mesh/caddy/config" / REQUEST_LOG_FOLDER
    folder.mkdir()
    (folder / "requests-2027-01-01T00-00-00.000-size.log").write_text("".join(lines[:3]) + '{"ts":17')
    (folder / "requests.log").write_text("".join(lines[3:]))
    return world


@pytest.fixture(autouse=True)
def _its_clock(request, monkeypatch):
    if "world" in request.fixturenames:
        world: World = request.getfixturevalue("world")
        monkeypatch.setattr("time.time", lambda: float(world.now))


def shown(world, typed):
    done = gitmesh("logs", *shlex.split(typed), "--requests", "--format=json", "--root", world.root("delphi"))
    lines = [json.loads(each) for each in done.stdout.splitlines()]
    for each in lines:
        jsonschema.validate(each, json.loads((asset("schemas") / "requests.json").read_text()))
    return done.exit_code, lines


def fake_node(folder, monkeypatch, program):
    """Replace ssh with a script that passes the command to a shell, and the node's gitmesh with `program`."""
    ssh = '[ "$1" = -G ] && exec echo hostname 192.0.2.1; while [ "$1" != -- ]; do shift; done; '
    ssh += f'echo "$2" > {folder}/host; exec sh -c "$3"'
    for name, text in {"ssh": ssh, "sudo": '[ "$1" = -n ] && shift; exec "$@"', "gitmesh": program}.items():
        (folder / name).write_text(f"#!/bin/sh\n{text}\n")
        (folder / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)


@pytest.mark.real
def test_requests_are_selected_and_then_counted(logging):
    require(shutil.which("systemd-analyze"), "needs systemd")
    expected = {
        "gitea": ["/first", "/Broken", "/down", HOSTILE, "/last"],
        "gitea --errors": ["/Broken", "/down", HOSTILE],
        "gitea --status 5xx -n 1": ["/down"],
        "gitea --status 502 --status 403 --probes": ["/Broken", "/probed"],
        "gitea --grep 'broken|first$' -n 1": ["/Broken"],
        "gitea --grep BROKEN": [],
        "gitea -n 0": [],
        f"gitea --since @{NOW + 1} --until @{NOW + 5}": ["/Broken", "/down"],
        f"gitea --until @{NOW + 4} -n 1": ["/Broken"],
        "umami@sparta": ["/other"],
        "caddy --grep /o|/un": ["/other", "/unrouted"],
    }
    assert {typed: [each["path"] for each in shown(logging, typed)[1]] for typed in expected} == expected
    assert [each["route"] for each in shown(logging, "caddy --grep /o|/un")[1]] == ["umami@sparta.web", None]

    lines = gitmesh("logs", "gitea", "--requests", "--root", logging.root("delphi")).stdout.splitlines()
    assert len(lines) == 5 and all(each.isprintable() and len(each) < 300 for each in lines)
    assert lines[1].split()[2:] == ["502", "500ms", "GET", "git.example.org/Broken"]

    mistakes = (
        "--grep (",
        "--since soon",
        "--until 25:61",
        "--since 1h --until 2h",
        "--status 5",
        "-f --until 1h",
    )
    assert {shown(logging, f"gitea {each}")[0] for each in mistakes} == {2}
    assert shown(logging, "gitmesh-vault")[0] == shown(logging, "gieta")[0] == 2


def test_requests_are_read_on_the_edges_node(logging, tmp_path, monkeypatch):
    fake_node(tmp_path, monkeypatch, f'printf "%s\\n" "$@" > {tmp_path}/arguments')
    pattern = "-$(x) 'a;b' `c`"
    assert gitmesh("logs", "gitea", "--requests", "--grep", pattern, "--repo", logging.mesh).exit_code == 0
    assert (tmp_path / "host").read_text() == "delphi\n"
    arguments = (tmp_path / "arguments").read_text().splitlines()
    assert arguments[-4:] == [f"--grep={pattern}", "--requests", "--", "gitea@athens"]
    done = gitmesh("logs", "postgres", "--requests", "--repo", logging.mesh, "--format=json")
    assert json.loads(done.stdout)["error"]["command"] == "gitmesh logs postgres@sparta"


def test_log_that_is_off_is_an_error(world):
    done = gitmesh("logs", "gitea", "--requests", "--repo", world.mesh, "--format=json")
    assert (done.exit_code, json.loads(done.stdout)["error"]["command"]) == (1, "gitmesh sync --commit")


@pytest.fixture
def journal(tmp_path, monkeypatch):
    """Start a journald of its own, and yield a function that logs messages and returns when they arrived."""
    daemon, reader = Path("/usr/lib/systemd/systemd-journald"), shutil.which("journalctl")
    require(os.geteuid() == 0 and daemon.exists() and reader, "needs root and systemd")
    (tmp_path / "systemd/journald.conf.d").mkdir(parents=True)
    settings = "[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=no\nRuntimeMaxUse=8M\nRuntimeKeepFree=1M\n"
    (tmp_path / "systemd/journald.conf.d/test.conf").write_text(settings)
    (tmp_path / "journalctl").write_text(
        f'#!/bin/sh\nexec {reader} --directory={tmp_path}/log/journal "$@"\n'
    )
    (tmp_path / "journalctl").chmod(0o755)
    (tmp_path / "log/journal").mkdir(parents=True)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.chdir(tmp_path)
    private = ["unshare", "--mount", "--net", "sh", "-c", f"mount --bind {tmp_path} /run && exec {daemon}"]

    def wait_for(condition):
        deadline = time.monotonic() + 30
        while not condition():
            assert time.monotonic() < deadline
            time.sleep(0.02)

    def log(*messages):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
            for each in messages:
                client.sendto(f"SYSLOG_IDENTIFIER=shop\nMESSAGE={each}\n".encode(), "systemd/journal/socket")
        wait_for(lambda: selected(count=1) == [messages[-1]])
        return time.time()

    with subprocess.Popen(private, env={**os.environ, "SYSTEMD_LOG_TARGET": "null"}) as running:
        try:
            wait_for(lambda: any(tmp_path.glob("log/journal/*/system.journal")))
            yield log
        finally:
            running.kill()


def selected(**query):
    entries = select_entries(["SYSLOG_IDENTIFIER=shop"], LogQuery(**query))
    return [format_entry(each).partition(": ")[2] for each in entries]


@pytest.mark.real
def test_journal_is_filtered_and_then_counted(journal):
    errors = compile_pattern("^error")
    middle = f"@{journal('Error 1', COLOURED, 'fine'):.6f}"
    journal("error 3", "no error", *["fine"] * 150, "done")
    assert selected(pattern=errors) == ["Error 1", "ERROR 2\\x07", "error 3"]
    assert selected(pattern=errors, count=1, until=middle) == ["ERROR 2\\x07"]
    assert selected(pattern=errors, count=5, since=middle) == ["error 3"]
    assert selected(pattern=errors, count=None, since=middle) == ["error 3"]
    assert selected(count=2, since=build_query("1h", None, None, 2, False).since) == ["fine", "done"]
    following = select_entries(["SYSLOG_IDENTIFIER=shop"], LogQuery(pattern=errors, count=1, follow=True))
    with closing(following):
        assert next(following)["MESSAGE"] == "error 3"
        journal("error 4", *["fine"] * 20, "done again")
        assert next(following)["MESSAGE"] == "error 4"


@pytest.mark.real
def test_journalctl_judges_times_as_in_earlier_releases(journal, monkeypatch):
    journal("one")
    monkeypatch.setattr(
        "gitmesh.cli.commands.logs.service_journal_matches", lambda *_: ["_TRANSPORT=journal"]
    )
    expected = {"soon": 1, "soon -n 1": 1, "'2020-01-01 Europe/Berlin' -n 1": 0, "'1h 30min'": 0}
    runs = {each: gitmesh("logs", "shop", "--on=.", "--since", *shlex.split(each)) for each in expected}
    assert {typed: each.exit_code for typed, each in runs.items()} == expected


def test_times_of_the_json_output_and_escapes_are_understood():
    query = build_query("2027-01-03T03:00:00Z", "2027-01-03T05:00:00.250+01:00", None, None, False)
    assert (query.since, query.until) == ("@1798945200.000000", "@1798948800.250000")
    assert build_query("2027-01-03T03:00", None, None, None, False).since == "2027-01-03 03:00:00"
    assert compile_pattern(r"get \S+/err").search("GET shop/err")
    assert not compile_pattern(r"Get \S+").search("GET shop")
