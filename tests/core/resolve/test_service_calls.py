"""One service requires another through the contract `http-service`."""

import re

import pytest

from gitmesh.catalogue.bundled import release_files
from gitmesh.core.model.codec import encode
from gitmesh.core.model.isolation import Destination
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.revision import copy_digest
from gitmesh.core.model.route import PODMAN_POOL
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.risks import RiskKind
from tests.core.called_services import (
    API,
    API_MODULE,
    CALL,
    FILES,
    FRONT,
    FRONT_MODULE,
    ROUTED,
    SIGN_ON,
    address,
    caller,
    module,
    paths,
    preview,
    replicated,
    resolved,
    restarted,
    risks,
    specs,
    staging,
)
from tests.core.random_edits import node_file

pytestmark = pytest.mark.rule("B27")


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("url", "http://sparta.hellas.internal:31000"),
        ("address", "sparta.hellas.internal:31000"),
        ("host", "sparta.hellas.internal"),
        ("port", "31000"),
    ],
)
def test_caller_gets_the_address_of_a_service_without_a_route_and_only_that_path(field, value):
    resolution = resolved({FRONT_MODULE: caller(field)})
    assert address(resolution) == value
    assert paths(resolution) == [Destination("sparta", 31000, "tcp", "api")]
    assert paths(resolution, "api@sparta") == paths(resolution, "blog@athens") == []


@pytest.mark.parametrize(("is_stripped", "suffix"), [(False, ":31000/v1"), (True, ":31000")])
def test_url_keeps_the_prefix_that_the_service_sees_through_its_route(is_stripped, suffix):
    values = ROUTED["values"] | {"web.path": "/v1", "web.strip-path": is_stripped}
    assert address(resolved({API: ROUTED | {"values": values}})).endswith(suffix)


def test_ask_or_pin_names_a_service_other_than_the_requirement():
    for changes in {FRONT_MODULE: caller(service="blog")}, {FRONT: {"pins": {"api": "blog@athens"}}}:
        assert resolved(changes).bindings["front@athens", "api"].by == "blog@athens"
    resolved({FRONT_MODULE: caller(calls="billing")}, refused=[Code.NO_PROVIDER])
    indirect = caller(service="${name:value}")
    indirect["requires"]["name"] = {"operator": {"type": "string"}, "default": "blog"}
    resolved({FRONT_MODULE: indirect}, refused=[Code.NO_PROVIDER])
    resolved({FRONT: {"pins": {"api": "gitmesh-vault@athens"}}}, refused=[Code.PIN_BAD])


def test_service_calls_several_others():
    several = module("front", {"api": CALL, "blog": CALL, "again": CALL | {"service": "api"}})
    assert sorted(each.module for each in paths(resolved({FRONT_MODULE: several}))) == ["api", "blog"]


def test_first_caller_and_a_release_leave_the_other_service_alone():
    alone = resolved({FRONT: None})
    called = resolved({}, alone.record)
    before, after = (copy_digest(encode(specs(each)["api@sparta"])) for each in (alone, called))
    assert before == after and not restarted(alone, called)
    assert risks(alone, called, RiskKind.CONNECTS) == [("front@athens", "api@sparta", ())]

    released = resolved({API_MODULE: module("api", {}, tag=2)}, called.record)
    assert restarted(called, released) == {"api@sparta"}
    assert not plan_mesh(called, released).risks


def test_caller_follows_a_move():
    old = resolved()
    new = resolved({API: None, "assignments/delphi/api.yaml": FILES[API]}, old.record)
    assert address(new) == "http://delphi.hellas.internal:31000"
    assert paths(new) == [Destination("delphi", 31000, "tcp", "api")]
    assert "front@athens" in restarted(old, new)
    assert risks(old, new, RiskKind.PROVIDER_INTERRUPTED) == [("api@delphi", "front@athens", ())]
    assert not risks(old, new, RiskKind.CONNECTS) and not risks(old, new, RiskKind.ADDRESS_GONE)


def with_data(document):
    web = document["containers"]["web"] | {"update": "stop-first", "mounts": {"/data": "data"}}
    requires = document["requires"] | {"data": {"host": "directory"}}
    return document | {"requires": requires, "containers": {"web": web}}


@pytest.mark.parametrize(("front_node", "holds"), [("athens", ("front@athens",)), ("sparta", ())])
def test_caller_keeps_the_old_address_while_data_is_copied_unless_it_moves_too(front_node, holds):
    nodes = {f"nodes/{name}.yaml": node_file(10 + n) for n, name in enumerate(("athens", "sparta", "delphi"))}
    base = nodes | {path: with_data(FILES[path]) for path in (API_MODULE, FRONT_MODULE)}
    moves = {API: None, FRONT: None, "assignments/delphi/api.yaml": FILES[API]}
    moves[f"assignments/{front_node}/front.yaml"] = FILES[FRONT]
    transfers = resolved(base | moves, resolved(base).record).record.transfers.values()
    assert [each.spec.holds for each in transfers if each.spec.assignment == "api@delphi"] == [holds]


def test_service_in_use_cannot_be_removed():
    record = resolved().record
    resolved({API: None}, record, refused=[Code.PROVIDER_IN_USE])
    resolved({API: None, FRONT: None}, record)


def test_two_services_call_each_other():
    resolution = resolved({API_MODULE: caller(name="api", calls="front")})
    assert [each.module for id_ in ("api@sparta", "front@athens") for each in paths(resolution, id_)] == [
        "front",
        "api",
    ]
    assert not any(each.needs for id_, each in specs(resolution).items() if id_.startswith(("api", "front")))


def test_staging_calls_staging():
    id_ = "front-staging@athens"
    resolved(staging("front"), refused=[Code.ENVIRONMENT_CROSSED])
    pinned = staging("front", pins={"api": "api@sparta"})
    resolved(pinned | staging("api"), refused=[Code.ENVIRONMENT_CROSSED])
    shared = {API: {"shared": True}}
    assert resolved(staging("front") | shared).bindings[id_, "api"].by == "api@sparta"

    both = resolved(staging("front") | staging("api") | shared)
    assert [each.module for each in paths(both, id_)] == ["api-staging"]
    assert [each.module for each in paths(both)] == ["api"]


@pytest.mark.parametrize("pins", [{}, {"api": "api-staging@athens"}])
def test_preview_prefers_the_preview_with_its_number_while_that_is_open(pins):
    base = staging("front", pins=pins) | staging("api") | preview("front", 7) | preview("api", 8)
    closed = {"purges.yaml": ["preview.api-staging-pr-7"]}
    old = resolved(base)
    for changes, expected in (preview("api", 7), "api-staging-pr-7"), (closed, "api-staging"):
        new = resolved(base | changes, old.record)
        assert [each.module for each in paths(new, "front-staging-pr-7@athens")] == [expected]
        assert [each.module for each in paths(new, "front-staging@athens")] == ["api-staging"]
        assert not risks(old, new, RiskKind.CONNECTS)
        old = new


def test_only_a_preview_can_pin_a_preview_and_that_does_not_keep_it_open():
    pin, base = {"pins": {"api": "api-staging-pr-8@athens"}}, staging("api") | preview("api", 8)
    resolved(base | staging("front", **pin), refused=[Code.PIN_BAD])
    callers, key = staging("front") | preview("front", 7, **pin), ("front-staging-pr-7@athens", "api")
    opened = resolved(base | callers)
    assert opened.bindings[key].by == "api-staging-pr-8@athens"
    assert resolved(staging("api") | callers, opened.record).bindings[key].by == "api-staging@athens"


def test_caller_passes_the_guard_of_a_protected_route():
    protected = ROUTED | {"values": ROUTED["values"] | {"web.allow": ["192.0.2.0/24"]}}
    declared = specs(resolved({API: protected, FRONT: None, "assignments/delphi/front.yaml": {}}))
    assert [each.sources for each in declared["api@sparta"].guards] == [("10.7.0.11", "10.7.0.13")]
    assert [(each.address, each.port) for each in declared["front@delphi"].guards] == [("10.7.0.12", 31000)]


def test_replicated_service_is_called_through_its_route_at_the_edge():
    resolution = resolved(replicated())
    assert address(resolution) == "https://api.example.org"
    assert specs(resolution)["front@athens"].hosts == {"api.example.org": "10.7.0.11"}
    assert paths(resolution) == []
    single = resolved({API: ROUTED})
    kinds = {each.kind for each in plan_mesh(single, resolved(replicated(), single.record)).risks}
    assert kinds - {RiskKind.REPLICA_ADDED} == {RiskKind.CALLS_ROUTED}


def private(*allow, **settings):
    return {API: replicated(**{"web.allow": list(allow)})[API] | settings}


AT_EDGE = private(PODMAN_POOL)
REMOTE = private("10.7.0.13/32") | {FRONT: None, "assignments/delphi/front.yaml": {}}
CADDY = "assignments/athens/caddy.yaml"
POSTGRES = {
    path: re.sub(r"(?m)^(    image: [^@\s]+)$", rf"\1@sha256:{'0' * 64}", blob.decode())
    for path, blob in release_files().items()
    if path.startswith("modules/postgres/")
}


@pytest.mark.parametrize(
    ("changes", "neighbour"),
    [
        (AT_EDGE | staging("blog"), "athens/blog-staging"),
        (REMOTE | staging("blog", "delphi"), "delphi/blog-staging"),
        (REMOTE | staging("blog", "sparta", replicas=["delphi"]), "sparta/blog-staging"),
        (AT_EDGE | staging("blog", stopped=True) | preview("blog", 7), "athens/blog-staging-pr-7"),
        (
            private(PODMAN_POOL, "10.7.0.12") | {FRONT: {"replicas": ["sparta"]}} | staging("blog", "sparta"),
            "sparta/blog-staging",
        ),
        (
            AT_EDGE | {CADDY: FILES[CADDY] | {"replicas": ["delphi"]}} | staging("blog", "delphi"),
            "delphi/blog-staging",
        ),
        (REMOTE | private(PODMAN_POOL, "10.7.0.13") | staging("blog"), "athens/blog-staging"),
        (private("10.0.0.0/8") | staging("blog", "sparta"), "sparta/blog-staging"),
    ],
    ids=[
        "edge",
        "other node",
        "its replica",
        "preview",
        "caller's replica",
        "second edge",
        "former caller's node",
        "wide range",
    ],
)
def test_staging_is_refused_where_a_private_route_must_admit_a_caller(changes, neighbour):
    (refusal,) = resolved(changes, refused=[Code.ENVIRONMENT_CROSSED]).refusals
    assert refusal.at.file == f"assignments/{neighbour}.yaml"


@pytest.mark.parametrize(
    "changes",
    [
        AT_EDGE | staging("blog", "sparta"),
        REMOTE | staging("blog"),
        AT_EDGE | staging("blog", stopped=True),
        AT_EDGE | staging("blog", shared=True),
        AT_EDGE | POSTGRES | staging("postgres"),
        private(PODMAN_POOL, shared=True) | staging("blog"),
        private("192.0.2.0/24", replicas=[]) | staging("blog"),
        replicated() | staging("blog"),
        AT_EDGE | staging("blog") | {"mesh.yaml": FILES["mesh.yaml"].replace("enforce", "report")},
        staging("front") | staging("api", "sparta", **AT_EDGE[API]),
    ],
    ids=[
        *("other node", "edge without a caller", "stopped", "shared neighbour", "database", "shared API"),
        *("no replicas", "public", "not enforced", "production beside staging's caller"),
    ],
)
def test_private_route_accepts_other_neighbours(changes):
    resolved(changes)


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({API: {"replicas": ["delphi"]}}, Code.REPLICA_UNSAFE),
        (replicated() | {FRONT_MODULE: caller("address")}, Code.REPLICA_UNSAFE),
        (replicated(**{"web.sign-in": True}) | SIGN_ON, Code.REPLICA_UNSAFE),
        (replicated(**{"web.allow": ["192.0.2.0/24"]}), Code.ROUTE_BAD),
        (replicated(**{"web.name": "api.home.arpa"}), Code.ISSUER_UNTRUSTED),
    ],
)
def test_call_that_would_fail_is_refused(changes, code):
    resolved(changes, refused=[code])
    resolved(changes | {FRONT: None})


def test_mesh_keeps_its_own_contract_of_that_name():
    contract = {"contract": "http-service", "about": "Ours.", "fields": {"url": {"type": "string"}}}
    own = module("blog", {}) | {"provides": {"http-service": {"serves": {"url": "ours"}}}}
    changes = {"contracts/http-service.yaml": contract, "modules/blog/module.yaml": own}
    assert address(resolved(changes)) == "ours"


@pytest.mark.parametrize(
    ("change", "is_risk"),
    [
        ({API: None, "assignments/delphi/api.yaml": FILES[API]}, True),
        ({API: FILES[API] | {"place": {"http": 31500}}}, True),
        ({API: None}, True),
        ({API: None, FRONT: FILES[FRONT] | {"connects": ["blog"]}}, False),
        ({API_MODULE: module("api", {}, tag=2)}, False),
    ],
)
def test_plan_names_the_callers_of_a_literal_address(change, is_risk):
    literal = {FRONT_MODULE: module("front", {}), FRONT: FILES[FRONT] | {"connects": ["api", "blog"]}}
    old = resolved(literal)
    found = risks(old, resolved(literal | change, old.record), RiskKind.ADDRESS_GONE)
    assert found == [("api@sparta", "", ("front@athens",))] * is_risk
