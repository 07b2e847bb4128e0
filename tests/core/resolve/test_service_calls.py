"""One service requires another through the contract `http-service`."""

import json
import re

import pytest

from gitmesh.catalogue.bundled import release_files
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode
from gitmesh.core.model.isolation import Destination
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.revision import copy_digest
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.risks import RiskKind
from gitmesh.core.resolve.resolver import resolve
from gitmesh.core.resolve.service_calls import admitted_environment_warnings
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.cache import Cache
from tests.cli.small_mesh import FILES as SMALL
from tests.core.random_edits import node_file

pytestmark = pytest.mark.rule("B27")
API, FRONT = "assignments/sparta/api.yaml", "assignments/athens/front.yaml"
API_MODULE, FRONT_MODULE = "modules/api/module.yaml", "modules/front/module.yaml"
CALL = {"module": "http-service"}
OPTIONAL_ROUTE = {"module": "route", "upstream": "${http:address}", "optional": True}
ROUTED = {"uses": ["web"], "values": {"web.name": "api.example.org"}}
CACHE = Cache()


def module(name, requires, env=(), tag=1):
    image = f"ghcr.io/example/{name}:{tag}@sha256:{str(tag) * 64}"
    web = {"image": image, "http": "8000/health", "update": "start-first", "env": dict(env)}
    return {"module": name, "requires": {"web": OPTIONAL_ROUTE, **requires}, "containers": {"web": web}}


def caller(field="url", name="front", calls="api", **asks):
    return module(name, {calls: CALL | asks}, {"API": f"${{{calls}:{field}}}"})


FILES = {
    **{
        path: re.sub(r"(?m)^(    image: [^@\s]+)$", rf"\1@sha256:{'0' * 64}", blob.decode())
        for path, blob in release_files().items()
        if path.startswith(("contracts/", "modules/caddy/", "modules/sso/", "modules/gitmesh-vault/"))
    },
    "mesh.yaml": SMALL["mesh.yaml"] + "gitmesh: '0.7.0'\ndomain: example.org\nisolation: enforce\n",
    "nodes/sparta.yaml": {"address": "10.7.0.12"},
    "nodes/delphi.yaml": {"address": "10.7.0.13"},
    "nodes/athens.yaml": {"address": "10.7.0.11"},
    "assignments/athens/gitmesh-vault.yaml": {"holds": ["mesh-vault"]},
    "assignments/athens/caddy.yaml": {
        "shared": True,
        "holds": ["mesh-edge"],
        "values": {"acme": "a@example.org"},
    },
    API_MODULE: module("api", {}),
    FRONT_MODULE: caller(),
    API: {"as": "api"},
    FRONT: {"as": "front"},
    # An unrelated site on the caller's own node must never be chosen.
    "modules/blog/module.yaml": module("blog", {}),
    "assignments/athens/blog.yaml": {"as": "blog"},
    "modules/wiki/module.yaml": module("wiki", {}),
    "assignments/sparta/wiki.yaml": {},
}
SIGN_ON = {"assignments/athens/sso.yaml": {"values": {"web.name": "sso.example.org"}}}


def resolved(changes=None, record=EMPTY, refused=()):
    files = {path: each for path, each in (FILES | (changes or {})).items() if each is not None}
    blobs = {
        path: (each if isinstance(each, str) else json.dumps(each)).encode() for path, each in files.items()
    }
    mesh, refusals = load(blobs, CACHE)
    resolution = resolve(mesh, record)
    refusals += resolution.refusals
    assert [each.code for each in refusals] == list(refused), refusals
    return resolution


def specs(resolution):
    return {id_: e for node in build_declarations(resolution).values() for id_, e in node.assignments.items()}


def address(resolution, id_="front@athens"):
    return specs(resolution)[id_].containers["web"].env["API"]


def paths(resolution, id_="front@athens"):
    return [each for each in specs(resolution)[id_].connects if each.module != id_.partition("@")[0]]


def restarted(old, new):
    plans = (each for node in plan_mesh(old, new).nodes.values() for each in node)
    return {each.assignment for each in plans for step in each.steps if step.verb is Verb.RECREATE}


def risks(old, new, kind):
    return [(e.subject, e.detail, e.others) for e in plan_mesh(old, new).risks if e.kind is kind]


def staging(name, node="athens", **settings):
    return {f"assignments/{node}/{name}-staging.yaml": {"module": name, "environment": "staging", **settings}}


def preview(name, number, **settings):
    disposable = {"of": f"{name}-staging", "expires": "2027-01-08T12:00:00Z"}
    return {f"assignments/athens/{name}-staging-pr-{number}.yaml": {"disposable": disposable, **settings}}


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


def replicated(**values):
    return {API: ROUTED | {"replicas": ["delphi"], "values": ROUTED["values"] | values}}


def test_replicated_service_is_called_through_its_route_at_the_edge():
    resolution = resolved(replicated())
    assert address(resolution) == "https://api.example.org"
    assert specs(resolution)["front@athens"].hosts == {"api.example.org": "10.7.0.11"}
    assert paths(resolution) == []
    single = resolved({API: ROUTED})
    kinds = {each.kind for each in plan_mesh(single, resolved(replicated(), single.record)).risks}
    assert kinds - {RiskKind.REPLICA_ADDED} == {RiskKind.CALLS_ROUTED}


@pytest.mark.parametrize(("node", "warnings"), [("athens", 1), ("sparta", 0)])
def test_allow_list_that_admits_staging_with_a_caller_gets_a_warning(node, warnings):
    resolution = resolved(replicated(**{"web.allow": ["10.89.0.0/16"]}) | staging("blog", node))
    assert len([*admitted_environment_warnings(resolution.reader)]) == warnings


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({API: {"replicas": ["delphi"]}}, Code.REPLICA_UNSAFE),
        (replicated() | {FRONT_MODULE: caller("address")}, Code.REPLICA_UNSAFE),
        (replicated(**{"web.sign-in": True}) | SIGN_ON, Code.REPLICA_UNSAFE),
        (replicated(**{"web.allow": ["192.0.2.0/24"]}), Code.ROUTE_BAD),
        (replicated(**{"web.name": "api.home.arpa"}), Code.ISSUER_UNTRUSTED),
        ({"mesh.yaml": FILES["mesh.yaml"].replace("0.7.0", "0.6.0")}, Code.RELEASE_NEEDED),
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
