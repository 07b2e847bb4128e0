"""The base mesh with `shop`, an application that can have replicas. Its lead is on athens."""

import json

from gitmesh.app.add.image_module import module_document
from gitmesh.app.add.image_request import BackingService
from gitmesh.app.add.image_settings import ImageSettings
from gitmesh.core.declare.declarations import build_declarations
from tests.core.resolve.support import MESH_YAML, resolved

SHOP = "assignments/athens/shop.yaml"
SHOP_MODULE = """\
module: shop
requires:
  database: {module: postgres-database}
  web:      {module: route, upstream: '${http:address}'}
  key:      {module: secret}
  http:     {host: port, listens: 3000}
  machine:  {host: machine}
containers:
  web:
    image: docker.io/library/shop:1.0@sha256:…
    update: start-first
    env:
      DATABASE_URL_FILE: {file: '${database:url}'}
      KEY_FILE: {file: '${key:value}'}
      NODE: '${machine:address}'
    publish: [http]
    health: {http: {port: http, path: /health}}
jobs:
  migrate: {at: release, like: web, command: [migrate]}
  tidy: {at: daily, like: web, command: [tidy]}
""".replace("…", "0" * 64)


def shop_file(*replicas, **settings):
    listed = {"replicas": list(replicas)} if replicas else {}
    return json.dumps({"as": "shop", "values": {"web.name": "shop.example.org"}, **listed, **settings})


def shop_mesh(*replicas, mesh="", **settings):
    """Return the changes to the base mesh. `mesh` has further lines of mesh.yaml."""
    return {
        "mesh.yaml": MESH_YAML + mesh,
        "modules/shop/module.yaml": SHOP_MODULE,
        SHOP: shop_file(*replicas, **settings),
    }


def generated_shop(*replicas, edit=lambda module: None, **settings):
    """Like `shop_mesh`, for the module that `release` writes for a site with Redis and two workers."""
    image = ImageSettings(
        port=3000,
        health_path="/up",
        health_command=[],
        startup_seconds=0,
        user=None,
        volumes=[],
        backing=[BackingService.POSTGRES, BackingService.REDIS],
        has_disposable_queue=True,
        release={"command": ["migrate"]},
        workers=[{"command": ["sidekiq"]}, {"command": ["clock"]}],
    )
    module = module_document("shop", f"docker.io/a/shop:1@sha256:{'0' * 64}", image)
    edit(module)
    return {
        "modules/shop/module.yaml": json.dumps(module),
        SHOP: shop_file(*replicas, **settings),
    }


def accepted(changes, record=None):
    resolution, refusals = resolved(changes, record)
    assert refusals == ()
    return resolution


def declared_specs(resolution):
    """Return the specs of all assignments and replicas, by ID."""
    nodes = build_declarations(resolution).values()
    return {id_: spec for each in nodes for id_, spec in each.assignments.items()}
