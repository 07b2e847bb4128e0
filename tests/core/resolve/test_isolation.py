"""The connections that a mesh declares, and how changes to them are planned."""

from __future__ import annotations

import json

import pytest

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.declare.inputs import affected_nodes, digest_inputs, select_nodes
from gitmesh.core.model.codec import DecodeError, decode, encode
from gitmesh.core.model.isolation import Destination, Port
from gitmesh.core.model.network import without_network
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.repo.load.nodes import check_node
from tests.core.resolve.test_routes import APP, CONTAINER, GATE, GATE_FILE, base, codes, resolved

ROUTE = "caddy > app@athens:31000"


def paths(resolution: Resolution) -> set[str]:
    assert not resolution.refusals
    found = set()
    for declaration in build_declarations(resolution).values():
        for id_, spec in declaration.assignments.items():
            others = (each for each in spec.destinations if f"{each.module}@{each.node}" != id_)
            found |= {f"{id_.partition('@')[0]} > {to.module}@{to.node}:{to.port}" for to in others}
    return found


def gate(**keys: object) -> dict[str, str]:
    return {GATE_FILE: json.dumps(keys)}


def mesh_file(more: str = "") -> dict[str, str]:
    return {"mesh.yaml": base()["mesh.yaml"] + more}


def steps(old: Resolution, new: Resolution) -> set[tuple[str, Verb, str]]:
    plans = (each for node in plan_mesh(old, new).nodes.values() for each in node)
    return {(each.assignment, step.verb, step.subject) for each in plans for step in each.steps}


def test_a_requirement_opens_one_direction() -> None:
    assert paths(resolved({})) == {ROUTE}
    assert paths(resolved({}, gate(uses=["api"]))) == {ROUTE, "gate > app@athens:31000"}
    assert paths(resolved({}, uses=["scraped"])) == {ROUTE, "gate > app@athens:31000"}


def test_only_the_edge_reaches_the_sign_in_server() -> None:
    assert paths(resolved({"sign-in": True})) == {ROUTE, "caddy > gate@sparta:31000"}


def test_a_provider_can_pass_on_the_port_of_its_own_provider() -> None:
    module = GATE.replace(", optional: true", "").replace("${http:address}", "${api:address}")
    client = "module: client\nrequires:\n  http: {host: port}\n  auth: {module: forward-auth, names: []}\n"
    files = {
        "modules/gate/module.yaml": module,
        "modules/client/module.yaml": client + CONTAINER,
        "assignments/delphi/client.yaml": "{}",
    }
    assert paths(resolved({}, files)) == {ROUTE, "gate > app@athens:31000", "client > app@athens:31000"}


def test_a_route_reaches_a_server_outside_a_container() -> None:
    module = APP.replace(
        "upstream: '${http:address}'}", "upstream: '${m:address}:9000'}\n  m: {host: machine}"
    )
    assert paths(resolved({}, {"modules/app/module.yaml": module})) == {"caddy > @athens:9000"}


@pytest.mark.parametrize(
    ("entry", "opened"),
    [
        ("app", ["app@athens:31000"]),
        ("app@athens:http", ["app@athens:31000"]),
        ("caddy:metrics", ["caddy@delphi:31000"]),
        ("node:athens:22", ["@athens:22"]),
        ("app@delphi", []),
        ("removed", []),
        ("node:removed:22", []),
    ],
)
def test_connects_opens_only_what_it_names(entry: str, opened: list[str]) -> None:
    assert paths(resolved({}, gate(connects=[entry]))) == {ROUTE, *(f"gate > {each}" for each in opened)}


def test_connects_passes_the_guard_of_a_protected_route() -> None:
    declared = build_declarations(resolved({"allow": ["192.0.2.0/24"]}, gate(connects=["app"])))
    (own,) = declared["athens"].assignments["app@athens"].guards
    (served,) = declared["sparta"].assignments["gate@sparta"].guards
    assert declared["sparta"].address in own.sources
    assert (served.address, served.port) == (own.address, own.port)


@pytest.mark.parametrize("options", [{}, {"allow": ["192.0.2.0/24"]}])
def test_affected_nodes_include_both_ends(options: dict[str, object]) -> None:
    old = resolved({}, gate(connects=["app"]))
    new = resolved(options, gate(connects=["app"]), place={} if options else {"http": 31500})
    part = build_declarations(select_nodes(new, affected_nodes(digest_inputs(old), digest_inputs(new))))
    for node in ("athens", "sparta"):
        assert without_network(part[node]) == without_network(build_declarations(new)[node])


@pytest.mark.parametrize("proxy", ["", "behind-proxy: [127.0.0.1]\n"])
def test_every_node_learns_the_public_ports(proxy: str) -> None:
    exposure = build_declarations(resolved({}, mesh_file(proxy)))["sparta"].exposure
    public = {node: each.ports for node, each in exposure.items() if each.ports}
    assert public == {"delphi": (Port(80), Port(443), Port(443, "udp"))}


@pytest.mark.parametrize(
    "keys",
    [
        {"connects": ["app:80"]},
        {"connects": ["node:athens:70000"]},
        {"outbound": ["example.org"]},
        {"outbound": ["10.0.0.1/8"]},
    ],
)
def test_malformed_entries_are_refused(keys: dict[str, object]) -> None:
    assert codes(resolved({}, gate(**keys))) == [Code.VALUE_TYPE]


def test_plan_shows_paths_and_restarts_nothing() -> None:
    old = resolved({}, gate(connects=["node:athens:53/udp"]))
    new = resolved({}, gate(connects=["app"], outbound=[]) | mesh_file("isolation: enforce\n"))
    assert steps(old, new) == {
        ("gate@sparta", Verb.CLOSE_PATH, "node:athens:53/udp"),
        ("gate@sparta", Verb.OPEN_PATH, "app@athens:31000/tcp"),
        ("gate@sparta", Verb.CHANGE_OUTBOUND, "none"),
        *((f"mesh@{node}", Verb.CHANGE_NODE, "isolation") for node in new.mesh.nodes),
    }


@pytest.mark.parametrize("port", [Port(53, "udp"), Destination("athens", 53, "udp")])
def test_unknown_protocol_does_not_decode(port: Port | Destination) -> None:
    assert decode(type(port), encode(port)) == port
    with pytest.raises(DecodeError):
        decode(type(port), encode(port) | {"protocol": "$(true)"})


def athens_with(*addresses: str) -> dict[str, str]:
    path = "nodes/athens.yaml"
    return {path: f"{base()[path]}\ninterface-addresses: {json.dumps(addresses)}\n"}


def test_interface_addresses_belong_to_their_node() -> None:
    at_another_site = resolved({}).mesh.nodes["sparta"].address
    resolution = resolved({}, athens_with("192.168.1.7", "2001:DB8::7", at_another_site))
    exposure = build_declarations(resolution)["sparta"].exposure
    assert exposure["athens"].addresses == ("192.168.1.7", "2001:db8::7", "athens.example.org")


@pytest.mark.parametrize("text", ["192.168.1.0/24", "nas.example.org", "2001:db8::7%eth0"])
def test_interface_addresses_are_single_addresses(text: str) -> None:
    settings = {"address": "10.7.0.1", "interface-addresses": [text]}
    assert [each.code for each in check_node("athens", "nodes/athens.yaml", settings)] == [Code.SCHEMA]


def test_changed_interface_addresses_are_planned() -> None:
    old, new = (resolved({}, athens_with("192.168.1.7", each)) for each in ("2001:db8::6", "2001:db8::7"))
    (step,) = plan_mesh(old, new).everywhere
    assert (step.verb, step.why) == (Verb.CHANGE_NODE, ("adds 2001:db8::7", "removes 2001:db8::6"))
    assert not plan_mesh(new, new).everywhere
