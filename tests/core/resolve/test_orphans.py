"""Orphaned data gets an id and is later reclaimed or purged (D5, G8)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.data.orphans import MAX_PURGED
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.record import Orphan, PurgedResource
from gitmesh.core.model.refusal import Code
from tests.cases.support import mesh_files
from tests.core.commit_sequence import (
    APP_VALUES,
    DROP,
    MESH,
    declared,
    deploy_first,
    deploy_next,
    resolve_next,
)
from tests.core.resolve.support import APP, BASE_CASE


@pytest.mark.rule("D5")
@pytest.mark.rule("G8")
def test_orphans_are_reclaimed_and_ids_never_reused() -> None:
    gone = {APP: None, "mesh.yaml": DROP}
    record = deploy_next(deploy_first(), gone)
    assert record.orphans == {
        "o1": Orphan("directory", "app@athens", "data", "athens", "/var/lib/mesh/app/data", as_="app_athens"),
        "o2": Orphan(
            "resource",
            "app@athens",
            "database",
            "sparta",
            "postgres@sparta",
            "postgres-database",
            "app_athens",
        ),
    }
    server = declared(resolve_next(deploy_first(MESH), gone)[0], "sparta").assignments["postgres@sparta"]
    assert server.provides["postgres-database"].left == {"app_athens": "app@athens.database"}
    back, codes = resolve_next(record)
    assert not codes
    assert {id_: each.requirement for id_, each in back.taken_up.items()} == {"o1": "data", "o2": "database"}
    assert not back.record.orphans
    assert set(deploy_next(back.record, gone).orphans) == {"o3", "o4"}


@pytest.mark.rule("G8")
def test_return_with_new_identity_or_path_needs_confirmation() -> None:
    was = APP_VALUES + "as: app_delphi\nplace: {data: /srv/app}\n"
    record = deploy_next(deploy_first({APP: was}), {APP: None, "mesh.yaml": DROP})
    found, codes = resolve_next(record)
    assert codes == {Code.MOVE_UNSAID}
    (refused,) = found.refusals
    again, anew = refused.answers
    assert "`as: app_delphi`" in again.text and "`place: {data: /srv/app}`" in again.text
    assert anew.command == "gitmesh assign app athens --fresh data --fresh database"
    assert not deploy_next(record, {APP: was}).orphans
    assert set(deploy_next(record, {APP: APP_VALUES + "fresh: [data, database]\n"}).orphans) == {"o1", "o2"}


@pytest.mark.rule("G8")
def test_orphaned_database_reveals_previous_identity() -> None:
    plain = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    alone = "".join(line for line in plain.splitlines(True) if "data:" not in line and ": data" not in line)
    change = {"modules/app/module.yaml": alone}
    record = deploy_next(
        deploy_first(change, {APP: APP_VALUES + "as: app_delphi\n"}), change, {APP: None, "mesh.yaml": DROP}
    )
    found, codes = resolve_next(record, change)
    assert codes == {Code.MOVE_UNSAID}
    assert "`as: app_delphi`" in found.refusals[0].answers[0].text


@pytest.mark.rule("G8")
def test_fresh_assignment_does_not_reclaim_orphans() -> None:
    record = deploy_next(deploy_first(), {APP: None, "mesh.yaml": DROP})
    assert resolve_next(record, {APP: APP_VALUES + "fresh: true\n"})[1] == {Code.ORPHAN_FOUND}
    purged = deploy_next(record, {APP: None, "purges.yaml": "[o1, o2]\n"})
    fresh = {APP: APP_VALUES + "fresh: true\n"}
    assert resolve_next(purged, fresh)[1] == {Code.ORPHAN_FOUND}, "no node has confirmed the purge"
    assert not deploy_next(apply_confirmations(purged, ["o1", "o2"]), fresh).orphans


@pytest.mark.rule("D5")
def test_purge_is_declared_while_listed() -> None:
    record = deploy_next(deploy_first(), {APP: None, "mesh.yaml": DROP})
    purging = deploy_next(record, {APP: None, "purges.yaml": "[o2]\n"})
    resolution = resolve_next(purging, {APP: None, "purges.yaml": "[o2]\n"})[0]
    assert sum("o2" in each.purging for each in build_declarations(resolution).values()) == 1
    assert set(declared(resolution, record.orphans["o2"].node).purging) == {"o2"}
    assert set(purging.orphans) == {"o1"} and set(purging.purging) == {"o2"}
    assert set(deploy_next(purging, {APP: None}).orphans) == {"o1", "o2"}, "no node has confirmed the purge"
    gone = deploy_next(apply_confirmations(purging, ["o2"]), {APP: None})
    assert set(gone.orphans) == {"o1"} and not gone.purging
    assert gone.next_orphan == 3, "an id is never given twice"
    assert resolve_next(gone, {APP: None, "purges.yaml": "[o2]\n"})[1] == {Code.PURGE_REFUSED}
    early = resolve_next(deploy_first(), {APP: None, "mesh.yaml": DROP, "purges.yaml": "[o1]\n"})
    assert early[1] == {Code.PURGE_REFUSED}, "an id that is not given yet"
    assert resolve_next(record, {"purges.yaml": "[o2]\n"})[1] == {Code.PURGE_REFUSED}, "it is in use again"
    assert resolve_next(purging, {"purges.yaml": "[o2]\n"})[1] == {Code.PURGE_REFUSED}, (
        "and so it is while purged"
    )


@pytest.mark.rule("D5")
def test_recent_purges_are_recorded_until_name_is_reused() -> None:
    gone = {APP: None, "mesh.yaml": DROP}
    record = deploy_next(deploy_next(deploy_first(MESH), gone), {**gone, "purges.yaml": "[o2]\n"})
    assert not record.purged, "it is not gone yet"
    older = tuple(PurgedResource("postgres-database", f"a{n}", "a@athens.db") for n in range(MAX_PURGED))
    record = replace(record, purged={"postgres_sparta": older, "nobodys": older})
    record = deploy_next(apply_confirmations(record, ["o2"]), gone)
    last = PurgedResource("postgres-database", "app_athens", "app@athens.database")
    assert record.purged == {"postgres_sparta": (*older[1:], last)}
    again = resolve_next(record, gone)[0]
    assert again.record.purged == record.purged
    told = declared(again, "sparta").assignments["postgres@sparta"].provides["postgres-database"]
    assert told.purged[last.as_] == last.to
    assert deploy_next(record, MESH).purged == {"postgres_sparta": older[1:]}
