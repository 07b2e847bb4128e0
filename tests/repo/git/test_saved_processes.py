"""Answers that skip git equal git's own, and follow every write."""

import subprocess

import pytest

from gitmesh.repo.git.approved_commit import approved_commit
from gitmesh.repo.git.cached_tree import open_cached_tree
from gitmesh.repo.git.objects import set_refs, write_commit
from gitmesh.repo.git.ref_files import loose_refs, stored_commit
from gitmesh.repo.git.run import RepoError
from gitmesh.repo.git.transport import init_bare
from gitmesh.repo.git.tree import open_tree
from gitmesh.repo.load.last_record import last_record
from tests.world import git

DEPLOY = "refs/remotes/origin/deploy"


@pytest.fixture
def cache(tmp_path):
    init_bare(tmp_path)
    files = {"mesh.yaml": b"mesh: lab\n", "nodes/a.yaml": b"{}\n", "docs/a.md": b"text"}
    commit = write_commit(tmp_path, files, (), message="a", when=1, author="a")
    set_refs(tmp_path, dict.fromkeys(("refs/x/a", "refs/x/b/c", "refs/xy"), commit))
    return tmp_path, commit


def test_own_repository_is_read_without_git(cache, monkeypatch):
    folder, commit = cache
    expected = open_tree(folder, commit)
    monkeypatch.delattr(subprocess, "Popen")
    assert open_cached_tree(folder, commit) == expected
    assert loose_refs(folder, ["refs/x", "refs/none"]) == {"refs/x/a": commit, "refs/x/b/c": commit}


def test_packed_refs_and_damage_are_left_to_git(cache):
    folder, commit = cache
    (folder / "refs/xy").write_text("")
    assert loose_refs(folder, ["refs/xy"]) is None
    (folder / "refs/xy").unlink()
    git(folder, "pack-refs", "--all")
    assert loose_refs(folder, ["refs/x"]) is None
    blob = git(folder, "rev-parse", f"{commit}:mesh.yaml")
    (folder / "objects" / blob[:2] / blob[2:]).unlink()
    with pytest.raises(RepoError):
        open_cached_tree(folder, commit)


@pytest.mark.integration
def test_remembered_deploy_follows_the_ref(world, tmp_path):
    def read(clone):
        return approved_commit(clone, "deploy"), last_record(clone)[0]

    git(world.mesh, "fetch", "-q")
    git(world.mesh, "pack-refs", "--all")
    git(world.mesh, "worktree", "add", "-q", "--detach", str(tmp_path / "worktree"))
    old, before = git(world.mesh, "rev-parse", DEPLOY), read(world.mesh)
    assert stored_commit(world.mesh, DEPLOY) == old
    world.write("assignments/athens/redis.yaml", "{}\n")
    commit = world.commit_push()
    world.deploy()
    git(world.mesh, "fetch", "-q")
    approved, record = read(world.mesh)
    assert approved == commit and "redis@athens" in record.assignments
    assert read(tmp_path / "worktree") == (approved, record)
    git(world.mesh, "update-ref", DEPLOY, old)
    assert read(world.mesh) == read(tmp_path / "worktree") == before
