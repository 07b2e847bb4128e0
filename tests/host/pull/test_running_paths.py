"""An earlier version of a service keeps its connections for as long as it runs."""

from unittest.mock import Mock

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.host.node.state import AppliedAssignment, Drain
from gitmesh.host.pull.guarded_specs import with_running_paths
from tests.core.resolve.test_isolation import gate
from tests.core.resolve.test_routes import resolved
from tests.whole_documents import declaration_blob

OLD_PORT, NEW_PORT = 8001, 8002


def connecting_to(port):
    return build_declarations(resolved({}, gate(connects=[f"node:athens:{port}"])))["sparta"]


@pytest.mark.parametrize(
    ("bundle", "draining", "ports"),
    [
        pytest.param("new", {}, {NEW_PORT}, id="updated"),
        pytest.param("old", {}, {OLD_PORT, NEW_PORT}, id="held or rolled back"),
        pytest.param("new", {"web": Drain(30, bundle="old")}, {OLD_PORT, NEW_PORT}, id="draining"),
        pytest.param("deleted", {}, {NEW_PORT}, id="missing bundle"),
    ],
)
def test_paths_follow_the_running_versions(bundle, draining, ports):
    node = Mock()
    node.state.accepted = {"old": {"declaration.json": declaration_blob(connecting_to(OLD_PORT))}}.get
    node.state.accepted_name.return_value = "new"
    applied = AppliedAssignment("applied", bundle=bundle, draining=draining)
    node.state.applied.return_value.assignments = {"gate@sparta": applied}
    spec = with_running_paths(node, connecting_to(NEW_PORT)).assignments["gate@sparta"]
    assert {each.port for each in spec.destinations if each.node == "athens"} == ports
