"""A member of a group that cannot stop must not leave the other members stopped."""

from __future__ import annotations

import pytest

from gitmesh.host.data.drivers import rsync
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.data.journal import VOLATILE
from gitmesh.host.node.data_lock import data_lock
from tests.cli.commands import test_node_remove
from tests.cli.commands.test_node_remove import OLD, SERVICES, deploy, removal, run_rounds, running_on
from tests.world import World

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("G8")]
world = test_node_remove.world


def test_failure_before_a_members_stop_restarts_the_others(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    deploy(world, removal(world).with_services_moved())
    run_rounds(world, 1)
    world.pull(OLD)
    assert set() < running_on(world, OLD) < SERVICES

    def fail(*_: object) -> int:
        raise TransferError("no port is free")

    monkeypatch.setattr(rsync, "start_daemon", fail)
    for home in world.root(OLD).glob(f"{VOLATILE}/*/rsync"):
        rsync.stop_daemon(home)
    run_rounds(world, 3)
    assert running_on(world, OLD) == SERVICES


def test_nothing_stops_if_a_member_that_was_due_is_busy(world: World) -> None:
    deploy(world, removal(world).with_services_moved())
    run_rounds(world, 1)
    for busy in ("page", "caddy"):
        with data_lock(world.root(OLD), f"{busy}_{OLD}"):
            world.pull(OLD)
        assert running_on(world, OLD) == SERVICES
