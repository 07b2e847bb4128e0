"""A service's move holds only the callers that can keep running until its data has arrived."""

import pytest

from tests.core.called_services import API, API_MODULE, FILES, FRONT, FRONT_MODULE, module, resolved
from tests.core.plan.edited_mesh import merged
from tests.core.random_edits import node_file

pytestmark = pytest.mark.rule("B27")
DATA = {
    "requires": {"data": {"host": "directory"}},
    "containers": {"web": {"update": "stop-first", "mounts": {"/data": "data"}}},
}
NODES = {f"nodes/{name}.yaml": node_file(10 + n) for n, name in enumerate(("athens", "sparta", "delphi"))}
BASE = NODES | {API_MODULE: merged(FILES[API_MODULE], DATA)}
MOVED = {API: None, "assignments/delphi/api.yaml": FILES[API]}


def front(node, **settings):
    return {FRONT: None} | {f"assignments/{node}/front.yaml": FILES[FRONT] | settings}


def holds(given, *commits):
    """Return the callers that the API's transfer holds after each commit."""
    record, found = resolved(BASE | given).record, []
    for commit in commits:
        record = resolved(BASE | MOVED | commit, record).record
        found += (each.spec.holds for each in record.transfers.values() if each.spec.as_ == "api")
    return found


def test_caller_that_moves_or_is_new_starts_at_once():
    assert holds({}, front("delphi"), front("delphi")) == [(), ()]
    assert holds({FRONT: None}, {}, {}) == [(), ()]
    assert holds({}, {}, {}, front("delphi"), front("delphi")) == [("front@athens",)] * 2 + [()] * 2


def test_caller_that_cuts_over_with_its_service_is_held():
    assert holds(front("sparta"), front("delphi"), front("delphi")) == [("front@delphi",)] * 2


def test_running_service_that_becomes_a_caller_is_held():
    unrelated = {FRONT_MODULE: module("front", {})}
    assert holds(unrelated, unrelated, {}, {}) == [(), ("front@athens",), ("front@athens",)]


def test_running_replica_of_a_moving_caller_is_held():
    old, new = (front(node, replicas=["sparta"]) for node in ("athens", "delphi"))
    assert holds(old, new, new) == [("front@sparta",)] * 2
