"""`gitmesh status` when the git host is down."""

from __future__ import annotations

import shutil

import pytest

from gitmesh.app.errors import CommandError
from gitmesh.app.status.published import fetch_published
from gitmesh.app.status.query import read_status
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.known_deployments import known_deployments
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

STORAGE = "s3:https://s3.example.org/hellas"


@pytest.mark.integration
def test_error_names_the_node_that_hosts_git(world: World) -> None:
    shutil.rmtree(world.bare)
    world.write("assignments/delphi/gitmesh-git.yaml", "holds: [mesh-git]\n")
    world.edit("mesh.yaml", ["backup"], {"url": STORAGE})
    commands = f"(?s)gitmesh what-if delphi.*gitmesh node add delphi.*gitmesh recover {STORAGE} "
    with pytest.raises(CommandError, match=commands):
        read_status(world.mesh)
    (world.mesh / "assignments/delphi/gitmesh-git.yaml").unlink()
    with pytest.raises(CommandError) as raised:
        read_status(world.mesh)
    assert "what-if" not in raised.value.message


@pytest.mark.integration
def test_commands_fall_back_to_the_newest_verified_deployment(world: World) -> None:
    git(world.mesh, "fetch", "-q")
    old = fetch_published(world.mesh, None).head.deploy.seq
    world.edit("nodes/athens.yaml", ["address"], "10.7.0.77")
    commit = world.commit_push()
    world.deploy()
    new = fetch_published(world.mesh, None).head.deploy.seq
    shutil.rmtree(world.bare)

    assert fetch_published(world.mesh, None).head.deploy.seq == new > old
    assert open_mesh(world.mesh).fetched("; offline").deployed_commit() == commit
    for command in ("status", "plan", "what-if"):
        assert f"deploy {new} from " in gitmesh(command, "--repo", world.mesh).output
    history = gitmesh("history", "--repo", world.mesh).stderr
    assert f"deploy {old} from " in history and f"deploy {new} from " in history

    cache = world.mesh / ".git/gitmesh/status.git"
    git(cache, "update-ref", "refs/heads/deploy", "refs/heads/main")  # has no signed deployment
    known = known_deployments(world.mesh, "deploy", open_mesh(world.mesh).files)
    assert [each.head.deploy.seq for each in known] == [old]
