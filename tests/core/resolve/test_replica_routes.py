"""Every edge reaches every copy of a service, and nothing else does."""

import json
from pathlib import Path
from types import SimpleNamespace

import jsonschema
import pytest
from msgspec.structs import replace

from gitmesh.app.add.alerts import AlertSetup
from gitmesh.app.edits.assign import AssignOptions
from gitmesh.app.nodes.site import Site
from gitmesh.assess.service_facts import service_facts
from gitmesh.assets import asset
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.declare.inputs import affected_nodes, digest_inputs, select_nodes
from gitmesh.core.model.codec import encode_document
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import GuardSpec
from gitmesh.core.model.edge_certificate import EDGE_CERTIFICATE
from gitmesh.core.model.edge_peers import EDGE_PEERS
from gitmesh.core.model.isolation import Port
from gitmesh.core.model.mesh import Node
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.route import HEALTH_PATHS, PODMAN_POOL
from gitmesh.core.plan.availability import Availability
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.public_changes import PublicKind, public_changes
from gitmesh.core.plan.risks import RiskKind
from gitmesh.core.resolve.checks.replica_routes import replica_route_warnings
from gitmesh.core.resolve.resolver import resolve
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.edge.site import build_route
from gitmesh.host.node.port_probe import Reply
from gitmesh.host.providers.backends import backend_of, declared_consumer
from gitmesh.host.pull import running_edge
from gitmesh.host.pull.reporting import surroundings
from gitmesh.host.runtimes.guard.port_rules import usable_ports
from gitmesh.repo.load.commit import load
from gitmesh.report.plans.risks import describe_public_changes
from gitmesh.trust.secret import Secret
from tests.core.replicated import declared_specs
from tests.core.resolve.test_routes import GATE, GATE_FILE, assignment, base
from tests.template import bundled_module

pytestmark = pytest.mark.rule("B26")

ADDRESSES = {"delphi": "10.7.0.1", "athens": "10.7.0.2", "sparta": "10.7.0.3", "thebes": "10.7.0.4"}
CADDY, APP, MODULE = "assignments/delphi/caddy.yaml", "assignments/athens/app.yaml", "modules/app/module.yaml"
EDGES, COPIES = ("caddy@delphi", "caddy@thebes"), ("app@athens", "app@sparta")
APP_MODULE = f"""\
module: app
requires:
  http: {{host: port, listens: 80}}
  web:  {{module: route, upstream: '${{http:address}}'}}
containers:
  main:
    image: 'example.org/a:1@sha256:{"0" * 64}'
    update: start-first
    publish: [http]
    health: {{http: {{port: http, path: /up}}}}
"""


def edge(*replicas):
    settings = {"as": "caddy", "holds": ["mesh-edge"], "values": {"acme": "ada@example.org"}}
    return json.dumps({**settings, **({"replicas": replicas} if replicas else {})})


def app(**options):
    return assignment(options, replicas=["sparta"])


def node(name, **settings):
    """Return a node file. Each node allocates other port numbers."""
    number = int(ADDRESSES[name].rpartition(".")[2])
    ports = {"from": 30000 + 100 * number, "to": 30099 + 100 * number}
    return json.dumps({"address": ADDRESSES[name], "public": f"192.0.2.{number}", "ports": ports, **settings})


def resolved(changes=None, record=EMPTY, *, mesh=""):
    texts = base() | {f"nodes/{name}.yaml": node(name) for name in ADDRESSES}
    texts |= {"assignments/delphi/gitmesh-vault.yaml": "holds: [mesh-vault]", GATE_FILE: "{}"}
    texts |= {"mesh.yaml": base()["mesh.yaml"] + mesh, CADDY: edge("thebes"), APP: app(), MODULE: APP_MODULE}
    files = {path: text.encode() for path, text in (texts | (changes or {})).items() if text}
    loaded, refusals = load(files | bundled_module("lego") | bundled_module("gitmesh-vault"))
    assert not refusals
    supplied = ("app.pem", "lego@delphi.credentials", "lego@thebes.credentials")
    return resolve(replace(loaded, handed=dict.fromkeys(supplied, "0" * 64)), record)


def accepted(*arguments, **settings):
    resolution = resolved(*arguments, **settings)
    assert not resolution.refusals
    return resolution


def published(spec):
    return [each for container in spec.containers.values() for each in container.publish]


def paths(spec):
    return {(each.node, each.port) for each in spec.destinations}


def test_several_edges_repeat_no_url():
    resolution = accepted()
    facts = service_facts(build_declarations(resolution).values(), resolution.record)
    assert len(facts[COPIES[0]].urls) == 1


def test_each_edge_balances_over_all_copies():
    declarations = build_declarations(resolution := accepted())
    ports = [published(declared_specs(resolution)[each])[0] for each in COPIES]
    schema = json.loads((asset("schemas") / "declaration.json").read_text())
    for id_, other in zip(EDGES, ("thebes", "delphi"), strict=True):
        declaration = declarations[id_.partition("@")[2]]
        jsonschema.validate(encode_document(declaration), schema)
        provision = declaration.assignments[id_].provides["route"]
        backend = backend_of(declaration, id_, provision, applying={}, enter=None, root=Path("/"))
        (spec,) = provision.consumers
        (proxy,) = build_route(backend, declared_consumer(spec))["handle"][-1]["routes"][0]["handle"]

        assert spec.asks[HEALTH_PATHS] == {str(ports[0].port): "/up"}
        assert proxy["health_checks"]["active"]["uri"] == "/up"
        for upstream, port in zip(proxy["upstreams"], ports, strict=True):
            assert port.address in upstream["dial"] and upstream["dial"].endswith(f":{port.port}")
        assert backend.upstreams == {each.address: each.port for each in ports}
        (peer,) = provision.options[EDGE_PEERS]["others"]
        assert (peer["address"], peer["http"]) == (ADDRESSES[other], 80)
        assert {(other, 80), (other, peer["probe"])} <= paths(declaration.assignments[id_])
        assert Port(443) in declaration.exposure[declaration.node].ports


def test_single_copies_get_no_new_settings():
    specs = declared_specs(accepted({CADDY: edge(), APP: assignment({})}))
    provision = specs["caddy@delphi"].provides["route"]
    assert not provision.options and HEALTH_PATHS not in provision.consumers[0].asks


@pytest.mark.parametrize("options", [{"allow": ["192.0.2.0/24"]}, {"sign-in": True}])
def test_each_copy_is_guarded_and_admits_each_edge(options):
    specs = declared_specs(accepted({APP: app(**options)}))
    for id_ in COPIES:
        (port,) = published(specs[id_])
        assert specs[id_].guards == (GuardSpec(port.address, port.port, ("10.7.0.1", "10.7.0.4")),)
        for each in EDGES:
            assert GuardSpec(port.address, port.port) in usable_ports(specs[each])
            assert (id_.partition("@")[2], port.port) in paths(specs[each])


@pytest.mark.parametrize(("target", "opened"), [("app", COPIES), ("app@sparta", COPIES[1:])])
def test_connects_opens_the_copies(target, opened):
    specs = declared_specs(accepted({APP: app(allow=["192.0.2.0/24"]), GATE_FILE: f"connects: [{target}]"}))
    for id_ in COPIES:
        (guard,) = specs[id_].guards
        is_open = id_ in opened
        assert ((id_.partition("@")[2], guard.port) in paths(specs["gate@sparta"])) == is_open
        assert (GuardSpec(guard.address, guard.port) in specs["gate@sparta"].guards) == is_open
        assert (ADDRESSES["sparta"] in guard.sources) == is_open


def test_connects_cannot_reach_another_environment_through_a_replica():
    found = resolved({GATE_FILE: "{environment: staging, connects: [app@sparta]}"})
    assert [each.code for each in found.refusals] == [Code.ENVIRONMENT_CROSSED]


def test_protected_provider_admits_each_copy_of_its_consumer():
    provider = GATE.replace("  api: ", "  web: {module: route, upstream: '${http:address}'}\n  api: ")
    changes = {
        "modules/gate/module.yaml": provider,
        GATE_FILE: None,
        "assignments/delphi/gate.yaml": assignment({"name": "gate.example.org", "allow": ["192.0.2.0/24"]}),
        APP: app(**{"sign-in": True}),
    }
    specs = declared_specs(accepted(changes))
    (guard,) = specs["gate@delphi"].guards
    assert set(guard.sources) == set(ADDRESSES.values())
    assert all(
        GuardSpec(guard.address, guard.port) in usable_ports(specs[each]) for each in (*EDGES, *COPIES)
    )


def test_revoked_nodes_get_no_visitors_or_challenges():
    revoked = {f"nodes/{name}.yaml": node(name, state="revoked") for name in ("sparta", "thebes")}
    provision = declared_specs(accepted(revoked))["caddy@delphi"].provides["route"]
    assert not provision.consumers[0].replicas and not provision.options[EDGE_PEERS]["others"]


def test_revoked_lead_gets_no_visitors():
    declaration = build_declarations(accepted({"nodes/athens.yaml": node("athens", state="revoked")}))[
        "delphi"
    ]
    provision = declaration.assignments[EDGES[0]].provides["route"]
    backend = backend_of(declaration, EDGES[0], provision, applying={}, enter=None, root=Path("/"))
    route = json.dumps(build_route(backend, declared_consumer(provision.consumers[0])))
    assert ADDRESSES["sparta"] in route and ADDRESSES["athens"] not in route


@pytest.mark.parametrize("mesh", ["", "behind-proxy: [198.51.100.0/24]\n"])
def test_edge_notices_a_dead_node_that_runs_only_an_edge(mesh, monkeypatch, tmp_path):
    def replies(ports):
        return {at: Reply.NONE if at[0] == ADDRESSES["thebes"] else Reply.OPEN for at in ports}

    monkeypatch.setattr(surroundings, "probe_ports", replies)
    monkeypatch.setattr(surroundings, "full_disks", lambda *_: ())
    with RootDir(tmp_path) as root:
        found = surroundings.check_surroundings(
            root, build_declarations(accepted(mesh=mesh))["delphi"], EDGES, 0
        )
    assert [(each.reason, each.on) for each in found.conditions] == [(Reason.NODE_UNREACHABLE, EDGES[1])]


@pytest.mark.parametrize(("replicas", "trusted"), [((), "10.7.0.1"), (("thebes",), "10.7.0.1,10.7.0.4")])
@pytest.mark.parametrize(("field", "local"), [("proxies", ""), ("trusted-proxies", f",{PODMAN_POOL}")])
def test_service_can_trust_every_edge(replicas, trusted, field, local):
    contract = {"contracts/route.yaml": (asset("mesh-repo-template") / "contracts/route.yaml").read_text()}
    module = APP_MODULE + "    env: {PROXIES: '${web:FIELD}'}".replace("FIELD", field)
    resolution = accepted(contract | {CADDY: edge(*replicas), MODULE: module})
    assert {declared_specs(resolution)[each].containers["main"].env["PROXIES"] for each in COPIES} == {
        trusted + local
    }
    assert not warned(resolution)


def test_dns_advice_names_every_edge():
    advice = Site.of(accepted(), COPIES[0]).dns_targets
    assert "192.0.2.1" in advice and "192.0.2.4" in advice


@pytest.mark.parametrize(
    ("had", "state"), [(("thebes",), Availability.AT_RISK), ((), Availability.INTERRUPTED)]
)
def test_plan_knows_that_edges_restart_in_turns(had, state, monkeypatch):
    monkeypatch.setattr(Node, "is_member", True)
    old = accepted({CADDY: edge(*had)})
    plan = plan_mesh(old, accepted({CADDY: edge("thebes").replace("ada@", "bob@")}, old.record))
    assert plan.availability[EDGES[0]].state is state
    assert (RiskKind.PROVIDER_INTERRUPTED in {each.kind for each in plan.risks}) == (not had)


def test_each_edge_is_guarded_behind_a_proxy():
    specs = declared_specs(accepted(mesh="behind-proxy: [198.51.100.0/24]\n"))
    for id_ in EDGES:
        options, address = specs[id_].provides["route"].options, ADDRESSES[id_.partition("@")[2]]
        assert specs[id_].guards == (GuardSpec(address, 8080, ("198.51.100.0/24",)),)
        assert {each.listens for each in published(specs[id_])} == {options["behind-proxy"]["port"], 2020}
        assert options[EDGE_PEERS]["others"][0]["probe"] != 8080


def test_each_edge_gets_a_supplied_certificate():
    declarations = build_declarations(accepted({APP: app(certificate="app.pem")}))
    for name in ("delphi", "thebes"):
        spec = declarations[name].assignments[f"caddy@{name}"]
        assert spec.provides["route"].consumers[0].asks["certificate"] in spec.containers["caddy"].files
    holders = {name for name, each in declarations.items() if "app@athens.web-certificate" in each.secrets}
    assert holders == {"delphi", "thebes"}


@pytest.mark.parametrize("has_file", [False, True])
def test_held_edge_names_only_the_certificates_that_it_has(has_file, monkeypatch):
    supplied = {APP: app(certificate="app.pem")}
    running = declared_specs(accepted(supplied if has_file else None))[EDGES[1]]
    monkeypatch.setattr(running_edge, "_earlier_edge", lambda *_: running)
    declaration = running_edge.with_running_edge(None, build_declarations(accepted(supplied))["thebes"])
    (route,) = declaration.assignments[EDGES[1]].provides["route"].consumers
    assert ("certificate" in route.asks) == has_file


def warned(resolution):
    return [each.subject for each in replica_route_warnings(resolution.reader)]


def test_each_edge_needs_its_own_lego():
    files = {"assignments/delphi/lego.yaml": "values: {provider: ovh}"}
    assert warned(accepted(files)) == ["caddy@delphi"]
    resolution = accepted(files | {"assignments/thebes/lego.yaml": "values: {provider: ovh}"})
    options = [declared_specs(resolution)[each].provides["route"].options for each in EDGES]
    assert [each[EDGE_CERTIFICATE]["by"] for each in options] == ["lego@delphi", "lego@thebes"]
    assert not warned(resolution)


@pytest.mark.parametrize(
    ("old", "new", "is_warned"),
    [
        ("port: http, path", "port: 80, path", False),
        ("{http: {port: http, path: /up}}", "{tcp: http}", True),
        ("    publish:", "    env: {PROXY: '${web:proxy}'}\n    publish:", True),
        ("    publish:", "    env: {PROXY: '${web:proxy},10.0.0.0/8'}\n    publish:", False),
    ],
)
def test_route_warnings(old, new, is_warned):
    assert warned(accepted({MODULE: APP_MODULE.replace(old, new)})) == ["app@athens.web"] * is_warned


def test_misspelt_node_of_an_edge_is_only_refused():
    module = APP_MODULE + "    env: {PROXY: '${web:proxy}'}"
    found = resolved({CADDY: edge("thebs"), MODULE: module})
    assert [each.code for each in found.refusals] == [Code.NODE_UNKNOWN]
    assert not warned(found)


def test_upstream_on_a_fixed_machine_is_refused():
    found = resolved({MODULE: APP_MODULE.replace("${http:address}", "10.7.0.2:${http:port}")})
    assert [each.code for each in found.refusals] == [Code.REPLICA_UNSAFE]


def test_clients_reach_an_issuer_through_their_own_edge():
    provider = GATE.replace("  api: ", "  web: {module: route, upstream: '${http:address}'}\n  api: ")
    changes = {
        "contracts/oidc.yaml": "contract: oidc\nautomatic: true\nfields: {issuer: {type: string}}\n",
        "modules/gate/module.yaml": provider.replace(
            "scrape:", "oidc: {serves: {issuer: '${web:url}'}}, scrape:"
        ),
        GATE_FILE: assignment({"name": "sso.example.org"}),
        MODULE: APP_MODULE.replace("  web: ", "  sso: {module: oidc}\n  web: ")
        + "    env: {A: '${sso:issuer}'}",
        CADDY: edge("sparta"),
    }
    specs = declared_specs(accepted(changes))
    assert [specs[each].hosts["sso.example.org"] for each in COPIES] == ["10.7.0.1", "10.7.0.3"]
    changes[GATE_FILE] = assignment({"name": "sso.example.org", "allow": [ADDRESSES["athens"]]})
    assert [each.code for each in resolved(changes).refusals] == [Code.ROUTE_BAD]


@pytest.mark.parametrize(
    ("replicas", "expected"),
    [
        (("sparta", "thebes"), [("", "192.0.2.3")]),
        ((), [("192.0.2.4", "")]),
        (("sparta",), [("192.0.2.4", "192.0.2.3")]),
    ],
)
@pytest.mark.parametrize(
    ("proxy", "kind"),
    [("", PublicKind.DNS), ("198.51.100.1", PublicKind.PROXY), ("127.0.0.1", PublicKind.LOCAL_PROXY)],
)
def test_plan_lists_the_addresses_to_add_and_remove(replicas, expected, proxy, kind):
    mesh = proxy and f"behind-proxy: [{proxy}]\n"
    old = accepted(mesh=mesh)
    (change,) = public_changes(old, accepted({CADDY: edge(*replicas)}, old.record, mesh=mesh))
    assert (change.kind, [(change.old, change.new)]) == (kind, expected)
    assert change.old in (text := describe_public_changes([change])[0]) and change.new in text


@pytest.mark.parametrize("is_added", [True, False])
def test_an_edge_has_one_line_of_dns_advice_without_its_private_address(is_added):
    files = {APP: app(aliases=["www.example.org"]), "nodes/thebes.yaml": f"address: {ADDRESSES['thebes']}"}
    old = accepted(files | {CADDY: edge() if is_added else edge("thebes")})
    new = accepted(files | {CADDY: edge("thebes") if is_added else edge()}, old.record)
    changes = public_changes(old, new)
    (line,) = describe_public_changes(changes)
    assert len(changes) == 2 and all(each.subject in line for each in changes)
    assert "nodes/thebes.yaml" in line and ADDRESSES["thebes"] not in line
    assert warned(new) == [EDGES[0]] * is_added


def test_edges_on_a_private_network_need_no_public_address():
    files = {f"nodes/{name}.yaml": f"address: {address}" for name, address in ADDRESSES.items()}
    old = accepted(files | {CADDY: edge()})
    new = accepted(files, old.record)
    assert ADDRESSES["thebes"] in describe_public_changes(public_changes(old, new))[0] and not warned(new)


@pytest.mark.parametrize(
    ("files", "nodes"),
    [({}, set()), ({CADDY: edge()}, {"delphi"}), ({APP: assignment({})}, {"athens"})],
)
def test_a_webhook_in_the_mesh_depends_only_on_nodes_without_a_substitute(files, nodes):
    after = SimpleNamespace(resolve=lambda: (accepted(files), ()))
    setup = AlertSetup("alerts", AssignOptions(), {"webhook": Secret("https://app.example.org/hook")})
    _, unreported = setup.risk_notes(after, "gate@sparta")
    assert {each for each in ADDRESSES if each in unreported} == {"sparta", *nodes}


def test_plan_names_a_public_port_that_only_one_edge_leads_to():
    module = APP_MODULE.replace("  web: ", "  ssh: {host: port, number: 2222, reach: public}\n  web: ")
    files = {
        MODULE: module + f"  shell: {{image: 'example.org/a:1@sha256:{'0' * 64}', publish: [ssh]}}",
        APP: None,
        "assignments/delphi/app.yaml": assignment({}),
    }
    old = accepted(files | {CADDY: edge()})
    changes = public_changes(old, accepted(files, old.record))
    assert [each.new for each in changes if each.kind is PublicKind.PORT] == ["192.0.2.1:2222"]


def test_replica_takes_over_from_the_relay_of_a_former_node():
    record = accepted({CADDY: edge()}).record
    moved = replace(record.of("caddy@delphi"), forwarded_by=("sparta", "thebes"))
    new = accepted(None, replace(record, assignments={**record.assignments, "caddy@delphi": moved}))
    assert new.record.of("caddy@delphi").forwarded_by == ("sparta",)
    lead, replica = (published(declared_specs(new)[each]) for each in EDGES)
    assert [each.listens for each in lead] == [each.listens for each in replica]


def test_swap_changes_no_address_and_forwards_no_port():
    old = accepted()
    new = resolved({CADDY: None, "assignments/thebes/caddy.yaml": edge("delphi")}, old.record)
    assert not public_changes(old, new)
    assert new.record.of("caddy@thebes").forwarded_by is None


@pytest.mark.parametrize(
    "changes",
    [
        {CADDY: edge("thebes", "sparta")},
        {CADDY: edge()},
        {"nodes/thebes.yaml": node("thebes", address="10.7.0.9")},
        {"nodes/sparta.yaml": node("sparta", address="10.7.0.9")},
        {"nodes/sparta.yaml": node("sparta", state="revoked")},
        {"assignments/argos/gate.yaml": "{as: other, connects: [app@sparta]}"},
        {APP: app()},
        {"nodes/athens.yaml": node("athens", state="revoked")},
    ],
)
def test_incremental_and_full_builds_agree(changes):
    files = {APP: app(allow=["192.0.2.0/24"]), "nodes/argos.yaml": "address: 10.7.0.5"}
    old = accepted(files)
    new = accepted(files | changes, old.record)
    affected = affected_nodes(digest_inputs(old), digest_inputs(new))
    part = build_declarations(select_nodes(new, affected))
    before, after = build_declarations(old), build_declarations(new)
    assert all(before[name].assignments == after[name].assignments for name in after.keys() - affected)
    assert all(part[name].assignments == after[name].assignments for name in affected)
