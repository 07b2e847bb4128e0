"""The hints for habits from other tools work when they are followed as printed."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import write_mesh

APP = "modules/app/module.yaml"
CONTAINER = "module: app\ncontainers:\n  app:\n    image: docker.io/example/app:1.0@sha256:…\n    "


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(write_mesh(tmp_path))
    return tmp_path


def suggested_yaml(kind: str = "refusals") -> list[str]:
    """Return the quoted snippets in the first fix that `check` prints."""
    first = json.loads(gitmesh("check", "--format", "json").stdout)[kind][0]
    return re.findall("`(.+?)`", first["answers"][0]["text"])


def test_move_to_misspelt_node(mesh: Path) -> None:
    hint = gitmesh("move", "gitea", "spatra").output.partition("try: gitmesh")[2]
    assert gitmesh(*shlex.split(hint)).exit_code == 0
    assert "gitea@sparta" in open_mesh(mesh).mesh.assignments


@pytest.mark.parametrize(("written", "kind"), [("echo hi", "refusals"), ("[echo hi]", "warnings")])
def test_command_as_one_string(mesh: Path, written: str, kind: str) -> None:
    write_mesh(mesh, {APP: f"{CONTAINER}command: {written}\n", "assignments/athens/app.yaml": ""})
    write_mesh(mesh, {APP: f"{CONTAINER}{suggested_yaml(kind)[0]}\n"})
    assert len(open_mesh(mesh).mesh.modules["app"].containers["app"].command) == 2
    assert "command-ignored" not in gitmesh("check").output


@pytest.mark.parametrize("written", ["redis-server --requirepass tulip", "mysql -ptulip"])
def test_command_hint_repeats_no_option_value(mesh: Path, written: str) -> None:
    write_mesh(mesh, {APP: f"{CONTAINER}command: {written}\n"})
    assert "tulip" not in "".join(suggested_yaml())


@pytest.mark.parametrize("ports", ["['8080:80']", "[80]", "['127.0.0.1:8080:80/tcp']", "[{target: 80}]"])
def test_compose_ports(mesh: Path, ports: str) -> None:
    write_mesh(mesh, {APP: f"{CONTAINER}ports: {ports}\n"})
    web, requirement, _, publish = suggested_yaml()
    assert web == "http: 80" and "listens: 80}" in requirement
    for fixed in (web, f"{publish}\nrequires:\n  {requirement}"):
        write_mesh(mesh, {APP: f"{CONTAINER}{fixed}\n"})
        assert gitmesh("check").exit_code == 0


@pytest.mark.parametrize("written", ["env: {TZ: UTC}", "environment: [TZ=UTC]"])
def test_variables_in_an_assignment(mesh: Path, written: str) -> None:
    path = "assignments/delphi/caddy.yaml"
    write_mesh(mesh, {path: f"{written}\n"})
    write_mesh(mesh, {path: suggested_yaml()[0].replace("…", "UTC")})
    assert open_mesh(mesh).mesh.assignments["caddy@delphi"].values == {"env.TZ": "UTC"}
    assert gitmesh("check").exit_code == 0


def test_start_of_a_stopped_service(mesh: Path) -> None:
    write_mesh(mesh, {APP: CONTAINER, "assignments/athens/app.yaml": "stopped: true\n"})
    done = gitmesh("start", "app")
    assert done.exit_code == 2
    hint = done.output.rpartition(": gitmesh")[2].replace("NAME", "app")
    assert gitmesh(*shlex.split(hint)).exit_code == 0
    assert not open_mesh(mesh).mesh.assignments["app@athens"].stopped


@pytest.mark.parametrize("seat", ["mesh-controller", "mesh-git"])
def test_removal_names_a_seat_that_deployments_need(mesh: Path, seat: str) -> None:
    write_mesh(mesh, {APP: CONTAINER, "assignments/athens/app.yaml": f"holds: [{seat}]\n"})
    done = gitmesh("remove", "app")
    assert done.exit_code == 0 and seat in done.output.partition("warning:")[2]
