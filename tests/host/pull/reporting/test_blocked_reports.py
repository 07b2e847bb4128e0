"""Blocked connections cause a report only when the operator asks for one."""

from __future__ import annotations

import pytest

from gitmesh.core.model.heartbeat import HEARTBEAT_SECONDS
from gitmesh.core.model.isolation import BlockedConnection
from gitmesh.host.node.home import REPORT_REQUEST
from gitmesh.host.pull.reporting import send
from tests.host.pull.reporting.test_capacity import report_after_pull
from tests.world import World

pytestmark = pytest.mark.integration
BLOCKED = (BlockedConnection("caddy@delphi", "192.0.2.7", 22, "tcp"),)


def test_request_sends_blocked_connections_once(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    request = world.root("delphi") / REPORT_REQUEST
    before = report_after_pull(world, HEARTBEAT_SECONDS)
    request.touch()
    assert report_after_pull(world, 60) == before

    monkeypatch.setattr(send, "blocked_connections", lambda *_: BLOCKED)
    assert report_after_pull(world, 60) == before
    request.touch()
    requested = report_after_pull(world, 60)
    assert requested.blocked == BLOCKED
    assert report_after_pull(world, 60) == requested
