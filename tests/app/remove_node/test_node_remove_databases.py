"""Removing a node whose successor already runs the same database server."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.nodes.retirement import retire_node
from gitmesh.app.remove_node.removal import Removal
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.data.receipts import receipt_of
from gitmesh.core.model.transfer import Storage, TransferPhase, TransferProgress
from tests.cli.commands.test_node_remove import deploy
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G8")]
OLD, NEW = "postgres@sparta", "postgres@delphi"
CONSUMERS = ["gitea@athens", "gitea@delphi"]


def removal(world: World) -> Removal:
    return Removal.of(open_mesh(world.mesh).fetched(), "sparta", "delphi")


@pytest.fixture
def world(tmp_path: Path) -> World:
    """The first stage is deployed for sparta, whose server has a local and a remote consumer."""
    world = World.begin(tmp_path)
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.edit("nodes/sparta.yaml", ["public"], "sparta.example.org")
    world.write("assignments/sparta/gitea.yaml", "values: {web.name: other.example.org}\n")
    world.write("assignments/delphi/postgres.yaml", "{}\n")
    world.commit_push()
    assert not world.deploy().refusals
    deploy(world, removal(world).with_services_moved())
    return world


def test_databases_are_transferred_and_the_old_server_ends_with_its_node(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    moving = removal(world)
    specs = [each.spec for each in moving.checkout.record.transfers.values()]
    assert sorted(each.assignment for each in specs) == moving.affected == CONSUMERS
    for spec in specs:
        (part,) = (each for each in spec.parts if each.source.kind is Storage.DATABASE)
        assert (part.source.provider, part.target.provider) == (OLD, NEW)

    done = TransferProgress(phase=TransferPhase.DONE)
    receipts = [receipt_of(each, dict.fromkeys(each.nodes, done)) for each in specs]
    monkeypatch.setattr("gitmesh.deploy.confirmed_facts.new_receipts", lambda *_: receipts)
    world.deploy(world.pass_time(1))
    after = removal(world).without_unused_servers()
    deploy(world, after.with_files(retire_node(after, "sparta").changes))
    assert removal(world).checkout.record.holders["mesh-store"] == NEW


@pytest.mark.system
def test_cancel_returns_the_databases(world: World) -> None:
    deploy(world, removal(world).with_services_returned())
    assert removal(world).databases == {("gitea@athens", "database"): OLD, ("gitea@sparta", "database"): OLD}
