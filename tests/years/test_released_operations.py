"""Today's commands finish the move, rotation and purge that 0.2.0 began, before or after an upgrade."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.ids import node_of
from gitmesh.host.adapters.base import RejectedError
from gitmesh.host.node.state import APPLIED
from gitmesh.trust.secret import Secret
from tests.years.released import shop, unpack
from tests.years.released_mesh import ReleasedMesh, attempt_upgrade, running
from tests.years.scenarios import MOVED, MOVING, PURGED, ROTATING, SCENARIOS, UNFINISHED, data_directory

pytestmark = [pytest.mark.integration, pytest.mark.real, pytest.mark.in_process_git]

PASSWORD = "APP__DB__PASSWD__FILE"


@pytest.fixture
def house(tmp_path: Path) -> Iterator[ReleasedMesh]:
    with running(unpack(UNFINISHED, tmp_path, SCENARIOS)) as mesh:
        yield mesh


def former_login(house: ReleasedMesh) -> tuple[str, Secret]:
    """Return the login that the rotation replaces, which must still work."""
    application = shop(house.world, ROTATING)
    assert application.kept() == {ROTATING}
    return application.login(), application.secrets()[PASSWORD]


def finish_operations(house: ReleasedMesh) -> None:
    for node in house.nodes:  # they report today's version before today's controller runs
        house.pull(node)
    house.settle()
    house.see_through()  # copies the directory and confirms the move, as status says
    house.run("purge", "o1", "o2", "--done")
    house.merge("Remove the purge requests")


def assert_finished(house: ReleasedMesh, login: tuple[str, Secret]) -> None:
    world, record = house.world, open_mesh(house.world.mesh).record
    assert shop(world, MOVED).kept() == {MOVING}
    assert not record.of(MOVED).moving
    assert [(each.node, each.kind) for each in record.orphans.values()] == [(node_of(MOVING), "directory")]
    assert (data_directory(world, MOVING) / "kept" / MOVING).exists()

    assert shop(world, ROTATING).kept() == {ROTATING}
    with pytest.raises(RejectedError):
        shop(world, ROTATING).session(*login)

    assert not record.purging and not data_directory(world, PURGED).exists()
    with shop(world, ROTATING).session() as session:
        assert not session.run("SELECT 1 FROM pg_database WHERE datname = 'blog_athens'")


def test_operations_are_finished_and_the_upgrade_then_restarts_nothing(house: ReleasedMesh) -> None:
    login = former_login(house)
    assert data_directory(house.world, PURGED).exists()
    finish_operations(house)
    assert_finished(house, login)

    containers = house.containers()
    assert attempt_upgrade(house)["result"] == "upgraded"
    assert containers and house.containers() == containers
    assert_finished(house, login)


def test_upgrade_during_the_operations_loses_nothing_and_claims_no_success(house: ReleasedMesh) -> None:
    """The command may stop at any stage, but the moving service is down until its data is copied."""
    world, login = house.world, former_login(house)
    server = {path: file for path, file in house.containers().items() if "postgres@sparta" in path.parts}
    assert attempt_upgrade(house)["result"] != "upgraded" and house.exit_code != 0
    assert server and server.items() <= house.containers().items()
    assert shop(world, ROTATING).kept() == {ROTATING}
    assert house.states()[MOVED]["state"] != APPLIED

    finish_operations(house)
    assert attempt_upgrade(house)["result"] == "upgraded"
    assert_finished(house, login)
