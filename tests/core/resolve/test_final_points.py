"""Which removals request a final restore point, and what ends the request."""

import pytest
from msgspec.structs import replace

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.backup import BackupSettings, saved_fact
from gitmesh.core.model.format_versions import V0_4, V0_5
from gitmesh.core.model.mesh import Keys
from gitmesh.core.model.record import EMPTY
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load
from tests.core.resolve.test_previews import CACHE, FILES, previews

SHOP, IDENTITY = {"assignments/athens/shop.yaml": ""}, "shop_athens"


def resolved(record, changes, release=V0_5, exclude=(), state="active"):
    mesh, _ = load({path: text.encode() for path, text in (FILES | changes).items() if text}, CACHE)
    node = replace(mesh.nodes["athens"], keys=Keys(sign="sign", seal="seal", epoch=1), state=state)
    backup = BackupSettings(url="rest:https://backup.example.org", exclude=exclude)
    return resolve(replace(mesh, gitmesh=release, backup=backup, nodes={"athens": node}), record)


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
        ({"release": V0_4}, {}),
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
