"""A mesh with the routed service `shop`, and the reports of its healthy nodes."""

import json

from msgspec.structs import replace

from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.status import Use
from gitmesh.core.model.backup import BackupReport, BackupStatus, Point
from tests.app.waiting.scripted_nodes import APPROVED, node, runs, status
from tests.cli.small_mesh import FILES

SHOP, GITEA, EDGE, STORE, VAULT = (
    "shop@athens",
    "gitea@athens",
    "caddy@delphi",
    "postgres@sparta",
    "gitmesh-vault@delphi",
)
MODULE, ASSIGNMENT, HOST = "modules/shop/module.yaml", "assignments/athens/shop.yaml", "shop.example.org"
OLD, NEW, THEIRS = (f"ghcr.io/example/shop:{tag}@sha256:{tag * 64}" for tag in "abc")


def module(image):
    requires = {
        "web": {"module": "route", "upstream": "${http:address}"},
        "http": {"host": "port", "listens": 80},
        "title": {"operator": {"type": "string"}, "default": "Shop"},
    }
    jobs = {
        name: {"at": at, "in": "shop", "command": ["true"]}
        for name, at in (("nightly", "daily"), ("seed", "init"))
    }
    container = f"containers:\n  shop:\n    image: {image}\n    publish: [http]\n"
    container += "    env: {TITLE: '${title:value}'}\n"
    return f"module: shop\nrequires: {json.dumps(requires)}\njobs: {json.dumps(jobs)}\n{container}"


MESH = {
    **FILES,
    MODULE: module(OLD),
    ASSIGNMENT: f"values:\n  web.name: {HOST}\n",
}
SAVED = BackupReport(
    {SHOP: BackupStatus(points=(Point(generation=1, time=APPROVED, id="4f2a9c1e"),), due=APPROVED)}
)


def reports(image=NEW, *, is_old=False, has_page=False, **changes):
    """Return a healthy status. Each keyword is a node's name, with the fields that differ on it."""
    nodes = (
        node("athens", backups=SAVED, **runs(SHOP, GITEA)),
        node("delphi", **runs(EDGE, VAULT)),
        node("sparta", **runs(STORE)),
    )
    return status(
        *(replace(each, **changes.get(each.node, {})) for each in nodes),
        is_old=is_old,
        with_pages=[SHOP] * has_page,
        vault=VAULT,
        uses=[Use(each, "web", EDGE, route=True) for each in (SHOP, GITEA)],
        services={SHOP: ServiceFacts((f"https://{HOST}",), {"shop": image})},
    )
