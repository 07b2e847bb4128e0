"""`gitmesh remove` needs no manual edit, and leaves none for the next change."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.cli.main import cli
from gitmesh.core.model.refusal import Code
from tests.cli.commands.test_rollback import GITEA, deploy, world
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

__all__ = ["world"]
pytestmark = [pytest.mark.integration, pytest.mark.rule("G3")]


@pytest.mark.system
def test_a_node_can_be_emptied_repeatedly(world: World) -> None:
    deploy(world, "remove gitea")
    assert not open_mesh(world.mesh).mesh.allow_drop
    deploy(world, "remove web@athens")
    git(world.mesh, "switch", "-qc", "topic")  # so that `add` does not wait
    added = gitmesh("add", "web@delphi", "--yes", "--repo", world.mesh)
    assert "web@delphi" in open_mesh(world.mesh, "HEAD").mesh.assignments, added.output
    git(world.mesh, "switch", "-q", "main")
    for command in ("assign redis athens", "remove redis", "assign web athens", "move web@athens delphi"):
        deploy(world, command)
    assert not open_mesh(world.mesh).mesh.allow_drop


def test_other_removals_are_not_confirmed(world: World) -> None:
    (world.mesh / GITEA).unlink()
    gitmesh("remove", "web@athens", "--repo", world.mesh)
    assert [each.code for each in open_mesh(world.mesh).resolve()[1]] == [Code.DROP_UNSAID]


def test_a_spread_does_not_bring_the_service_back(world: World) -> None:
    deploy(world, "stop web@athens", "remove web@athens")
    assert [each.node for each in open_mesh(world.mesh).assignments_of("web")] == ["sparta"]


def test_a_service_whose_key_staging_uses_is_not_removed(world: World) -> None:
    world.edit("modules/web/module.yaml", ["requires", "key"], {"module": "secret", "takes": "never"})
    world.write(
        "assignments/athens/test.yaml", "module: web\nenvironment: staging\nkeys-from: {key: web_athens}\n"
    )
    before = git(world.mesh, "status", "--porcelain")
    result = CliRunner().invoke(cli, ["remove", "web@athens", "--repo", str(world.mesh)])
    assert result.exit_code == 3 and "test@athens" in result.output
    assert git(world.mesh, "status", "--porcelain") == before
