"""A mesh in which `front` on athens calls `api` on sparta."""

import json
import re

from gitmesh.catalogue.bundled import release_files
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.cache import Cache
from tests.cli.small_mesh import FILES as SMALL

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
    "mesh.yaml": SMALL["mesh.yaml"] + "domain: example.org\nisolation: enforce\n",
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


def replicated(**values):
    return {API: ROUTED | {"replicas": ["delphi"], "values": ROUTED["values"] | values}}
