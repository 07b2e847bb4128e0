"""Resolve a sequence of commits, passing each commit's record to the next."""

from __future__ import annotations

import json
from collections.abc import Mapping

from jsonschema import Draft202012Validator
from msgspec.structs import replace

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.record import Record, from_json, to_json
from gitmesh.core.model.refusal import Code, sort_refusals
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.repo.load.commit import load
from tests.cases.support import mesh_files
from tests.core.resolve.support import APP, BASE_CASE, MESH_YAML
from tests.real import PROJECT

APP_VALUES = "values: {web.name: app.example.org}\n"
MOVED = "assignments/delphi/app.yaml"
STORE = "assignments/delphi/postgres.yaml"
PINNED = APP_VALUES + "pins: {database: postgres@delphi}\n"
MESH = {"mesh.yaml": MESH_YAML}
DROP = MESH_YAML + "allow: {drop: [athens]}\n"
SCHEMA, DECLARATION = (
    Draft202012Validator(json.loads((PROJECT / f"schemas/{each}.json").read_text()))
    for each in ("record", "declaration")
)

Changes = Mapping[str, str | None]

TWO_PROVIDERS: Changes = {**MESH, STORE: "uses: []\n"}
AT_SPARTA = {APP: APP_VALUES + "pins: {database: postgres@sparta}\n"}


def resolve_next(record: Record, *changes: Changes) -> tuple[Resolution, set[Code]]:
    """Resolve the changed base mesh against `record` and return (resolution, refusal codes).

    A change of None deletes the file. Also assert that the new record is stable when resolved again,
    round-trips through JSON and matches its schema.
    """
    files = mesh_files(BASE_CASE)
    for path, text in {path: text for each in changes for path, text in each.items()}.items():
        if text is None:
            del files[path]
        else:
            files[path] = text.encode()
    mesh, refusals = load(files)
    found = resolve(mesh, record)
    codes = {each.code for each in sort_refusals([*refusals, *found.refusals])}
    written = to_json(found.record, mesh.id)
    SCHEMA.validate(written)
    assert from_json(json.loads(json.dumps(written))) == found.record
    if not codes:
        again = resolve(mesh, found.record)
        # Ignore `formats`, which lags one deploy behind mesh.yaml, and the key that the newer format adds.
        same = replace(again.record, formats=found.record.formats)
        if same != again.record:
            same = replace(same, architectures=found.record.architectures)
        assert (same, again.refusals) == (found.record, ()), "a commit resolved again changes nothing"
    return found, codes


def declared(resolution: Resolution, node: str = "athens") -> Declaration:
    """Return a node's declaration after validating it against the schema."""
    found = build_declarations(resolution)[node]
    DECLARATION.validate({"v": 1, **encode(found)})
    return found


def deploy_first(*changes: Changes) -> Record:
    """Return the record of a first deploy."""
    found, codes = resolve_next(Record(), *changes)
    assert not codes
    return found.record


def deploy_next(record: Record, *changes: Changes) -> Record:
    """Return the next record, asserting that the commit is not refused."""
    found, codes = resolve_next(record, *changes)
    assert not codes
    return found.record
