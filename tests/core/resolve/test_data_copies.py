"""Copies of production's restore points, and the keys that go with them."""

from __future__ import annotations

import json

import jsonschema_rs
import pytest

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.declare.inputs import digest_inputs
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.report.plans.plan import as_json
from tests.cli.commands.backup_setup import MODULE
from tests.core.commit_sequence import declared, resolve_next
from tests.core.resolve.transfer_setup import START, deploy
from tests.real import PROJECT

pytestmark = pytest.mark.rule("G8")
SOURCE, TARGET = "assignments/athens/notes.yaml", "assignments/sparta/test.yaml"
STAGING, KEY = "module: notes\nenvironment: staging\n", "keys-from: {key: notes_athens}\n"
MESH = {
    "mesh.yaml": START["mesh.yaml"],
    "modules/notes/module.yaml": MODULE,
    SOURCE: "",
    TARGET: STAGING,
}
WITHOUT_SOURCE = {path: text for path, text in MESH.items() if path != SOURCE}


def copy(identity="notes_athens"):
    return f"restore: {{point: 4f2a9c1e, request: 1, from: {identity}}}\n"


@pytest.fixture(scope="module")
def first():
    return deploy(deploy(Record(), MESH).record, MESH)


@pytest.mark.parametrize(
    ("settings", "verb", "secrets"), [("", "withhold-key", set()), (KEY, "share-key", {"notes@athens.key"})]
)
def test_staging_node_receives_only_the_key_in_the_plan(first, settings, verb, secrets):
    started = deploy(first.record, MESH, {TARGET: STAGING + copy() + settings})
    assert declared(started, "sparta").secrets.keys() ^ declared(first, "sparta").secrets.keys() == secrets
    plan = plan_mesh(first, started)
    assert [(each.verb, each.subject) for each in plan.kept] == [
        ("restore-data", "test@sparta.data"),
        ("copy-data", "test@sparta"),
        (verb, "notes@athens.key"),
    ]
    assert "athens" not in plan.nodes
    schema = json.loads((PROJECT / "schemas/plan.json").read_text())
    jsonschema_rs.validate(schema, as_json(plan, None, None, "deploy"))


def test_key_without_a_copy_is_planned_and_affects_its_owners_node(first):
    shared = deploy(first.record, MESH, {TARGET: STAGING + KEY})
    assert [each.verb for each in plan_mesh(first, shared).kept] == ["share-key"]
    assert [each.verb for each in plan_mesh(shared, first).kept] == ["withhold-key"]
    assert digest_inputs(first).nodes["athens"] != digest_inputs(shared).nodes["athens"]


def test_key_stays_protected_when_it_is_lent_on_its_own_node(first):
    shared = deploy(first.record, MESH, {"assignments/athens/notes-test.yaml": STAGING + KEY})
    assert declared(shared, "athens").secrets["notes@athens.key"].takes == "never"


def test_moving_production_cancels_the_copy_and_the_key_follows(first):
    request = {TARGET: STAGING + copy() + KEY}
    move = {"assignments/delphi/notes.yaml": "as: notes_athens\n"}
    moved = deploy(deploy(first.record, MESH, request).record, WITHOUT_SOURCE, request, move)
    assert moved.record.transfers["test_sparta-r1"].spec.cancelled
    assert "notes@delphi.key" in declared(moved, "sparta").secrets


def test_copy_runs_once_and_needs_no_backups_of_staging(first):
    excluded = MESH["mesh.yaml"].replace("backup: {", "backup: {exclude: [test], ")
    request = {TARGET: STAGING + copy(), "mesh.yaml": excluded}
    record = deploy(first.record, MESH, request).record
    (id_,) = record.transfers
    assert not deploy(apply_confirmations(record, [f"{id_}:done"]), MESH, request).record.transfers


REFUSED = {
    "swapped": {SOURCE: copy("test_sparta")},
    "shared target": {TARGET: f"{STAGING}shared: true\n{copy()}"},
    "itself": {TARGET: STAGING + copy("test_sparta")},
    "other module": {TARGET: STAGING + copy("app_athens")},
    "unknown source": {TARGET: STAGING + copy("nobody")},
    "no backups": {TARGET: STAGING + copy(), "mesh.yaml": MESH["mesh.yaml"].partition("backup:")[0]},
    "server": {
        "assignments/athens/sql.yaml": "module: postgres\nenvironment: staging\n" + copy("postgres_sparta")
    },
    "older image": {
        "assignments/sparta/old.yaml": f"{STAGING}{copy()}images: {{notes: '0.9@sha256:{'b' * 64}'}}\n"
    },
    "backup password": {TARGET: STAGING + "keys-from: {mesh-backup-1: notes_athens}\n"},
    "key into production": {SOURCE: "keys-from: {key: test_sparta}\n"},
    "unknown lender": {TARGET: STAGING + "keys-from: {key: nobody}\n"},
}


@pytest.mark.parametrize("case", REFUSED)
def test_refusals(first, case):
    assert resolve_next(first.record, START, MESH, REFUSED[case])[1] == {Code.RESTORE_REFUSED}


def test_administrators_password_is_never_lent():
    module = MODULE.replace("key:", "admin:").replace("never", "first-start")
    changes = {"modules/notes/module.yaml": module, TARGET: STAGING + "keys-from: {admin: notes_athens}\n"}
    assert resolve_next(Record(), START, MESH, changes)[1] == {Code.RESTORE_REFUSED}


@pytest.mark.parametrize("settings", [KEY, copy()])
def test_preview_neither_inherits_nor_requests_production_data(first, settings):
    path, preview = (
        "assignments/delphi/test-pr-1.yaml",
        "disposable: {of: test, expires: '2030-01-01T00:00:00Z'}\n",
    )
    node = declared(deploy(first.record, MESH, {TARGET: STAGING + settings, path: preview}), "delphi")
    assert "test-pr-1@delphi.key" in node.secrets
    assert "notes@athens.key" not in node.secrets and not node.transfers
    assert resolve_next(first.record, START, MESH, {path: preview + settings})[1] == {Code.RESTORE_REFUSED}
