"""Shell completion of names from the enclosing mesh repository."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.shell_completion import BashComplete

from gitmesh.cli.main import cli
from tests.cli.small_mesh import FILES, SECOND_POSTGRES, write_mesh


def completed(line: str) -> list[str]:
    """Return the completions for the last word of `line`."""
    *words, last = line.split(" ")
    shell = BashComplete(cli, {}, "gitmesh", "_GITMESH_COMPLETE")
    return [item.value for item in shell.get_completions(words, last)]


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The small mesh with two providers of a database, as the current folder."""
    write_mesh(tmp_path, FILES | SECOND_POSTGRES)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.usefixtures("mesh")
@pytest.mark.parametrize(
    ("line", "offered"),
    [
        (
            "pin ",
            ["caddy@delphi", "gitea@athens", "gitmesh-vault@delphi", "postgres@delphi", "postgres@sparta"],
        ),
        ("pin gite", ["gitea@athens"]),
        ("pin gitea@athens ", ["database", "spare", "web"]),
        ("pin gitea@athens database ", ["postgres@delphi", "postgres@sparta"]),
        ("pin gitea@athens database postgres@s", ["postgres@sparta"]),
        ("pin gitea@athens web ", ["caddy@delphi"]),
        ("pin nobody@athens ", []),
        ("pin gitea@athens nothing ", []),
        (
            "set gitea@athens ",
            [
                "connects",
                "database.connections",
                "env.",
                "lead-only",
                "limits.cpus",
                "limits.memory",
                "limits.nofile",
                "outbound",
                "replicas",
                "spare.connections",
                "title",
                "web.name",
                "workers",
            ],
        ),
        ("set gitea@athens w", ["web.name", "workers"]),
        ("assign ", ["caddy", "gitea", "gitmesh-vault", "postgres"]),
        ("assign gitea ", ["athens", "delphi", "sparta"]),
        ("remove p", ["postgres"]),
        ("explain pin-b", ["pin-bad", "pin-beside-seat"]),
        ("explain git", ["gitea@athens", "gitmesh-vault@delphi"]),
        ("explain gitea@athens.w", ["gitea@athens.web", "gitea@athens.workers"]),
        ("explain gitea@athens.database.p", ["gitea@athens.database.password", "gitea@athens.database.port"]),
        ("explain gitea@athens.http.a", ["gitea@athens.http.address"]),
    ],
)
def test_names_of_the_mesh_are_offered(line: str, offered: list[str]) -> None:
    assert completed(line) == offered


def test_completion_honours_repo_option(mesh: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir("/")
    assert completed(f"pin --repo {mesh} gite") == ["gitea@athens"]


@pytest.mark.parametrize("text", ["mesh: [", "\x00", ""])
def test_broken_repo_offers_no_completions(mesh: Path, text: str) -> None:
    for path in ("mesh.yaml", "modules/gitea/module.yaml", "assignments/athens/gitea.yaml"):
        (mesh / path).write_text(text)
    assert completed("pin gitea@athens ") == []


def test_completion_is_silent_outside_a_repo(tmp_path: Path) -> None:
    words = {"COMP_WORDS": "gitmesh pin gi", "COMP_CWORD": "2", "_GITMESH_COMPLETE": "bash_complete"}
    done = subprocess.run(
        [sys.executable, "-m", "gitmesh"],
        cwd=tmp_path, env={**os.environ, **words}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert (done.stdout.strip(), done.stderr) == ("", "")


def test_commands_for_running_services_complete_services_containers_and_jobs(mesh: Path) -> None:
    module = (
        "module: app\ncontainers:\n  web: {image: 'docker.io/example/app:1.0@sha256:…'}\njobs:\n"
        "  migrate: {at: init, like: web, command: [a]}\n  tidy: {at: daily, like: web, command: [b]}\n"
    )
    write_mesh(mesh, {"modules/app/module.yaml": module})
    assert [completed(f"{command} ap") for command in ("logs", "exec", "restore")] == [[], [], []]
    write_mesh(mesh, {"assignments/athens/app.yaml": ""})
    assert completed("exec ap") == ["app", "app@athens"]
    assert completed("logs app --container ") == ["migrate", "tidy", "web"]
    assert completed("exec app@athens --job ") == ["tidy"]
