"""Routine changes of services that call each other have no risk, so that they merge automatically."""

import pytest

from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.risks import RiskKind
from tests.core.called_services import (
    API,
    API_MODULE,
    FILES,
    FRONT,
    ROUTED,
    module,
    preview,
    replicated,
    resolved,
    staging,
)
from tests.core.plan.edited_mesh import merged
from tests.core.random_edits import node_file

pytestmark = pytest.mark.rule("G2")


def risks_of(given, *edits):
    """Return the risks of each edit, when they are deployed in turn."""
    old, found = resolved(given, resolved(given).record), []
    for edit in edits:
        given = given | edit
        new = resolved(given, old.record)
        found.append([(each.kind, each.subject, each.detail) for each in plan_mesh(old, new).risks])
        old = new
    return found


@pytest.mark.parametrize("update", ["start-first", None])
def test_release_of_a_called_service_is_routine(update):
    old, new = (
        {API_MODULE: merged(module("api", {}, tag=tag), {"containers": {"web": {"update": update}}})}
        for tag in (1, 2)
    )
    assert risks_of(old, new) == [[]]


@pytest.mark.parametrize("given", [{API: {"as": "api"}}, replicated()], ids=["single", "replicated"])
@pytest.mark.parametrize("is_running", [True, False])
def test_stop_of_a_called_service_names_its_running_callers(given, is_running):
    caller = {FRONT: {"as": "front", "stopped": not is_running}}
    (risks,) = risks_of(given | caller, {API: given[API] | {"stopped": True}})
    callers = [(RiskKind.PROVIDER_INTERRUPTED, "api@sparta", "front@athens")] if is_running else []
    assert risks == [(RiskKind.STOPPED, "api@sparta", ""), *callers]


def test_opening_updating_and_closing_a_preview_is_routine():
    opened, updated = (preview("front", 7, images={"web": f"pr-7@sha256:{e * 64}"}) for e in "ab")
    assert risks_of(staging("front") | staging("api"), opened, updated, dict.fromkeys(opened)) == [[], [], []]


def api(patch):
    return {API_MODULE: merged(module("api", {}), patch)}


@pytest.mark.parametrize("route", [{"scheme": "https"}, {"strip-path": True}])
def test_change_of_the_url_names_the_callers(route):
    old, new = (api({"requires": {"web": {"path": "/v1", **each}}}) for each in ({}, route))
    assert risks_of(old | {API: ROUTED}, new) == [
        [(RiskKind.PROVIDER_INTERRUPTED, "api@sparta", "front@athens")]
    ]


def test_another_port_of_a_called_service_is_routine():
    port = {"metrics": {"host": "port", "listens": 9000}}
    assert risks_of(
        {}, api({"requires": port, "containers": {"web": {"publish": ["metrics"]}}}), api({})
    ) == [[], []]


def test_renamed_node_or_moved_caller_interrupts_no_call():
    renamed = {
        "nodes/sparta.yaml": None,
        "nodes/thebes.yaml": node_file(11) | {"was": "sparta"},
        API: None,
        "assignments/sparta/wiki.yaml": None,
        "assignments/thebes/api.yaml": FILES[API],
    }
    moved = {FRONT: None, "assignments/thebes/front.yaml": FILES[FRONT]}
    for risks in risks_of({"nodes/sparta.yaml": node_file(11)}, renamed, moved):
        assert RiskKind.PROVIDER_INTERRUPTED not in [kind for kind, _, _ in risks]
