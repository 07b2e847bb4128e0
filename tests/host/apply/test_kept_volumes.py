"""A volume that has become a directory is never deleted before that directory has its contents."""

from __future__ import annotations

import os

import pytest

from gitmesh.host.pull.steps import apply as apply_step
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.units import is_volume_unit
from tests.host.apply.folder_volumes import PODMAN
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G8")]
ASSIGNMENT, MODULE = "assignments/athens/notes.yaml", "modules/notes/module.yaml"


def module(host: str | None) -> str:
    storage = f"requires: {{data: {{host: {host}}}}}\n" if host else ""
    container = f"image: 'docker.io/library/notes:1.0@sha256:{'a' * 64}'"
    container += ", mounts: {/data: data}" if host else ""
    return f"module: notes\n{storage}containers: {{notes: {{{container}}}}}\n"


class Site:
    """A mesh whose node writes podman's volume units. A real node deletes a volume with its unit."""

    def __init__(self, folder, monkeypatch) -> None:
        def with_volume_units(root, declaration, values, chosen):
            runtime, real = (create_runtime(root, declaration, values, each) for each in (chosen, "quadlet"))
            own = runtime.items
            runtime.items = lambda filled: {
                **own(filled),
                **{path: item for path, item in real.items(filled).items() if is_volume_unit(path)},
            }
            return runtime

        monkeypatch.setattr(apply_step, "create_runtime", with_volume_units)
        (folder / "podman").write_text(PODMAN.format(volumes=folder))
        (folder / "podman").chmod(0o755)
        monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")
        self.world = World.begin(folder / "world")
        unused = ("assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
        git(self.world.mesh, "rm", "-rq", *unused)
        self.directory = self.world.root("athens") / "var/lib/mesh/notes/data"
        self.deploy({MODULE: module("volume"), ASSIGNMENT: "{}\n", **self._another_service()})
        (unit,) = self.units()
        self.volume = folder / unit.name.removesuffix("-volume.service")
        self.volume.mkdir()
        (self.volume / "note").write_text("only copy")

    def _another_service(self) -> dict[str, str]:
        other = module(None).replace("module: notes", "module: other")
        return {"modules/other/module.yaml": other, "assignments/athens/other.yaml": "{}\n"}

    def deploy(self, files: dict[str, str | None], *, pull: bool = True):
        for path, text in files.items():
            if text is None:
                (self.world.mesh / path).unlink()
            else:
                self.world.write(path, text)
        self.world.commit_push()
        self.world.deploy()
        return self.world.pull("athens") if pull else None

    def units(self):
        return list(self.world.root("athens").rglob("*-volume.service"))

    def is_kept_in_volume(self) -> bool:
        is_reported = any(self.volume.name in each for each in self.world.pull("athens").remarks)
        return is_reported and bool(self.units()) and (self.volume / "note").exists()


@pytest.fixture
def site(tmp_path, monkeypatch):
    return Site(tmp_path, monkeypatch)


@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_volume_is_deleted_with_its_service(site, is_stopped):
    if is_stopped:
        site.deploy({ASSIGNMENT: "stopped: true\n"})
    site.deploy({ASSIGNMENT: None})
    assert not site.units() and not site.directory.exists()


def test_a_stopped_service_leaves_its_contents_in_the_directory(site):
    site.deploy({ASSIGNMENT: "stopped: true\n"})
    site.deploy({MODULE: module("directory")})
    site.deploy({ASSIGNMENT: None})
    assert (site.directory / "note").exists() and not site.units()
    assert not site.deploy({ASSIGNMENT: "{}\n"}).failed and (site.directory / "note").exists()


def test_a_refused_copy_keeps_the_volume(site):
    site.directory.mkdir(parents=True)
    (site.directory / "other").touch()
    assert site.deploy({MODULE: module("directory")}).failed
    site.deploy({ASSIGNMENT: None})
    assert site.is_kept_in_volume()


@pytest.mark.parametrize(
    "removal", [{ASSIGNMENT: None}, {MODULE: module(None)}], ids=["service", "requirement"]
)
def test_a_missed_deployment_keeps_the_volume(site, removal):
    site.deploy({MODULE: module("directory")}, pull=False)
    site.deploy(removal)
    assert site.is_kept_in_volume()
    site.deploy({MODULE: module("directory"), ASSIGNMENT: "{}\n"})
    assert (site.directory / "note").exists() and not site.units()


@pytest.mark.parametrize("is_missed", [False, True])
def test_a_move_keeps_the_contents(site, is_missed):
    site.deploy({ASSIGNMENT: "stopped: true\n"})
    site.deploy({MODULE: module("directory")}, pull=not is_missed)
    site.deploy({ASSIGNMENT: None, "assignments/sparta/notes.yaml": "stopped: true\n"})
    for _ in range(2):
        site.world.round()
    is_in_volume = site.units() and (site.volume / "note").exists()
    assert is_in_volume or (site.directory / "note").exists()
