"""`update: start-first` in checks, declarations and plans."""

from __future__ import annotations

import json
import re
from copy import deepcopy

import pytest

from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.route import START_FIRST_PORTS
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.report.plans.plan import as_json
from tests.cases.support import mesh_files
from tests.core.commit_sequence import declared, resolve_next
from tests.core.resolve.support import BASE_CASE

IMAGE = f"docker.io/example/shop:1@sha256:{'a' * 64}"
SHOP = {
    "module": "shop",
    "requires": {
        "http": {"host": "port", "listens": 8000},
        "web": {"module": "route", "upstream": "${http:address}"},
        "database": {"module": "postgres-database"},
    },
    "containers": {
        "web": {
            "image": IMAGE,
            "env": {"DATABASE": "${database:database}"},
            "publish": ["http"],
            "health": {"tcp": "http"},
            "update": "start-first",
        },
        "worker": {"like": "web"},
        "cache": {"image": IMAGE.replace("shop", "cache")},
    },
}
RELEASE = {"containers.web.image": IMAGE.replace("aaa", "bbb")}
VOLUME, WRITABLE = {"requires.data": {"host": "volume"}}, {"/data": "data"}
READ_ONLY = {"containers.web.mounts": {"/data": {"from": "data", "read-only": True}}}
JOB = {"at": "init", "command": ["true"]}


def shop(edits):
    """Return the files of the shop, with values replaced by dotted path. None removes a key."""
    module = deepcopy(SHOP)
    for path, value in edits.items():
        *parents, key = path.split(".")
        parent = module
        for each in parents:
            parent = parent.setdefault(each, {})
        parent[key] = value
        if value is None:
            del parent[key]
    return {
        "modules/shop/module.yaml": json.dumps(module),
        "assignments/athens/shop.yaml": "values: {web.name: shop.example.org}\n",
    }


def availability(before, after):
    old, old_codes = resolve_next(EMPTY, before)
    new, new_codes = resolve_next(old.record, after)
    assert not old_codes | new_codes
    plans = as_json(plan_mesh(old, new), None, None, "")["nodes"]["athens"]
    (plan,) = (each for each in plans if each["assignment"] == "shop@athens")
    return plan.get("availability", {}).get("state")


@pytest.mark.rule("A17")
@pytest.mark.parametrize(
    "edits",
    [
        {"containers.web.health": None},
        {"containers.web.network": "host"},
        {"containers.web.privileged": True},
        {"requires.http.protocol": "tcp+udp"},
        {**VOLUME, "containers.web.mounts": WRITABLE},
        {
            "requires.data": {"host": "directory", "optional": True},
            "containers.web.when.data.mounts": WRITABLE,
        },
        {"requires.data": {"host": "device"}, **READ_ONLY},
        {**VOLUME, "jobs.export": {**JOB, "at": "daily", "in": "web", "mounts": WRITABLE}},
        {"jobs.migrate": {**JOB, "like": "web"}},
        {"containers.web.hostname": "shop"},
        {"containers.cache.files": {"/etc/hosts": {"text": "::1 localhost"}}},
        {"provides.route.provisioner": {"adapter": "edge", "at": "http"}},
    ],
)
def test_unsafe_container_is_refused(edits):
    assert Code.START_FIRST_UNSAFE in resolve_next(EMPTY, shop(edits))[1]


@pytest.mark.parametrize("address", ["athens.example.org", "fd00::2"])
def test_switched_port_needs_an_ipv4_address(address):
    text = mesh_files(BASE_CASE)["nodes/athens.yaml"].decode()
    node = {"nodes/athens.yaml": re.sub(r"address: [\d.]+", f"address: '{address}'", text)}
    assert resolve_next(EMPTY, shop({}) | node)[1] == {Code.START_FIRST_UNSAFE}
    assert not resolve_next(EMPTY, shop({"containers.web.update": None}) | node)[1]


def test_worker_may_write_what_the_container_reads():
    assert not resolve_next(EMPTY, shop({**VOLUME, **READ_ONLY, "containers.worker.mounts": WRITABLE}))[1]


def test_edge_learns_only_the_switched_ports():
    resolution, _ = resolve_next(EMPTY, shop({}))
    edge = resolution.mesh.assignments[resolution.bindings["shop@athens", "web"].by]
    routes = declared(resolution, edge.node).assignments[edge.id].provides["route"].consumers
    assert {each.to: each.asks.get(START_FIRST_PORTS) for each in routes} == {
        "app@athens.web": None,
        "shop@athens.web": [resolution.record.of("shop@athens").ports["http"]],
    }


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ({}, RELEASE, "serving"),
        ({}, {"containers.worker.env.A": "b"}, "serving"),
        ({}, {"containers.web.stop.drain": "5m"}, None),
        ({}, {"containers.cache.update": "stop-first"}, None),
        ({}, {**RELEASE, "containers.cache.env.A": "b"}, "at-risk"),
        ({}, {"requires.http.listens": 9000}, "at-risk"),
        ({}, {"requires.data": {"host": "directory"}, **READ_ONLY}, "interrupted"),
        ({}, {"containers.queue.image": IMAGE, "containers.web.after": ["queue"]}, "interrupted"),
        ({}, {"containers.web.update": None}, "interrupted"),
        ({"containers.web.update": None}, {}, "interrupted"),
    ],
)
def test_plan_forecasts_availability(before, after, expected):
    assert availability(shop(before), shop(after)) == expected


def test_stop_first_front_container_interrupts_a_release():
    front = {"containers.web.publish": None, "containers.worker.publish": ["http"]}
    front |= {"containers.web.health.tcp": 8000}
    assert availability(shop(front), shop(front | RELEASE)) == "interrupted"


def test_database_restart_puts_a_release_at_risk():
    path = "assignments/sparta/postgres.yaml"
    restart = {path: mesh_files(BASE_CASE)[path].decode() + "values: {env.A: b}\n"}
    assert availability(shop({}), shop(RELEASE) | restart) == "at-risk"
