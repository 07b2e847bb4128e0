"""Run the documented installation, local walkthrough and adoption commands as written."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from zipfile import ZipFile

import pytest

from gitmesh.repo.yaml.edit import put
from tests.cli.commands.test_adopt_draft import RUNNING
from tests.cli.commands.test_node_adopt import COMPOSE
from tests.images.local_registry import serving
from tests.lab.mesh import code_blocks
from tests.real import PROJECT
from tests.recipe_runner import sections
from tests.template import TEMPLATE, template_image


def run_shell(lines: str, folder: Path, **environment: str) -> str:
    """Run commands in `folder`, assert success, and return their output."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    result = subprocess.run(
        ["bash", "-ec", lines],
        cwd=folder,
        env={**os.environ, "PATH": path, **environment},
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0, result.stderr
    return result.stdout + result.stderr


@pytest.mark.system
@pytest.mark.real
def test_pipx_install_builds_a_wheel_with_its_assets(tmp_path: Path) -> None:
    shutil.copytree(
        PROJECT, tmp_path / "gitmesh", ignore=shutil.ignore_patterns(".venv", ".*_cache", "tests")
    )
    install = code_blocks((PROJECT / "README.md").read_text())[0].splitlines()[0]
    constraints = str(PROJECT / "constraints.txt")
    run_shell(install, tmp_path / "gitmesh", HOME=str(tmp_path), PIP_CONSTRAINT=constraints)
    shutil.rmtree(tmp_path / "gitmesh")
    python = (tmp_path / ".local/bin/gitmesh").resolve().with_name("python")
    wheel = "import sys, gitmesh.app.nodes.own_wheel as own; sys.stdout.buffer.write(own.build_wheel())"
    run_shell(f".local/bin/gitmesh start --help && {python} -c '{wheel}' > sent.whl", tmp_path)
    with ZipFile(tmp_path / "sent.whl") as sent:
        assets = {each.removeprefix("gitmesh/_assets/") for each in sent.namelist()}
    assert {"mesh-repo-template/modules/gitea/module.yaml", "hooks/pre-receive"} <= assets


@pytest.mark.real
@pytest.mark.system
def test_adoption_guide_works_as_written(tmp_path: Path) -> None:
    """A fake docker reports a forge, and running.json describes a wiki."""
    steps = sections("how-to/adopt-containers.md")
    adopt, draft = steps["1. Generate assignments"]
    (take_over,) = steps["3. Deploy and take over"]
    mesh = shutil.copytree(TEMPLATE, tmp_path / "mesh")
    shutil.rmtree(mesh / "assignments/athens")
    server = mesh / "modules/postgres/module.yaml"  # the guide has the reader match its version first
    server.write_text(server.read_text().replace(template_image("postgres"), "library/postgres:17.12"))
    machine = (
        f'docker() {{ case "$*" in "ps -q") echo ids;; "inspect ids") cat "{COMPOSE}";; esac; }}\n'
        'ssh() { [ "$1" = athens ] && eval "$2"; }\n'
    )
    assert take_over.removeprefix("sudo ").strip() in run_shell(machine + adopt, mesh)
    (mesh / "running.json").write_text(json.dumps(RUNNING))
    (tmp_path / "registry").mkdir()
    with serving(tmp_path / "registry") as registry:
        registry.push("example/wiki:2")
        registry.push("library/postgres:16")
        file = mesh / "mesh.yaml"
        file.write_bytes(put(file.read_bytes(), ["registries", "docker.io", "mirror"], registry.address))
        run_shell(draft, mesh)
    assert {each.stem for each in mesh.glob("assignments/athens/*")} == {"gitea", "postgres", "wiki"}
