"""Rotations whose consumer or provider is stopped."""

from pathlib import Path

import pytest

from gitmesh.core.model.rotation import Phase
from tests.vault.rotation.rotation_mesh import OWNER, create_rotation_mesh, use_fake_servers
from tests.vault.rotation.test_power_cut import login_on

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


@pytest.mark.rule("D2", "G18")
def test_rotation_waits_for_a_stopped_provider_but_not_for_its_consumer(tmp_path: Path) -> None:
    rotated = create_rotation_mesh(tmp_path)
    world = rotated.world

    def declare(assignment: str, *, stopped: bool) -> None:
        world.edit(f"assignments/{assignment}.yaml", ["stopped"], stopped)
        world.commit_push()
        assert not world.deploy().refusals

    with use_fake_servers(rotated.servers):
        declare("athens/gitea", stopped=True)
        declare("sparta/postgres", stopped=True)
        rotated.ask(1)
        world.round()
        world.pull("delphi")
        assert rotated.phase() is Phase.ENSURE
        declare("sparta/postgres", stopped=False)
        for _ in range(4):
            world.round()
        assert rotated.phase() is Phase.CURRENT
        declare("athens/gitea", stopped=False)
        world.round()
        assert login_on(world.root("athens"), rotated.server) == f"{OWNER}_b"
