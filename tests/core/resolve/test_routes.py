"""Route options: their refusals, and what the edge and the guarded nodes are told."""

from __future__ import annotations

import json
from functools import cache

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.declare.inputs import affected_nodes, digest_inputs, select_nodes
from gitmesh.core.model.declaration import ConsumerSpec, GuardSpec, SiteSpec
from gitmesh.core.model.health_hosts import host_at_local_edge
from gitmesh.core.model.record import EMPTY, Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.review import changed_values
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from tests.template import TEMPLATE

CONTAINER = f"containers: {{main: {{image: 'example.org/a:1@sha256:{'0' * 64}', publish: [http]}}}}\n"
APP = f"""\
module: app
requires:
  http:    {{host: port, listens: 80}}
  web:     {{module: route, upstream: '${{http:address}}'}}
  scraped: {{module: scrape, optional: true, address: '${{http:address}}'}}
provides: {{api: {{serves: {{address: '${{http:address}}'}}}}}}
{CONTAINER}"""
GATE = f"""\
module: gate
requires:
  http: {{host: port, listens: 80}}
  api:  {{module: api, optional: true}}
provides: {{forward-auth: {{serves: {{address: '${{http:address}}'}}}}, scrape: {{serves: {{}}}}}}
{CONTAINER}"""
GATE_FILE = "assignments/sparta/gate.yaml"


@cache
def base() -> dict[str, str]:
    patterns = ("mesh.yaml", "nodes/*", "contracts/*", "modules/caddy/*", "assignments/*/caddy.yaml")
    found = (each for pattern in patterns for each in TEMPLATE.glob(pattern))
    return {str(each.relative_to(TEMPLATE)): each.read_text() for each in found} | {
        "contracts/api.yaml": "contract: api\nfields: {address: {type: string}}\n",
        "modules/app/module.yaml": APP,
        "modules/gate/module.yaml": GATE,
        GATE_FILE: "{}\n",
    }


def assignment(options: dict[str, object], **more: object) -> str:
    values = {f"web.{key}": each for key, each in ({"name": "app.example.org"} | options).items()}
    return json.dumps({"values": values, **more})


def resolved(
    options: dict[str, object], files: dict[str, str] | None = None, record: Record = EMPTY, **more: object
) -> Resolution:
    """Resolve a mesh in which `app@athens` has these route options. Empty `files` are removed."""
    texts = base() | {"assignments/athens/app.yaml": assignment(options, **more)} | (files or {})
    mesh, refusals = load({path: text.encode() for path, text in texts.items() if text})
    assert not refusals
    return resolve(mesh, record)


def codes(resolution: Resolution) -> list[Code]:
    return [each.code for each in resolution.refusals]


def at_edge(resolution: Resolution) -> ConsumerSpec:
    assert not resolution.refusals
    return build_declarations(resolution)["delphi"].assignments["caddy@delphi"].provides["route"].consumers[0]


def test_assignment_overrides_the_modules_defaults() -> None:
    module = {"modules/app/module.yaml": APP.replace("route,", "route, sign-in: true, public-paths: [/api],")}
    route = at_edge(resolved({}, module))
    assert (route.asks["public-paths"], route.asks["sign-in-server"]["by"]) == (["/api"], "gate@sparta")
    route = at_edge(resolved({"sign-in": False, "public-paths": []}, module))
    assert (sorted(route.asks), route.guarded) == (["name", "scheme", "upstream"], ())


def test_url_and_sign_in_follow_the_routes_addresses() -> None:
    reader = resolved({"path": "/a/b", "sign-in": True, "aliases": ["B.example.org."]}).reader
    assert reader.field("app@athens", "web", "url") == "https://app.example.org/a/b"
    assert reader.field("app@athens", "web-sign-in", "names") == ["app.example.org", "b.example.org"]


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"groups": ["staff"]}, Code.ROUTE_BAD),
        ({"aliases": ["*.example.org"]}, Code.ROUTE_BAD),
        ({"name": "*.example.org"}, Code.VALUE_TYPE),
        ({"redirects": ["APP.example.org"]}, Code.NAME_HELD),
        ({"allow": ["10.0.0.1/8"]}, Code.VALUE_TYPE),
        ({"path": "/a/.."}, Code.VALUE_TYPE),
        ({"public-paths": [""]}, Code.VALUE_TYPE),
        ({"sign-in": "yes"}, Code.VALUE_TYPE),
        ({"sign-in": True, "aliases": 1}, Code.VALUE_TYPE),
    ],
)
def test_unusable_option_is_refused(options: dict[str, object], code: Code) -> None:
    assert codes(resolved(options)) == [code]


def test_sign_in_is_refused_unless_it_can_be_enforced() -> None:
    caddy = "modules/caddy/module.yaml"
    for files, code in (
        ({GATE_FILE: ""}, Code.NO_PROVIDER),
        ({"modules/app/module.yaml": APP.replace("{api:", "{forward-auth:")}, Code.ROUTE_BAD),
        (
            dict.fromkeys((GATE_FILE, "modules/gate/module.yaml", "contracts/forward-auth.yaml"), ""),
            Code.NO_PROVIDER,
        ),
        ({caddy: base()[caddy].partition("    provisioner:")[0]}, Code.ROUTE_BAD),
    ):
        assert codes(resolved({"sign-in": True}, files)) == [code]


def test_access_control_is_refused_if_the_admin_api_is_on_a_port() -> None:
    caddy = "modules/caddy/module.yaml"
    files = {caddy: base()[caddy].replace("at: config", "at: metrics")}
    for options in ({"sign-in": True}, {"allow": ["192.0.2.7"]}):
        (refusal,) = resolved(options, files).refusals
        assert (refusal.code, refusal.answers[0].command) == (
            Code.ROUTE_BAD,
            "gitmesh catalogue update caddy",
        )
    assert not resolved({"aliases": ["b.example.org"]}, files).refusals


def test_groups_are_declared_as_the_sign_in_server_names_them() -> None:
    options = {"sign-in": True, "groups": ["Family", "group:staff"]}
    assert at_edge(resolved(options)).asks["groups"] == options["groups"]
    files = {"modules/gate/module.yaml": GATE.replace("{address:", "{group-prefix: 'group:', address:")}
    assert at_edge(resolved(options, files)).asks["groups"] == ["group:family", "group:staff"]


def test_plan_shows_changed_access_lists() -> None:
    old = resolved({"sign-in": True, "groups": ["staff"]})
    new = resolved({"sign-in": True, "public-paths": ["/api"]})
    assert [(each.subject, each.old, each.new) for each in changed_values(old, new, ["app@athens"])] == [
        ("app@athens.web.groups", '["staff"]', "[]"),
        ("app@athens.web.public-paths", "[]", '["/api"]'),
    ]


def test_sign_in_server_changes_only_with_a_pin() -> None:
    record, second = resolved({"sign-in": True}).record, {"assignments/athens/gate.yaml": "{}"}
    assert codes(resolved({"sign-in": True}, second, record)) == [Code.PROVIDER_CHANGED]
    pins = {"web-sign-in": "gate@athens"}
    assert (
        at_edge(resolved({"sign-in": True}, second, record, pins=pins)).asks["sign-in-server"]["by"]
        == "gate@athens"
    )
    assert not at_edge(resolved({}, second, record, pins=pins)).guarded


@pytest.mark.rule("B9")
@pytest.mark.parametrize(
    ("other", "overlaps"),
    [
        ({"path": "/api"}, False),
        ({"path": "/Push"}, True),
        ({"name": "b.example.org", "redirects": ["app.example.org"]}, True),
        ({"name": "b.example.org", "aliases": ["*.example.org"]}, True),
        ({"name": "b.example.net", "aliases": ["*.example.net", "*.app.example.org"]}, False),
    ],
)
def test_routes_cannot_overlap(other: dict[str, object], overlaps: bool) -> None:
    module = APP.replace("route,", "route, paths: {/push/a: '${http:address}'},")
    for first, second in (({}, other), (other, {})):
        files = {"modules/app/module.yaml": module, "assignments/sparta/app.yaml": assignment(second)}
        assert (Code.NAME_HELD in codes(resolved(first, files))) == overlaps


def test_whole_range_behind_a_protected_route_is_guarded() -> None:
    files = {
        "modules/app/module.yaml": APP.replace("listens: 80", "number: 9000-9002"),
    }
    resolution = resolved({"allow": ["192.0.2.0/24"]}, files)
    guards = build_declarations(resolution)["athens"].assignments["app@athens"].guards
    assert tuple(each.port for each in guards) == at_edge(resolution).guarded == (9000, 9001, 9002)


@pytest.mark.parametrize(
    ("uses", "gate", "nodes"),
    [
        ([], "{}", ["delphi"]),
        (["scraped"], "{}", ["delphi", "sparta"]),
        ([], "uses: [api]", ["delphi", "sparta"]),
    ],
)
def test_guarded_port_is_open_only_to_wired_nodes(uses: list[str], gate: str, nodes: list[str]) -> None:
    resolution = resolved({"allow": ["192.0.2.0/24"]}, {GATE_FILE: gate}, uses=uses)
    declared, port = build_declarations(resolution), resolution.ports["app@athens", "http"]
    sources = tuple(sorted(declared[each].address for each in nodes))
    guards = (GuardSpec(declared["athens"].address, port, sources),)
    assert declared["athens"].assignments["app@athens"].guards == guards
    assert at_edge(resolution).guarded == (port,)
    before = resolved({}, {GATE_FILE: gate}, uses=uses)
    affected = affected_nodes(digest_inputs(before), digest_inputs(resolution))
    assert (
        build_declarations(select_nodes(resolution, affected))["athens"].assignments["app@athens"].guards
        == guards
    )


@pytest.mark.parametrize(("port", "hosts"), [("http", {"main": "app.example.org"}), (9000, {})])
def test_health_check_learns_the_route_name(port: object, hosts: dict[str, str]) -> None:
    module = APP.replace("publish:", f"health: {{http: {{port: {port}, path: /}}}}, publish:")
    declared = build_declarations(resolved({}, {"modules/app/module.yaml": module}))
    assert declared["athens"].assignments["app@athens"].health_hosts == hosts


def test_stored_declaration_without_health_hosts_takes_the_route_name_from_a_local_edge() -> None:
    module = APP.replace("publish:", "health: {http: {port: http, path: /}}, publish:")
    local = {"assignments/delphi/app.yaml": assignment({"name": "Local.example.org"})}
    declared = build_declarations(resolved({}, {"modules/app/module.yaml": module} | local))
    for node, host in (("delphi", "local.example.org"), ("athens", "")):
        container = declared[node].assignments[f"app@{node}"].containers["main"]
        assert host_at_local_edge(declared[node], container) == host


@pytest.mark.parametrize(
    ("options", "scheme", "path"),
    [
        ({}, "http", "/"),
        ({"path": "/app"}, "http", "/app/"),
        ({"path": "/app", "strip-path": True}, "http", "/"),
        ({}, "https", "/"),
        ({}, "h2c", None),
    ],
)
def test_every_copy_learns_its_front_page(options, scheme, path):
    files = {"modules/app/module.yaml": APP.replace("module: route,", f"module: route, scheme: {scheme},")}
    declared = build_declarations(resolved(options, files, replicas=["sparta"]))
    for node in ("athens", "sparta"):
        site = declared[node].assignments[f"app@{node}"].site
        assert site == (path and SiteSpec("main", 80, "app.example.org", path, https=scheme == "https"))
    assert declared["sparta"].assignments["gate@sparta"].site == SiteSpec("main", 80, "")
    assert declared["delphi"].assignments["caddy@delphi"].site is None
