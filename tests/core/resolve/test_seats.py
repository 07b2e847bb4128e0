"""Only one assignment holds a seat, even if its module runs on several nodes (B8)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.resolver import resolve
from gitmesh.core.resolve.seats import awaits_root
from gitmesh.repo.load.commit import load
from tests.cases.support import mesh_files
from tests.core.resolve.support import BASE_CASE, resolved

SECOND = "assignments/delphi/postgres.yaml"


@pytest.mark.rule("B8")
def test_a_module_runs_on_many_nodes_and_one_of_them_holds_the_seat() -> None:
    resolution, refusals = resolved({SECOND: "uses: []\n", "assignments/athens/app.yaml": None})
    assert refusals == ()
    assert resolution.holders["mesh-store"] == "postgres@sparta"
    assert resolution.record.holders["mesh-store"] == "postgres@sparta"


@pytest.mark.rule("B8")
def test_a_second_holder_is_refused_naming_the_first_and_holds_nothing() -> None:
    third = "assignments/athens/postgres.yaml"
    holds = "holds: [mesh-store]\n"
    resolution, refusals = resolved({SECOND: holds, third: holds, "assignments/athens/app.yaml": None})
    assert [(each.code, each.subject) for each in refusals] == [
        (Code.SEAT_TWICE, "postgres@delphi"),
        (Code.SEAT_TWICE, "postgres@sparta"),
    ]
    assert all("postgres@athens" in each.message for each in refusals)
    assert resolution.holders["mesh-store"] == "postgres@athens"


@pytest.mark.rule("B13", "C9")
def test_vault_seat_must_match_trust_root() -> None:
    """The vault seat moves only with a trust root that names the new vault, even from a revoked node."""
    files = mesh_files(BASE_CASE)
    files["assignments/athens/vault.yaml"] = files.pop("assignments/delphi/vault.yaml")
    mesh, _ = load(files)
    revoked = replace(mesh, nodes={**mesh.nodes, "delphi": replace(mesh.nodes["delphi"], state="revoked")})
    record = Record(holders={"mesh-vault": "vault@delphi"})
    for moved, vault, codes in (
        (mesh, "delphi", [Code.SEAT_BREAK_GLASS]),
        (revoked, "delphi", [Code.SEAT_BREAK_GLASS]),
        (mesh, "athens", []),
        (mesh, None, [Code.SEAT_BREAK_GLASS]),
        (revoked, None, []),
    ):
        refusals = resolve(replace(moved, vault=vault), record).refusals
        assert [each.code for each in refusals] == codes, (vault, refusals)


@pytest.mark.rule("B13", "C9")
def test_pending_root_allows_vault_move_but_holds_deploy() -> None:
    files = mesh_files(BASE_CASE)
    files["assignments/athens/vault.yaml"] = files.pop("assignments/delphi/vault.yaml")
    moved, _ = load(files)
    record = Record(holders={"mesh-vault": "vault@delphi"})
    for vault, waits, codes, held in (
        ("delphi", "athens", [], True),
        ("delphi", "sparta", [Code.SEAT_BREAK_GLASS], True),
        ("athens", "sparta", [], False),
        ("athens", None, [], False),
    ):
        mesh = replace(moved, vault=vault, next_vault=waits)
        assert [each.code for each in resolve(mesh, record).refusals] == codes, (vault, waits)
        assert bool(awaits_root(mesh)) == held, (vault, waits)
