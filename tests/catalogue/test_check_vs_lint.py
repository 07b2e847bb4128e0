"""Check refuses modules that cannot run; lint warns about suspicious modules that may work."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest

from gitmesh.catalogue.lint import lint
from tests.catalogue.test_lint import SCHEMA, module, run, write_files
from tests.cli.mesh_setup import MeshSetup, gitmesh
from tests.cli.small_mesh import commit, git
from tests.template import refusals_of, template

pytestmark = pytest.mark.integration

ASSIGNED = "assignments/athens/app.yaml"
DATA = "requires: {data: {host: directory, owner: '999:999', mode: '0700'}}"
OLD_DATA = "mounts: {/var/lib/postgresql/data: data}"
DEAD = "env: {RABBITMQ_SSL_VERIFY: verify_peer}"
SHELL = "entrypoint: [sh, -c], command: [serve]"
SCRIPT = "files: {/begin: {from: begin, mode: '0755'}}"
CRLF = b"#!/bin/sh\r\nexec serve\r\n"
PYTHON = b"#!/usr/bin/env python3\r\nprint()\r\n"
REDIS = "requires: {keys: {module: redis}}"
URL = "env: {URL: {file: '${keys:url}'}}"


def mesh(keys: str, more: str = "", image: str = "app:1", script: bytes = b"") -> dict[str, bytes]:
    """Return the template plus an assigned module whose container `app` has `keys`."""
    source = f"image: 'docker.io/library/{image}@sha256:{'0' * 64}'"
    text = f"module: app\n{more}\ncontainers:\n  app: {{{source}, {keys}}}\n  cache: {{{source}}}\n"
    grants = b"grants: [host-job]\n" if "host: [" in more else b""
    own = {"modules/app/module.yaml": text.encode(), "modules/app/begin": script, ASSIGNED: grants}
    return template() | own


def job(command: str) -> str:
    return f"jobs: {{first: {{at: init, like: app, command: {command}}}}}"


@pytest.mark.parametrize(
    ("code", "files"),
    [
        ("image-differs", mesh(DEAD, job("[migrate]"), "rabbitmq:4.1-management")),
        ("image-differs", mesh(OLD_DATA, DATA, "postgres:18.1")),
        ("command-ignored", mesh(SHELL, job("[sh, -c, migrate]"))),
        ("command-ignored", mesh("entrypoint: [/bin/bash, -ec], command: [/bin/sh, /begin]")),
        ("script-crlf", mesh(SCRIPT, job("[sh, /begin]"), script=CRLF)),
        ("script-crlf", mesh(f"{SCRIPT}, entrypoint: [/begin]", script=PYTHON)),
    ],
)
def test_check_refuses_broken_module_only_if_assigned(code: str, files: dict[str, bytes]) -> None:
    assert [each.code for each in refusals_of(files)] == [code]
    unassigned = {path: blob for path, blob in files.items() if path != ASSIGNED}
    assert refusals_of(unassigned) == ()
    assert [each.code for each in lint(unassigned).refusals] == [code]


@pytest.mark.parametrize(
    "files",
    [
        mesh(DEAD, image="rabbitmq:3-management"),
        mesh(f"{DEAD}, entrypoint: [/own]", image="rabbitmq:4.1"),
        mesh(OLD_DATA, DATA, "postgres:alpine3.21"),
        mesh(f"{OLD_DATA}, command: [pg_upgrade]", DATA, "postgres:18.1"),
    ],
)
def test_doubtful_image_warns_in_check_and_fails_lint(files: dict[str, bytes], tmp_path: Path) -> None:
    assert warned_by_check(tmp_path, files) == ["image-differs"]
    assert [each.code for each in lint(files).refusals] == ["image-differs"]


@pytest.mark.rule("A2", "A3", "A10")
@pytest.mark.parametrize(
    ("code", "files"),
    [
        ("container-unknown", mesh("env: {CACHE: 'http://cashe:11211'}")),
        ("container-unknown", mesh("env: {CACHE_HOST: cashe}")),
        ("container-unknown", mesh("command: ['--cache=memcached:11211']")),
        ("name-written-out", mesh("env: {DB: 'sparta:5432'}")),
        ("name-written-out", mesh("files: {/conf: 'url http://sparta/x'}")),
        ("name-written-out", mesh("env: {DB: '127.0.0.12:5432'}")),
        ("name-written-out", mesh("env: {DB: '10.7.0.12:5432'}")),
        ("name-written-out", mesh("files: {/conf: 'url http://[fd00::12]/x'}")),
        ("host-path-exposed", mesh("command: [--data=/srv/data/x]")),
        ("host-path-exposed", mesh("files: {/conf: 'dir /mnt/disk'}")),
        ("name-written-out", mesh("env: {BUCKET: mesh-athens-gitea}")),
        ("name-written-out", mesh("env: {LOGIN: app_athens_a}")),
        ("host-path-exposed", mesh("command: [--data=/var/lib/mesh/app/data]")),
        ("host-path-exposed", mesh("files: {/conf: 'dir /var/lib/mesh/app'}")),
        ("host-path-exposed", mesh("image-paths: [/]")),
        ("host-path-exposed", mesh(SHELL, "jobs: {deploy: {at: daily, host: [gitmesh, deploy, --key=/k]}}")),
        ("command-ignored", mesh(SHELL, job("[migrate, --all]"))),
        ("script-crlf", mesh(f"{SCRIPT}, command: [python3, /begin]", script=PYTHON)),
        ("field-unread", mesh(URL, f"{REDIS}\nunused: {{keys: {{prefix: it has none}}}}")),
    ],
)
@pytest.mark.system
def test_suspicious_module_only_warns(code: str, files: dict[str, bytes], tmp_path: Path) -> None:
    found = lint(files)
    assert refusals_of(files) == found.refusals == ()
    assert [each.code for each in found.warnings] == [code]
    if b"jobs" not in files["modules/app/module.yaml"]:
        assert warned_by_check(tmp_path, files) == [code]


def warned_by_check(folder: Path, files: dict[str, bytes]) -> list[str]:
    """Return the warning codes from `check`, asserting that text and JSON output agree."""
    write_files(folder, {path: blob.decode() for path, blob in files.items()})
    text, said = (gitmesh("check", "--repo", folder, "--format", form) for form in ("text", "json"))
    codes = [each["code"] for each in json.loads(said.stdout)["warnings"]]
    assert text.exit_code == 0 and re.findall(r"warning\[(.*?)\]", text.stderr) == codes
    return codes


def test_a_check_warns_once_of_a_name_that_the_lint_refuses(tmp_path: Path) -> None:
    assert warned_by_check(tmp_path, template()) == []
    files = mesh("env: {URL: 'https://git.example.org', DB_HOST: sparta, SMTP_HOST: smtp.example.net}")
    assert warned_by_check(tmp_path, files) == ["name-written-out"] * 2


@pytest.mark.parametrize(
    "files",
    [
        mesh(DEAD, "exceptions: {/var/lib/rabbitmq: no queue is durable}", "rabbitmq:3.8.34"),
        mesh(SHELL, job("['migrate \"$1\"', sh, all]")),
        mesh(SHELL, "jobs: {deploy: {at: daily, host: [gitmesh, deploy, --wait=60]}}"),
        mesh(SCRIPT, script=b"[a]\r\nb = c\r\n"),
        mesh("hostname: me, env: {A: 'cache:11211', B: 'http://localhost:80', C: 's3://b/c', D_HOST: me}"),
        mesh("env: {A: '0.0.0.0:80', B: 127.0.0.1, C: 10.0.0.0/8, D: 255.255.0.0, E: '[::]:80'}"),
        mesh("image-paths: [/srv/app], tmpfs: {/mnt/t: 1m}, command: [/usr/bin/x, /srv/app/x, /mnt/t/x]"),
        mesh("env: {NAS: 'nas:445'}", "exceptions: {nas: the search domain has it}"),
    ],
)
def test_similar_valid_modules_have_no_findings(files: dict[str, bytes]) -> None:
    found = lint(files)
    assert refusals_of(files) == found.refusals == found.warnings == ()


@pytest.mark.rule("A10")
def test_a_prefix_that_redis_enforces_is_not_offered_as_unused() -> None:
    (refusal,) = refusals_of(mesh(URL, REDIS))
    answers = " ".join(each.text for each in refusal.answers)
    assert "a dedicated server" in answers and "unused" not in answers


def test_suggested_command_fixes_crlf_script(tmp_path: Path) -> None:
    (refusal,) = refusals_of(mesh(f"{SCRIPT}, command: [/begin]", script=CRLF))
    write_files(tmp_path, {refusal.at.file: CRLF.decode()})
    subprocess.run(["sh", "-c", str(refusal.answers[0].command)], cwd=tmp_path, check=True)
    assert (tmp_path / refusal.at.file).read_bytes() == b"#!/bin/sh\nexec serve\n"


def test_a_warning_is_shown_in_each_format_and_the_exit_code_is_0(tmp_path: Path) -> None:
    write_files(tmp_path, module(env="{SELF: 'http://ap:80'}"))
    text = run(tmp_path).output
    assert "warning[container-unknown]" in text and "did you mean `app`?" in text
    assert run(tmp_path, "--format", "github").output.startswith("::warning file=modules/app/module.yaml,")
    output = json.loads(run(tmp_path, "--format", "json").output)
    SCHEMA.validate(output)
    assert (output["result"], len(output["warnings"])) == ("clean", 1)


def test_deploy_by_earlier_release_can_be_audited_and_planned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    begun, path = MeshSetup.enrolled(tmp_path), "modules/app/module.yaml"
    write_files(begun.mesh, {path: mesh(SHELL, job("[sh, -c, migrate]"))[path].decode(), ASSIGNED: ""})
    commit(begun.mesh)
    git(begun.mesh, "push", "-q", begun.url, "HEAD:main")
    with monkeypatch.context() as earlier:
        earlier.setattr("gitmesh.repo.load.commit.command_flaws", lambda _: ())
        assert begun.deploy().exit_code == 0
    assert gitmesh("check", "--repo", begun.mesh).exit_code == 3
    assert gitmesh("audit", "--repo", begun.mesh).exit_code == 0
    write_files(begun.mesh, {path: mesh(SHELL, job("[migrate]"))[path].decode()})
    assert "change-job first" in gitmesh("plan", "HEAD", "--verbose", "--repo", begun.mesh).output
