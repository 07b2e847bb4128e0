"""Orphaned data gets an id and is later reclaimed or purged (D5, G8)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.compose.declarations import compose
from gitmesh.core.model.confirmations import confirm_provider_moves
from gitmesh.core.model.record import Orphan, PurgedResource
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.orphans import REMEMBERED
from tests.cases.test_cases import mesh_files
from tests.core.followed import (
    DROP,
    MESH,
    SAID,
    after,
    declared,
    deployed,
    follows,
)
from tests.core.test_resolve import APP, NOTHING


@pytest.mark.rule("D5")
@pytest.mark.rule("G8")
def test_what_is_unassigned_is_orphaned_and_taken_up_again_under_ids_that_are_never_reused() -> None:
    gone = {APP: None, "mesh.yaml": DROP}
    record = follows(deployed(), gone)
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
    newer = {**gone, "mesh.yaml": DROP + "gitmesh: '0.2.0'\n"}
    for since, told in ((gone, {}), (newer, {"app_athens": "app@athens.database"})):
        left = declared(after(deployed(MESH), since)[0], "sparta").assignments["postgres@sparta"].provides
        assert left["postgres-database"].left == told, "its server lets it in no more, wherever that runs"
    back, codes = after(record)
    assert not codes
    assert {id_: each.requirement for id_, each in back.taken_up.items()} == {"o1": "data", "o2": "database"}
    assert not back.record.orphans
    assert set(follows(back.record, gone).orphans) == {"o3", "o4"}


@pytest.mark.rule("G8")
def test_one_that_comes_back_by_another_identity_or_elsewhere_is_asked_about_what_it_had() -> None:
    was = SAID + "as: app_delphi\nplace: {data: /srv/app}\n"
    record = follows(deployed({APP: was}), {APP: None, "mesh.yaml": DROP})
    found, codes = after(record)
    assert codes == {Code.MOVE_UNSAID}
    (refused,) = found.refusals
    again, anew = refused.answers
    assert "`as: app_delphi`" in again.text and "`place: {data: /srv/app}`" in again.text
    assert anew.command == "gitmesh assign app athens --fresh data --fresh database"
    assert not follows(record, {APP: was}).orphans
    assert set(follows(record, {APP: SAID + "fresh: [data, database]\n"}).orphans) == {"o1", "o2"}


@pytest.mark.rule("G8")
def test_one_with_a_database_alone_is_told_by_that_what_it_was_called() -> None:
    plain = mesh_files(NOTHING)["modules/app/module.yaml"].decode()
    alone = "".join(line for line in plain.splitlines(True) if "data:" not in line and ": data" not in line)
    change = {"modules/app/module.yaml": alone}
    record = follows(
        deployed(change, {APP: SAID + "as: app_delphi\n"}), change, {APP: None, "mesh.yaml": DROP}
    )
    found, codes = after(record, change)
    assert codes == {Code.MOVE_UNSAID}
    assert "`as: app_delphi`" in found.refusals[0].answers[0].text


@pytest.mark.rule("G8")
def test_one_that_begins_fresh_takes_nothing_up() -> None:
    record = follows(deployed(), {APP: None, "mesh.yaml": DROP})
    assert after(record, {APP: SAID + "fresh: true\n"})[1] == {Code.ORPHAN_FOUND}
    purged = follows(record, {APP: None, "purges.yaml": "[o1, o2]\n"})
    assert not follows(purged, {APP: SAID + "fresh: true\n"}).orphans


@pytest.mark.rule("D5")
def test_a_purge_holds_while_its_line_stands_and_then_the_orphan_is_gone() -> None:
    record = follows(deployed(), {APP: None, "mesh.yaml": DROP})
    purging = follows(record, {APP: None, "purges.yaml": "[o2]\n"})
    resolution = after(purging, {APP: None, "purges.yaml": "[o2]\n"})[0]
    assert sum("o2" in each.purging for each in compose(resolution).values()) == 1
    assert set(declared(resolution, record.orphans["o2"].node).purging) == {"o2"}
    assert set(purging.orphans) == {"o1"} and set(purging.purging) == {"o2"}
    gone = follows(purging, {APP: None})
    assert set(gone.orphans) == {"o1"} and not gone.purging
    assert gone.next_orphan == 3, "an id is never given twice"
    assert after(gone, {APP: None, "purges.yaml": "[o2]\n"})[1] == {Code.PURGE_REFUSED}
    early = after(deployed(), {APP: None, "mesh.yaml": DROP, "purges.yaml": "[o1]\n"})
    assert early[1] == {Code.PURGE_REFUSED}, "an id that is not given yet"
    assert after(record, {"purges.yaml": "[o2]\n"})[1] == {Code.PURGE_REFUSED}, "it is in use again"
    assert after(purging, {"purges.yaml": "[o2]\n"})[1] == {Code.PURGE_REFUSED}, "and so it is while purged"


@pytest.mark.rule("D5")
def test_the_last_purges_of_a_provider_are_remembered_until_their_names_are_in_use_again() -> None:
    gone = {APP: None, "mesh.yaml": DROP + "gitmesh: '0.2.0'\n"}
    record = follows(follows(deployed(MESH), gone), {**gone, "purges.yaml": "[o2]\n"})
    assert not record.purged, "it is not gone yet"
    older = tuple(PurgedResource("postgres-database", f"a{n}", "a@athens.db") for n in range(REMEMBERED))
    record = replace(record, purged={"postgres_sparta": older, "nobodys": older})
    record = follows(confirm_provider_moves(record, ["o2"]), gone)
    last = PurgedResource("postgres-database", "app_athens", "app@athens.database")
    assert record.purged == {"postgres_sparta": (*older[1:], last)}
    again = after(record, gone)[0]
    assert again.record.purged == record.purged
    told = declared(again, "sparta").assignments["postgres@sparta"].provides["postgres-database"]
    assert told.purged[last.as_] == last.to
    assert follows(record, MESH).purged == {"postgres_sparta": older[1:]}
