"""A secret variable with several lines reaches its container through a podman secret."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import SecretHole, SecretSpec, TextWithHoles
from gitmesh.host.fill.holes import fill
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.runtimes.base import SECRETS, container_files
from gitmesh.host.runtimes.job_units import release_service_text
from gitmesh.host.runtimes.podman import leftover_secrets
from gitmesh.host.runtimes.podman_secrets import MARKERS
from gitmesh.host.runtimes.units import PODMAN, MeshOwner, assignment_units, render_quadlet, render_service
from tests.host.containers import Podman
from tests.host.sample_declaration import DECLARATION, rotated, with_container

KEY = '-----BEGIN KEY-----\nGMCANARY "$a" \\n\t%n\nB=c\n-----END KEY-----\n'
OWNER = MeshOwner("id", "hellas")


def filled_with(value: str) -> FilledAssignment:
    id_ = "app@athens.key"
    variables = {"KEY": TextWithHoles((SecretHole(id_),))}
    declaration = with_container(DECLARATION, "app@athens", "web", env_file=variables)
    secret = SecretSpec("app@athens", "value", {"type": "string", "lines": "many"}, "own", "start")
    declaration = replace(declaration, secrets={**declaration.secrets, id_: secret})
    return fill(declaration, rotated(id_, value)).assignments["app@athens"]


def test_units_create_the_secret_without_containing_it() -> None:
    for value, is_needed in ((KEY, True), ("GMCANARY", False)):
        filled = filled_with(value)
        (unit,) = (each for each in assignment_units(OWNER, filled) if each.container == "web")
        job = release_service_text(OWNER, filled.id, "migrate", filled.containers["web"], "/done")
        for text in (render_service(unit)[1], render_quadlet(unit)[1], job):
            assert "GMCANARY" not in text
            assert ("secret create" in text) == ("--secret=" in text) == is_needed


def test_only_unused_secrets_of_gitmesh_are_removed(monkeypatch: pytest.MonkeyPatch) -> None:
    used, left = f"gitmesh-{'a' * 32}", f"gitmesh-{'b' * 32}"
    run = Mock(return_value=Mock(stdout=f"1 {used}\n2 {left}\n3 gitmesh-token\n"))
    monkeypatch.setattr(leftover_secrets, "run", run)
    leftover_secrets.remove_podman_secrets(lambda name: name == used)
    assert [each.args for each in run.call_args_list[1:]] == [("podman", "secret", "rm", "2")]


@pytest.mark.real
def test_podman_passes_the_exact_value_and_keeps_no_secret(podman: Podman, tmp_path: Path) -> None:
    filled = filled_with(KEY)
    filled = replace(filled, containers={"web": filled.containers["web"]}, jobs={})
    (unit,) = (each for each in assignment_units(OWNER, filled) if each.container == "web")
    (path,) = (path for path, file in container_files(filled).items() if file.content == KEY.encode())
    assert path.startswith(SECRETS)

    def run_lines(wanted: str) -> None:
        for line in (line for key, line in unit.service if key == wanted and " secret " in line):
            script = shlex.split(line)[-1].replace(PODMAN, shlex.join(podman.command))
            script = script.replace(f"/{MARKERS}", str(tmp_path / "markers"))
            subprocess.run(["sh", "-c", script.replace(f"/{path}", str(tmp_path / "key"))], check=True)

    for value in ("left by a crash", KEY):
        (tmp_path / "key").write_text(value)
        run_lines("ExecStartPre")
    options = [f"--{name}={value}" for name, value in unit.podman_options.options if name == "secret"]
    podman.start("web", "sh", "-c", 'printf "%s." "$KEY" >/dev/shm/seen; exec sleep 60', options=options)
    assert podman.run("exec", "web", "sh", "-c", 'printf "%s." "$KEY"; cat /dev/shm/seen') == f"{KEY}." * 2
    (tmp_path / "key").unlink()
    run_lines("ExecStopPost")
    assert not podman.run("secret", "ls", "--quiet")
