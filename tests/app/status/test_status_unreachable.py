"""`gitmesh status` when the git host is down."""

from __future__ import annotations

import shutil

import pytest

from gitmesh.app.errors import CommandError
from gitmesh.app.status.query import read_status
from tests.world import World


@pytest.mark.integration
def test_error_names_the_node_that_hosts_git(world: World) -> None:
    shutil.rmtree(world.bare)
    world.write("assignments/delphi/gitmesh-git.yaml", "holds: [mesh-git]\n")
    with pytest.raises(CommandError, match=r"(?s)gitmesh what-if delphi.*gitmesh recover"):
        read_status(world.mesh)
    (world.mesh / "assignments/delphi/gitmesh-git.yaml").unlink()
    with pytest.raises(CommandError) as raised:
        read_status(world.mesh)
    assert "what-if" not in raised.value.message
