"""A plan names the decisive fact of each risky change, and nothing for a routine one."""

import pytest

from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.risks import RiskKind
from gitmesh.report.plans.plan import as_json
from tests.core.plan.edited_mesh import (
    APP,
    ASSIGNMENT,
    MESH,
    PROBE,
    container,
    merged,
    plan_between,
    resolved,
    store_url,
    with_route,
)

ROUTED = with_route({"web.sign-in": True, "web.groups": ["staff"], "web.allow": ["192.0.2.0/24"]})
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEg3N5sBGa1mnqzSZ4hSQIeWhA6XUiLAyRnh4fMLBbXM"
OTHER_SEAL = f"x25519:{'9' * 42}E="
RENAMED = {
    ASSIGNMENT: None,
    "assignments/athens/journal.yaml": {
        "module": "app",
        "as": "app_athens",
        "uses": ["extra"],
        "place": {name: f"/var/lib/mesh/app/{name}" for name in ("data", "extra")},
    },
}


def access(allow, path):
    module = {
        "requires": {"host": {"host": "access", "allow": allow}},
        "containers": {"helper": {"mounts": {"/host": "host"}}},
    }
    return {APP: module, ASSIGNMENT: {"place": {"host": path}}}


def retagged(image, old, new, **settings):
    return [container(image=f"{image}:{tag}@sha256:…", **settings) for tag in (old, new)]


def route_values(**values):
    return {ASSIGNMENT: {"values": {f"web.{key.replace('_', '-')}": each for key, each in values.items()}}}


CASES = {
    "routine image": ({}, container(image="docker.io/library/helper:1.1@sha256:…"), []),
    "variable": ({}, container(env={"MODE": "quiet"}), []),
    "major": ({}, container(image="docker.io/library/helper:2.0@sha256:…"), [("major-version", "app")]),
    "downgrade": ({}, container(image="docker.io/library/helper:0.9@sha256:…"), [("downgrade", "app")]),
    "publisher": (
        {},
        container(image="docker.io/other/helper:1.0@sha256:…"),
        [("image-source", "docker.io/other/helper")],
    ),
    "privileged": (
        {},
        container(privileged=True, network="host"),
        [("privileged", "app@athens"), ("host-namespace", "network")],
    ),
    "still privileged": (container(privileged=True), container(env={"MODE": "quiet"}), []),
    "capability": ({}, container(capabilities=["NET_ADMIN"]), [("capabilities", "NET_ADMIN")]),
    "unused grant": ({}, {ASSIGNMENT: {"grants": ["host-pid"]}}, [("granted", "host-pid")]),
    "grant beside a port": (
        {},
        {APP: {"requires": {"http": {"reach": "public"}}}, ASSIGNMENT: {"grants": ["privileged"]}},
        [("granted", "privileged"), ("public-port", "31000/tcp")],
    ),
    "variable of a host job": (
        {APP: {"jobs": {"trim": {"at": "daily", "host": ["fstrim"]}}}},
        {APP: {"jobs": {"trim": {"env": {"MODE": "all"}}}}},
        [("host-job", "fstrim")],
    ),
    "narrower range": (ROUTED, route_values(allow=["192.0.2.0/25"]), []),
    "root directory": ({}, access("write", "/"), [("other-data", "agent@athens"), ("host-write", "/")]),
    "chosen directory": (
        {},
        {ASSIGNMENT: {"place": {"data": "/root/.ssh"}}},
        [("data-moved", "app@athens.data"), ("host-write", "/root/.ssh")],
    ),
    "restrictions": (
        container(**{"user": "1000:1000", "keep-capabilities": []}),
        container(**{"user": None, "keep-capabilities": None}),
        [("default-capabilities", "helper"), ("root-user", "helper")],
    ),
    "root": ({}, container(user="0:0"), [("root-user", "helper")]),
    "mailbox": (
        {},
        {"mesh.yaml": {"mailbox": "ssh://git@example.net/m.git"}},
        [("source-changed", "mailbox")],
    ),
    "kept capability": (
        container(**{"keep-capabilities": []}),
        container(**{"keep-capabilities": ["SETUID"]}),
        [("capabilities", "SETUID")],
    ),
    "older release": (
        {},
        {"mesh.yaml": {"gitmesh": "0.4.0"}},
        [("availability-safeguard", "gitmesh")],
    ),
    "no release": ({}, {"mesh.yaml": {"gitmesh": None}}, [("availability-safeguard", "gitmesh")]),
    "no keys": ({}, {"nodes/thebes.yaml": {"keys": None}}, [("node-revoked", "thebes")]),
    "first use of a directory": ({ASSIGNMENT: {"uses": []}}, {ASSIGNMENT: {"uses": ["extra"]}}, []),
    "other data": (
        {},
        access("read", "/var/lib/mesh/agent"),
        [("other-data", "agent@athens"), ("host-read", "/var/lib/mesh/agent")],
    ),
    "host job": (
        {},
        {APP: {"jobs": {"trim": {"at": "daily", "host": ["fstrim", "-a"]}}}},
        [("host-job", "fstrim -a")],
    ),
    "public port": ({}, {APP: {"requires": {"http": {"reach": "public"}}}}, [("public-port", "31000/tcp")]),
    "supplied secret": (
        {},
        {ASSIGNMENT: {"values": {"env.RELAY": {"secret": "relay"}}}},
        [("secret-read", "relay")],
    ),
    "new secret": (
        {},
        {
            ASSIGNMENT: {"values": {"env.KEY": {"secret": "new"}}},
            "handed/new.yaml": MESH["handed/relay.yaml"],
        },
        [],
    ),
    "new shared secret": (
        {},
        {
            ASSIGNMENT: {"values": {"env.KEY": {"secret": "new"}}},
            "assignments/thebes/probe.yaml": {"values": {"env.KEY": {"secret": "new"}}},
            "handed/new.yaml": MESH["handed/relay.yaml"],
        },
        [("secret-read", "app@athens"), ("secret-read", "probe@thebes")],
    ),
    "major without data": (
        {"assignments/thebes/probe.yaml": {}},
        {PROBE: {"containers": {"probe": {"image": "docker.io/library/probe:2.0@sha256:…"}}}},
        [],
    ),
    "major with only a database": (
        {"assignments/thebes/probe.yaml": {}, PROBE: {"requires": {"database": {"module": "store"}}}},
        {PROBE: {"containers": {"probe": {"image": "docker.io/library/probe:2.0@sha256:…"}}}},
        [("major-version", "probe")],
    ),
    "major with a supplied address": (
        {"assignments/thebes/probe.yaml": {"values": {"env.DATABASE_URL": {"secret": "relay"}}}},
        {PROBE: {"containers": {"probe": {"image": "docker.io/library/probe:2.0@sha256:…"}}}},
        [("major-version", "probe")],
    ),
    "counter": (*retagged("ghcr.io/acme/shop", "v2", "v3"), []),
    "counter back": (*retagged("ghcr.io/acme/shop", "v3", "v2"), [("downgrade", "app")]),
    "dotted version": (*retagged("ghcr.io/acme/shop", "v2.9", "v3"), [("major-version", "app")]),
    "bare major": (*retagged("docker.io/valkey/valkey", "7", "8"), [("major-version", "app")]),
    "official bare major": (*retagged("docker.io/library/redis", "7", "8"), [("major-version", "app")]),
    "official major": (*retagged("docker.io/library/traefik", "v2", "v3"), [("major-version", "app")]),
    "counter of a data format": (
        *retagged("ghcr.io/acme/shop", "v2", "v3", upgrade={"major": "automatic"}),
        [("major-version", "app"), ("data-upgraded", "app@athens helper")],
    ),
    "url at the provider": ({}, store_url("sql://{user}:{password}@{host}:5432/db"), []),
    "url outside": (
        {},
        store_url("sql://{user}:{password}@db.example.net:5432/db"),
        [("logins-sent", "db.example.net")],
    ),
    "url with another host": (
        {},
        store_url("sql://{user}:{password}@{host}/db?host=db.example.net"),
        [("logins-sent", "db.example.net")],
    ),
    "outside host": (
        {},
        {"modules/server/module.yaml": {"provides": {"store": {"serves": {"host": "db.example.net"}}}}},
        [("logins-sent", "db.example.net"), ("field-changed", "host")],
    ),
    "renamed instance": ({}, RENAMED, []),
    "other keys": ({}, {"nodes/athens.yaml": {"keys": {"seal": OTHER_SEAL}}}, [("node-keys", "athens")]),
    "revoked": ({}, {"nodes/thebes.yaml": {"state": "revoked"}}, [("node-revoked", "thebes")]),
    "revealed": ({}, {"reveals.yaml": {"app@athens.key": KEY}}, [("revealed", "app@athens.key")]),
    "abandoned": (
        {},
        {"rotations.yaml": {"abandon": ["app@athens.key"]}},
        [("rotation-abandoned", "app@athens.key")],
    ),
    "maximum age": ({}, {APP: {"requires": {"key": {"max-age": "1d"}}}}, [("max-age", "1d")]),
    "backups off": ({}, {"mesh.yaml": {"backup": None}}, [("backups-off", "hellas")]),
    "backups excluded": ({}, {"mesh.yaml": {"backup": {"exclude": ["app"]}}}, [("backups-off", "app")]),
    "fewer points": ({}, {"mesh.yaml": {"backup": {"keep": {"daily": 1}}}}, [("backups-reduced", "hellas")]),
    "shorter log": (
        {"mesh.yaml": {"backup": {"continuous": "7d"}}},
        {"mesh.yaml": {"backup": {"continuous": "2d"}}},
        [("backups-reduced", "hellas")],
    ),
    "isolation": ({}, {"mesh.yaml": {"isolation": "enforce"}}, [("isolation-on", "hellas")]),
    "outbound": (
        {ASSIGNMENT: {"outbound": []}},
        {ASSIGNMENT: {"outbound": None}},
        [("connects", "any address")],
    ),
    "stopped": ({}, {ASSIGNMENT: {"stopped": True}}, [("stopped", "app@athens")]),
    "removed": ({}, {ASSIGNMENT: None}, [("removed", "app@athens")]),
    "fresh": ({}, {ASSIGNMENT: {"fresh": ["data"]}}, [("starts-empty", "app@athens.data")]),
    "provider": (
        {},
        {"assignments/sparta/server.yaml": {"values": {"env.MODE": "quiet"}}},
        [("provider-interrupted", "app@athens")],
    ),
    "public path": (ROUTED, route_values(public_paths=["/api"]), [("sign-in-off", "/api")]),
    "sign-in off": (ROUTED, route_values(sign_in=None, groups=None), [("sign-in-off", "app.example.org")]),
    "any address": (ROUTED, route_values(allow=None), [("access-widened", "any address")]),
    "group": (ROUTED, route_values(groups=["staff", "guests"]), [("access-widened", "group guests")]),
    "renamed site": (ROUTED, route_values(name="new.example.org"), [("url-gone", "https://app.example.org")]),
    "redirected site": (ROUTED, route_values(name="new.example.org", redirects=["app.example.org"]), []),
}


@pytest.mark.rule("G2")
@pytest.mark.parametrize("case", CASES)
def test_plan_has_exactly_the_expected_risks(case):
    given, edit, expected = CASES[case]
    risks = as_json(plan_between(given, edit), None, None, "")["risks"]
    assert [each["kind"] for each in risks] == [kind for kind, _ in expected]
    for risk, (_, particular) in zip(risks, expected, strict=True):
        assert particular in (risk["subject"], risk["detail"]) and particular in risk["message"]


def test_new_service_has_its_privileges_url_and_values():
    complete = merged(merged(MESH, ROUTED), container(privileged=True))
    old = resolved(merged(complete, {ASSIGNMENT: None}), EMPTY)
    shown = as_json(plan_mesh(old, resolved(complete, old.record)), None, None, "")
    assert [each["kind"] for each in shown["risks"]] == [RiskKind.PRIVILEGED]
    site = {"url": "https://app.example.org", "sign-in": True, "allow": ["192.0.2.0/24"]}
    assert {"assignment": "app@athens", "change": "new", "was": None, "sites": [site]} in shown["services"]
    values = {
        each["key"]: each.get("new") for each in shown["differences"] if each["subject"] == "app@athens"
    }
    assert values["title"] == values["env TITLE"] == "Notes"


def test_seat_that_moves_to_another_server_is_named():
    given = {
        "mesh.yaml": {"seats": {"the-store": "store"}},
        "modules/server/module.yaml": {"seats": ["the-store"]},
        "assignments/sparta/server.yaml": {"holds": ["the-store"]},
        ASSIGNMENT: {"pins": {"database": "server@sparta"}},
    }
    edit = {
        "assignments/sparta/server.yaml": {"holds": None},
        "assignments/thebes/server.yaml": {"holds": ["the-store"]},
    }
    assert [(each.kind, each.subject) for each in plan_between(given, edit).risks] == [
        (RiskKind.SEAT_MOVED, "the-store")
    ]


def test_restore_interrupts_the_service():
    plan = plan_between({}, {ASSIGNMENT: {"restore": {"point": "aaaaaaaa", "request": 1}}})
    assert plan.availability["app@athens"].state == "interrupted"


def test_revoked_node_restarts_nothing():
    plan = plan_between({}, {"nodes/athens.yaml": {"state": "revoked"}})
    assert "app@athens" not in plan.availability
    assert not any(each.rotated for each in plan.services if each.id == "app@athens")


def test_summary_names_a_replaced_supplied_secret():
    given = {ASSIGNMENT: {"values": {"env.RELAY": {"secret": "relay"}}}}
    plan = plan_between(given, {"handed/relay.yaml": {"value": "ENC[e]"}})
    assert [each.rotated for each in plan.services] == [("relay",)]
