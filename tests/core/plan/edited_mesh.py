"""Plan edits of the mesh in `edited_mesh.yaml`. An edit is a JSON merge patch, by file."""

import json
from pathlib import Path

import yaml

from gitmesh.core.model.record import EMPTY
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from gitmesh.repo.yaml.cache import Cache
from tests.template import TEMPLATE

MESH = yaml.safe_load(Path(__file__).with_name("edited_mesh.yaml").read_text())
APP, ASSIGNMENT = "modules/app/module.yaml", "assignments/athens/app.yaml"
PROBE = "modules/probe/module.yaml"
_CACHE = Cache()


def merged(document, patch):
    if not isinstance(patch, dict):
        return patch
    result = dict(document) if isinstance(document, dict) else {}
    for key, value in patch.items():
        result[key] = merged(result.get(key), value)
    return {key: value for key, value in result.items() if value is not None}


def resolved(documents, record):
    """Resolve without the checks of a transition, such as the need to confirm a move or to add a grant."""
    texts = {path: each if isinstance(each, str) else json.dumps(each) for path, each in documents.items()}
    mesh, refusals = load({path: text.encode() for path, text in texts.items()}, _CACHE)
    assert not [each.message for each in refusals]
    resolution = resolve(mesh, record, validate=False)
    assert resolution.complete, [each.message for each in resolution.refusals]
    return resolution


def plan_between(given, *edits):
    """Return the plan from the deployed mesh with the edit `given` to the mesh with all edits."""
    return plan_mesh(*resolve_sides(given, *edits))


def resolve_sides(given, *edits):
    before = after = merged(MESH, given)
    for edit in edits:
        after = merged(after, edit)
    old = resolved(before, resolved(before, EMPTY).record)
    return old, resolved(after, old.record)


def store_url(template):
    return {
        "contracts/store.yaml": {"fields": {"url": {"type": "string", "secret": True, "derived": template}}}
    }


def container(**settings):
    return {APP: {"containers": {"helper": settings}}}


def with_route(values):
    """Return the edit that publishes the application as app.example.org, with further `values`."""
    contracts = {
        path: (TEMPLATE / path).read_text()
        for path in ("contracts/route.yaml", "contracts/forward-auth.yaml")
    }
    edge = {
        "module": "edge",
        "requires": {"http": {"host": "port"}},
        "provides": {
            "route": {"serves": {"proxy": "10.7.0.12"}},
            "forward-auth": {"serves": {"address": "${http:address}"}},
        },
    }
    return contracts | {
        "modules/edge/module.yaml": edge,
        "assignments/sparta/edge.yaml": {},
        APP: {"requires": {"web": {"module": "route", "upstream": "${http:address}"}}},
        ASSIGNMENT: {"values": {"web.name": "app.example.org", **values}},
    }
