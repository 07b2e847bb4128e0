"""Resolve a sequence of commits, passing each commit's record to the next."""

from __future__ import annotations

import json
from collections.abc import Mapping

from jsonschema import Draft202012Validator
from msgspec.structs import replace

from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.codec import encode
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.record import EMPTY, Record, from_json, to_json
from gitmesh.core.model.refusal import Code, sort_refusals
from gitmesh.core.resolve.resolver import Resolution, resolve
from gitmesh.deploy.resolve_commit import resolve_commit
from gitmesh.repo.conversions.records import complete_record
from gitmesh.repo.load.commit import load
from tests.cases.support import mesh_files
from tests.core.resolve.support import APP, BASE_CASE, MESH_YAML
from tests.formats import with_release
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
    mesh, refusals = load(_changed_files(*changes))
    found = resolve(mesh, record)
    codes = {each.code for each in sort_refusals([*refusals, *found.refusals])}
    written = to_json(found.record, mesh.id)
    SCHEMA.validate(written)
    assert from_json(json.loads(json.dumps(written))) == found.record
    if not codes:
        again = resolve(mesh, found.record)
        assert (again.record, again.refusals) == (found.record, ()), "a commit resolved again changes nothing"
    return found, codes


def resolve_as(release: str, *changes: Changes, record: Record = EMPTY) -> Resolution:
    """Resolve the changed base mesh by the rules of an earlier release, which its mesh.yaml then names."""
    files = _changed_files(*changes)
    files["mesh.yaml"] = with_release(files["mesh.yaml"].decode(), release).encode()
    mesh, refusals = load(files)
    found = resolve_commit(mesh, record, files, is_refused=False, is_past=True)
    return replace(found, refusals=(*refusals, *found.refusals))


def _changed_files(*changes: Changes) -> dict[str, bytes]:
    files = mesh_files(BASE_CASE)
    for path, text in {path: text for each in changes for path, text in each.items()}.items():
        if text is None:
            del files[path]
        else:
            files[path] = text.encode()
    return files


def old_record(release: str) -> Record:
    """Return what an earlier release recorded for the base mesh, as the controller reads it."""
    stored = (PROJECT / f"tests/core/records/{release}.json").read_text()
    return complete_record(from_json(json.loads(stored)), {})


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
