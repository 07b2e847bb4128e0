"""Moving the edge or a public port: the transfer, the relays and the plan."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import decode, encode
from gitmesh.core.model.record import Record
from gitmesh.core.model.relay import RELAY_PORT, RELAYED_BY, RelaySpec
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.public_changes import PublicChange, PublicKind
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.report.plans.plan import outline
from gitmesh.report.plans.risks import describe_public_changes
from tests.core.data.histories import BASE, NODES
from tests.core.resolve.test_routes import APP, assignment, base, resolved

OLD, NEW = "127.0.0.13", "127.0.0.11"
EDGE, DELPHI = "assignments/delphi/caddy.yaml", "nodes/delphi.yaml"
MOVE = {EDGE: "", "assignments/athens/caddy.yaml": base()[EDGE] + "as: caddy_delphi\n"}
PUBLIC_APP = {"modules/app/module.yaml": APP.replace("listens: 80", "listens: 80, reach: public")}


def enrolled() -> dict[str, str]:
    paths = (f"nodes/{name}.yaml" for name in NODES)
    return {path: base()[path] + BASE[path].splitlines(keepends=True)[-1] for path in paths}


def edge_move(files: dict[str, str]) -> tuple[Resolution, Resolution]:
    before = resolved({"aliases": ["www.example.org"]}, enrolled() | files)
    after = resolved({"aliases": ["www.example.org"]}, enrolled() | files | MOVE, before.record)
    assert not after.refusals
    return before, after


def test_edge_is_transferred_and_its_old_node_forwards() -> None:
    before, after = edge_move({DELPHI: enrolled()[DELPHI] + "ipv6: true\n"})
    (transfer,) = after.record.transfers.values()
    assert [each.name for each in transfer.spec.parts] == ["config", "data"]
    declared = build_declarations(after)
    assert declared["delphi"].relays == (
        RelaySpec("::", 80, NEW, 80),
        RelaySpec("::", 443, NEW, RELAY_PORT, names_client=True),
    )
    (guard,) = declared["athens"].assignments["caddy@athens"].guards
    assert (guard.port, guard.sources) == (RELAY_PORT, (OLD,))
    plan = plan_mesh(before, after)
    assert plan.public == tuple(
        PublicChange(PublicKind.DNS, name, "delphi.example.org", "athens.example.org")
        for name in ("app.example.org", "www.example.org")
    )
    assert any(describe_public_changes(plan.public)[0] in each.line for each in outline(plan)[0].below)


def test_retirement_ends_the_trust_without_restarting_the_edge() -> None:
    _, moved = edge_move({})
    record, running = moved.record, build_declarations(moved)["athens"].assignments["caddy@athens"]
    for state, trusted in (("active", [OLD]), ("retired", []), ("retired", [])):
        later = resolved({}, enrolled() | MOVE | {DELPHI: f"{enrolled()[DELPHI]}state: {state}\n"}, record)
        edge = build_declarations(later)["athens"].assignments["caddy@athens"]
        assert (edge.provides["route"].options[RELAYED_BY], edge.containers) == (trusted, running.containers)
        record = decode(Record, encode(later.record))


def test_only_the_front_proxy_is_forwarded() -> None:
    _, after = edge_move({"mesh.yaml": base()["mesh.yaml"] + "behind-proxy: [127.0.0.1]\n"})
    relay = RelaySpec("127.0.0.1", 8080, NEW, RELAY_PORT, sources=("127.0.0.1/32",))
    assert build_declarations(after)["delphi"].relays == (relay,)


@pytest.mark.parametrize(("port", "expected"), [(31005, 31005), (31000, 31001)], ids=["free", "taken"])
def test_public_port_keeps_its_number_if_free(port: int, expected: int) -> None:
    files = {
        **PUBLIC_APP,
        "nodes/athens.yaml": base()["nodes/athens.yaml"].replace("31000", str(port)),
    }
    before = resolved({}, files)
    files["assignments/athens/app.yaml"] = ""
    files["assignments/sparta/app.yaml"] = assignment({}, **{"as": "app_athens"})
    (change,) = plan_mesh(before, resolved({}, files, before.record)).public
    assert (change.old, change.new) == (f"athens.example.org:{port}", f"127.0.0.12:{expected}")


def test_visitors_are_not_forwarded_to_a_revoked_node() -> None:
    _, moved = edge_move({})
    revoked = {"nodes/athens.yaml": enrolled()["nodes/athens.yaml"] + "state: revoked\n"}
    later = resolved({}, enrolled() | MOVE | revoked, moved.record)
    assert not build_declarations(later)["delphi"].relays


def test_cancelled_move_leaves_the_edge_as_it_was() -> None:
    before, moving = edge_move({})
    cancelled = build_declarations(resolved({}, enrolled(), decode(Record, encode(moving.record))))
    running = build_declarations(before)["delphi"].assignments["caddy@delphi"]
    assert cancelled["delphi"].assignments["caddy@delphi"].containers == running.containers
    assert not cancelled["athens"].relays


def test_cancelled_return_keeps_the_forwarding() -> None:
    record = resolved({}, enrolled() | MOVE).record
    edge = replace(record.of("caddy@athens"), forwarded_by=("delphi",))
    record = replace(record, assignments={**record.assignments, "caddy@athens": edge})
    returning = resolved({}, enrolled(), record)
    assert returning.record.transfers
    assert build_declarations(resolved({}, enrolled() | MOVE, returning.record))["delphi"].relays


def test_renumbered_port_gets_its_number_back() -> None:
    away = {
        "assignments/athens/app.yaml": "",
        "assignments/sparta/app.yaml": assignment({}, **{"as": "app_athens"}),
    }
    record = resolved({}, PUBLIC_APP).record
    for files, node, port in ((away, "sparta", 31001), (away, "sparta", 31001), ({}, "athens", 31000)):
        record = decode(Record, encode(resolved({}, PUBLIC_APP | files, record).record))
        assert record.of(f"app@{node}").ports == {"http": port}


def test_plan_names_a_port_that_its_site_name_leaves_behind() -> None:
    together = resolved({}, PUBLIC_APP | MOVE)
    apart = resolved({}, PUBLIC_APP, together.record)
    _, change = plan_mesh(together, apart).public
    assert (change.kind, change.old, change.new) == (
        "port",
        "app.example.org:31000",
        "athens.example.org:31000",
    )
    assert [each.kind for each in plan_mesh(*edge_move(PUBLIC_APP)).public] == ["dns", "dns"]


@pytest.mark.parametrize(("proxy", "kind"), [("127.0.0.1", "local-proxy"), ("192.0.2.1", "proxy")])
def test_plan_says_whether_the_proxy_must_move_too(proxy: str, kind: str) -> None:
    (change,) = plan_mesh(
        *edge_move({"mesh.yaml": base()["mesh.yaml"] + f"behind-proxy: [{proxy}]\n"})
    ).public
    assert change.kind == kind
    assert change.new in describe_public_changes([change])[0]


def ssh_move(state: str = "active", upstream: str = "http") -> list[Resolution]:
    """Return the resolutions before and after athens hands over a service with two public ports."""
    module = PUBLIC_APP["modules/app/module.yaml"].replace("[http]", "[http, ssh]")
    module = module.replace("requires:\n", "requires:\n  ssh: {host: port, listens: 22, reach: public}\n")
    files = enrolled() | {"modules/app/module.yaml": module.replace("${http:", f"${{{upstream}:")}
    options = {"allow": ["192.0.2.0/24"]} if upstream == "ssh" else {}
    before = resolved(options, files)
    files["nodes/athens.yaml"] += f"successor: sparta\nstate: {state}\n"
    files["assignments/athens/app.yaml"] = ""
    files["assignments/sparta/app.yaml"] = assignment(options, **{"as": "app_athens"})
    after = resolved(options, files, before.record)
    assert not after.refusals
    return [before, resolved(options, files, decode(Record, encode(after.record)))]


def test_removed_node_forwards_ssh_until_it_retires() -> None:
    before, after = ssh_move()
    old, new = before.record.of("app@athens").ports["ssh"], after.record.of("app@sparta").ports["ssh"]
    (relay,) = build_declarations(after)["athens"].relays
    assert (relay.port, relay.target, relay.target_port) == (old, "127.0.0.12", new)
    assert old in {each.port for each in build_declarations(after)["sparta"].exposure["athens"].ports}
    assert not build_declarations(ssh_move("retired")[1])["athens"].relays


def test_guarded_ssh_port_is_not_forwarded() -> None:
    assert not build_declarations(ssh_move(upstream="ssh")[1])["athens"].relays


def test_cancelled_move_keeps_a_private_port() -> None:
    record = resolved({}, enrolled()).record
    running = replace(record.of("app@athens"), ports={"http": 31007})
    record = replace(record, assignments={**record.assignments, "app@athens": running})
    away = {
        "assignments/athens/app.yaml": "",
        "assignments/sparta/app.yaml": assignment({}, **{"as": "app_athens"}),
    }
    for files in (away, away, {}):
        record = decode(Record, encode(resolved({}, enrolled() | files, record).record))
    assert record.of("app@athens").ports == running.ports
