"""The defaults of git 3.0: SHA-256, reftable, and no discovery of bare repositories."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.repo.git.run import RemoteError
from gitmesh.repo.git.transport import fetch, init_bare
from tests.ci.launchers import install_hooks
from tests.cli.mesh_setup import gitmesh
from tests.real import PROJECT, require
from tests.template import TEMPLATE
from tests.world import World, git

LIKE_3 = """\
#!/bin/sh
export GIT_DEFAULT_HASH="${{GIT_DEFAULT_HASH:-sha256}}"
export GIT_DEFAULT_REF_FORMAT="${{GIT_DEFAULT_REF_FORMAT:-reftable}}"
exec {git} -c safe.bareRepository=explicit "$@"
"""


@pytest.fixture
def world(tmp_path: Path) -> World:
    """A mesh whose origin was created by an older git and has both hooks."""
    (tmp_path / "world").mkdir()
    world = World.begin(tmp_path / "world", now=int(time.time()))
    install_hooks(world, tmp_path)
    return world


@pytest.fixture
def newer(world: World, tmp_path: Path) -> Iterator[None]:
    """Put a git with the 3.0 defaults on PATH. Debian's does not support reftable."""
    found = shutil.which("git", path=PROJECT / ".venv/forge/bin")
    require(found, "no git of this year is installed here (conda-forge: git)")
    (tmp_path / "bin").mkdir()
    program = tmp_path / "bin/git"
    program.write_text(LIKE_3.format(git=found))
    program.chmod(0o755)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
        git(tmp_path, "init", "-q", "unasked")
        assert (tmp_path / "unasked/.git/reftable").is_dir()
        yield


@pytest.mark.real
def test_a_push_is_checked_and_a_mesh_deployed_and_pulled(world: World, newer: None) -> None:
    git(world.bare, "--git-dir=.", "config", "--unset", "gitmesh.key")
    git(world.bare, "--git-dir=.", "refs", "migrate", "--ref-format=reftable")
    git(world.mesh, "refs", "migrate", "--ref-format=reftable")
    world.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    git(world.mesh, "commit", "-qam", "another name")
    git(world.mesh, "push", "-q", "origin", "main")
    assert world.deploy().seq == 1
    assert {each.stale for each in world.round().values()} == {""}
    assert world.deploy().pushed == ()
    (world.mesh / "assignments/sparta/postgres.yaml").unlink()
    git(world.mesh, "commit", "-qam", "broken")
    with pytest.raises(subprocess.CalledProcessError) as refused:
        git(world.mesh, "push", "origin", "main")
    assert "this commit does not resolve" in refused.value.stderr


def test_sha256_repository_is_rejected_with_a_conversion_command(tmp_path: Path) -> None:
    clone, own = tmp_path / "a mesh", tmp_path / "own.git"
    shutil.copytree(TEMPLATE, clone)
    git(clone, "init", "-q", "-b", "main", "--object-format=sha256")
    git(clone, "add", "-A")
    git(clone, "commit", "-qm", "a mesh")
    result = gitmesh("check", "--repo", clone)
    assert result.exit_code == 1 and "uses SHA-256 object names" in result.output
    subprocess.run(["bash", "-euc", result.output.partition("try: ")[2]], check=True, capture_output=True)
    again = tmp_path / "a mesh-sha1"
    git(again, "checkout", "-q", "main")
    assert gitmesh("check", "--repo", again).exit_code == 0
    init_bare(own)
    with pytest.raises(RemoteError, match="uses SHA-256 object names"):
        fetch(own, str(clone), ["refs/heads/main"])
    assert fetch(own, str(again), ["refs/heads/main"])
