"""The advice for a full disk works if that disk holds git."""

import shutil
import time

import pytest

from gitmesh.app.publish.publisher import _FULL_HOST_ADVICE
from tests.cli.mesh_setup import gitmesh
from tests.small_disk import fill, mount_small_disk, with_private_mounts
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.rule("E2")]


@with_private_mounts
def test_purge_says_how_to_get_the_space_for_its_commit(tmp_path):
    def purge(*words):
        return gitmesh("purge", *words, "--repo", world.mesh)

    world = World.begin(tmp_path, int(time.time()))
    world.commit_push()
    world.deploy()
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    world.edit("mesh.yaml", ["allow", "drop"], ["athens"])
    world.commit_push()
    assert not world.deploy().refusals
    git(world.mesh, "fetch", "-q")
    mount_small_disk(world.bare)
    (reserve := world.bare / "gitmesh-reserve").mkdir()
    (reserve / "0").write_bytes(bytes(4 << 20))
    fill(world.bare)

    assert "o1" in purge().stdout
    failed = purge("o1", "--pr", "--yes")
    assert failed.exit_code == 1 and _FULL_HOST_ADVICE.splitlines()[0] in " ".join(failed.output.split())
    shutil.rmtree(reserve)
    before = git(world.bare, "for-each-ref")
    purge("o1", "--pr", "--yes")
    assert git(world.bare, "for-each-ref") != before
