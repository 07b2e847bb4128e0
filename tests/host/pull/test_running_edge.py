"""The edge's routes and guard while its container does not have the declared ports."""

from __future__ import annotations

from unittest.mock import create_autospec

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import Declaration
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.running_edge import with_running_edge
from tests.core.resolve.test_behind_proxy import ASSIGNMENT, behind
from tests.core.resolve.test_routes import resolved


def declare(proxy_port: int | None) -> Declaration:
    files = behind("192.0.2.7")
    files[ASSIGNMENT] = files[ASSIGNMENT].replace("place:", f"place: {{http: {proxy_port}}}")
    return build_declarations(resolved({}, files if proxy_port else {}))["delphi"]


@pytest.mark.parametrize(
    ("running", "declared", "may_restart", "guarded"),
    [
        (None, 8080, False, []),
        (8080, None, False, [8080]),
        (8080, 8081, False, [8080]),
        (8080, 8081, True, [8080, 8081]),
    ],
)
def test_routes_and_guard_follow_the_container(
    running: int | None, declared: int | None, may_restart: bool, guarded: list[int]
) -> None:
    node = create_autospec(LocalNode)
    node.applied_declaration.return_value = declare(running)
    edge = with_running_edge(node, declare(declared), may_restart=may_restart).assignments["caddy@delphi"]
    assert [each.port for each in edge.guards] == guarded
    assert ("behind-proxy" in edge.provides["route"].options) == (running is not None)
