"""A project name that says nothing about the application does not become a service's name."""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

import pytest
from click.testing import Result

from tests.cli.mesh_setup import gitmesh
from tests.composefile.drafts import inspect_any_images
from tests.template import TEMPLATE


@pytest.fixture
def mesh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr("gitmesh.app.compose_import.drafting.inspect_images", inspect_any_images)
    return Path(shutil.copytree(TEMPLATE, tmp_path / "mesh"))


def write_project(mesh: Path, folder: str, image: str = "acme/wiki:1", heading: str = "") -> Path:
    project = mesh.parent / "my projects" / folder
    project.mkdir(parents=True)
    services = f"proxy: {{image: nginx, ports: ['80:80']}}, web: {{image: '{image}'}}"
    (project / "compose.yaml").write_text(f"{heading}\nservices: {{{services}}}")
    return project


def import_project(mesh: Path, project: Path, *options: str) -> Result:
    return gitmesh("import", "compose", project, "--repo", mesh, "--node", "athens", *options)


@pytest.mark.parametrize(
    ("folder", "image"), [("docker-compose", "acme/wiki-debian:1"), ("basic", "ghcr.io/wiki/server:1")]
)
def test_generic_name_is_refused_with_a_working_command(mesh: Path, folder: str, image: str) -> None:
    result = import_project(mesh, write_project(mesh, folder, image))
    assert result.exit_code == 2 and not (mesh / "modules" / folder).exists()
    command = shlex.split(result.output.partition("gitmesh import")[2])
    assert gitmesh("import", *command, "--repo", mesh).exit_code == 0
    assert (mesh / "assignments/athens/wiki.yaml").exists()


def test_generic_name_works_once_it_was_chosen(mesh: Path) -> None:
    project = write_project(mesh, "deploy")
    assert import_project(mesh, project, "--name", "deploy").exit_code == 0
    assert import_project(mesh, project).exit_code == 0


def test_project_that_was_imported_under_its_name_key_keeps_its_module(mesh: Path) -> None:
    project = write_project(mesh, "docker", heading="name: wiki")
    assert import_project(mesh, project).exit_code == 0
    (project / ".env").write_text("COMPOSE_PROJECT_NAME=handbook")
    assert import_project(mesh, project).exit_code == 0
    assert not (mesh / "modules/handbook").exists()
