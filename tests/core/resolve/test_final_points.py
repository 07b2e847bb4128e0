"""Which removals request a final restore point, and what ends the request."""

import pytest
from msgspec.structs import replace

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.backup import BackupSettings, saved_fact
from gitmesh.core.model.mesh import Keys
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.plan.risks import Category, RiskKind
from gitmesh.core.resolve.resolver import resolve
from gitmesh.deploy.replay import _candidate_records
from gitmesh.repo.load.commit import load
from tests.core.resolve.test_previews import CACHE, FILES, previews

SHOP, IDENTITY = {"assignments/athens/shop.yaml": ""}, "shop_athens"


def resolved(record, changes, exclude=(), state="active"):
    mesh, _ = load({path: text.encode() for path, text in (FILES | changes).items() if text}, CACHE)
    node = replace(mesh.nodes["athens"], keys=Keys(sign="sign", seal="seal", epoch=1), state=state)
    backup = BackupSettings(url="rest:https://backup.example.org", exclude=exclude)
    return resolve(replace(mesh, backup=backup, nodes={"athens": node}), record)


def requested(record):
    return {
        key: {record.orphans[each].requirement for each in ids} for key, ids in record.final_points.items()
    }


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, {IDENTITY: {"data", "database"}}),
        ({"exclude": ("shop.data",)}, {IDENTITY: {"database"}}),
        ({"exclude": ("shop",)}, {}),
    ],
)
def test_removed_application_needs_a_point_and_a_preview_does_not(options, expected):
    deployed = resolved(EMPTY, previews(1), **options).record
    assert requested(resolved(deployed, SHOP, **options).record) == expected


def test_request_lasts_until_it_is_confirmed_or_impossible():
    record = resolved(resolved(EMPTY, {}).record, SHOP).record
    first, second = record.final_points[IDENTITY]
    later = resolved(record, SHOP)
    backup = build_declarations(later)["athens"].backup
    assert (backup.final[IDENTITY].request, backup.kept_logins) == (first, (IDENTITY,))
    for ended in (
        resolved(apply_confirmations(record, [saved_fact(first)]), SHOP),
        resolved(record, SHOP | {"purges.yaml": f"[{second}]"}),
        resolved(record, SHOP, state="revoked"),
        resolved(record, {}),
    ):
        assert not ended.record.final_points


def risks(old, new, kind):
    return [(each.subject, each.detail) for each in plan_mesh(old, new).risks if each.kind is kind]


@pytest.mark.parametrize("is_one_commit", [True, False])
def test_server_cannot_leave_before_the_point(is_one_commit):
    def blocked(record, changes, **options):
        refusals = resolved(record, alone | SHOP | changes, **options).refusals
        return [each.subject for each in refusals if each.code is Code.PROVIDER_IN_USE]

    alone, server = {"assignments/athens/stage.yaml": ""}, "assignments/athens/postgres.yaml"
    deployed = resolved(EMPTY, alone)
    removed = resolved(deployed.record, alone | SHOP)
    assert not risks(deployed, removed, RiskKind.FINAL_POINT_BLOCKED)
    old = deployed if is_one_commit else removed
    new = resolved(old.record, alone | SHOP | {server: ""})
    assert risks(old, new, RiskKind.FINAL_POINT_BLOCKED) == [("shop@athens", "postgres@athens")]
    assert blocked(old.record, {server: ""}) == ["postgres@athens"]
    assert not blocked(old.record, {server: "stopped: true"})

    request = removed.record.final_points[IDENTITY][0]
    assert not blocked(apply_confirmations(removed.record, [saved_fact(request)]), {server: ""})
    assert not blocked(removed.record, {server: "", "purges.yaml": f"[{request}]"})
    assert any(not blocked(each, {server: ""}) for each in _candidate_records(removed.record, ()))


def test_trusted_dump_is_a_security_risk_of_one_request():
    def restoring(record, request):
        (path,) = SHOP
        return resolved(record, {path: f"{FILES[path]}restore: {{point: aaaaaaaa, {request}}}"})

    deployed, kind = resolved(EMPTY, {}), RiskKind.DUMP_TRUSTED
    assert not risks(deployed, restoring(deployed.record, "request: 1"), kind)
    trusted = restoring(deployed.record, "request: 1, trust-dump: 1")
    assert risks(deployed, trusted, kind) == [("shop@athens.database", "postgres@athens")]
    assert kind.category is Category.SECURITY
    later = restoring(trusted.record, "request: 2, trust-dump: 1")
    assert Code.RESTORE_REFUSED in {each.code for each in later.refusals} - {e.code for e in trusted.refusals}
    assert [each.spec.trust_dump for each in later.record.transfers.values()] == [False]
