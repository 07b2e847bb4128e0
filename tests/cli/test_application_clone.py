"""Commands in an application's clone use the mesh to which it was released."""

import json
import subprocess

import pytest

from gitmesh.app.remote.access import in_a_clone
from gitmesh.app.workspace.checkout import open_mesh, remembered_meshes
from gitmesh.app.workspace.origin import open_origin
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import FILES, commit, git, write_mesh


@pytest.fixture
def mesh(tmp_path, monkeypatch):
    commit(mesh := write_mesh(tmp_path / "mesh", FILES))
    git(mesh, "remote", "add", "origin", str(tmp_path / "origin.git"))
    commit(application := write_mesh(tmp_path / "shop", {"src/main.py": ""}))
    for name, folder in (("shop", mesh), ("shop-staging", mesh), ("old", tmp_path / "deleted")):
        git(application, "config", f"gitmesh.{name}.repo", str(folder))
    monkeypatch.chdir(application / "src")
    return mesh


def test_commands_find_the_mesh_and_name_it(mesh, tmp_path):
    done = gitmesh("set", "gitea", "env.A=1")
    assert done.exit_code == 0 and done.stderr.count(str(mesh)) == 1
    assert open_mesh(mesh).mesh.assignments["gitea@athens"].values["env.A"] == "1"
    assert gitmesh("check", "--revision=HEAD").exit_code == 0 and in_a_clone()
    assert open_origin(None, None, None, 0, False).url == str(tmp_path / "origin.git")


def test_several_meshes_need_a_choice(mesh, tmp_path):
    other = write_mesh(tmp_path / "other", FILES)
    git(tmp_path / "shop", "config", "gitmesh.shop-test.repo", str(other))
    done = gitmesh("set", "gitea", "env.A=1", "--format=json")
    error = json.loads(done.stdout)["error"]
    assert done.exit_code == 1 and "--repo" in error["command"] and not in_a_clone()
    assert str(mesh) in error["message"] and str(other) in error["message"]
    assert gitmesh("set", "gitea", "env.A=1", "--repo", other).exit_code == 0


def test_clones_of_one_mesh_count_as_the_newest_of_them(tmp_path, monkeypatch):
    application = tmp_path / "application"
    git(tmp_path, "init", "-q", application.name)
    for name, year in (("fresh", 2026), ("stale", 2025)):
        commit(clone := write_mesh(tmp_path / name, FILES))
        monkeypatch.setenv("GIT_COMMITTER_DATE", f"{year}-02-01T00:00:00Z")
        subprocess.run(
            [
                *("git", "-C", clone, "-c", "user.name=a", "-c", "user.email=a@b.c"),
                *("commit", "-qm", name, "--allow-empty"),
            ],
            check=True,
        )
        git(clone, "remote", "add", "origin", str(tmp_path / "origin.git"))
        git(application, "config", f"gitmesh.{name}.repo", str(clone))
    assert remembered_meshes(application) == [tmp_path / "fresh"]
    git(tmp_path / "stale", "remote", "set-url", "origin", str(tmp_path / "other.git"))
    assert len(remembered_meshes(application)) == 2
