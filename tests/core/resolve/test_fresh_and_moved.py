"""Confusing `fresh` with `moved` causes a purge warning, and using both is refused (G8)."""

from __future__ import annotations

import pytest

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.data.orphans import purge_warning
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.record import DataOrigin
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.commit_sequence import (
    AT_SPARTA,
    DROP,
    MOVED,
    PINNED,
    TWO_PROVIDERS,
    Changes,
    deploy_first,
    deploy_next,
    resolve_next,
)
from tests.core.resolve.support import APP

pytestmark = pytest.mark.rule("G8")
STAYS = AT_SPARTA[APP]
MOVES = pytest.mark.parametrize(
    ("name", "file", "text", "back"),
    [
        ("data", MOVED, f"{STAYS}as: app_athens\n", "move app@delphi athens"),
        ("data", APP, f"{STAYS}place: {{data: /srv/app}}\n", "place app@athens data /var/lib/mesh/app/data"),
        ("database", APP, PINNED, "pin app@athens database postgres@sparta"),
    ],
    ids=["node", "place", "provider"],
)


def with_confirmations(file: str, text: str, name: str, *words: str) -> Changes:
    return {**TWO_PROVIDERS, APP: None, file: text + "".join(f"{word}: [{name}]\n" for word in words)}


@MOVES
def test_data_left_by_fresh_may_be_the_only_copy(name: str, file: str, text: str, back: str) -> None:
    for word in ("fresh", "moved"):
        record = deploy_next(deploy_first(TWO_PROVIDERS, AT_SPARTA), with_confirmations(file, text, name))
        record = deploy_next(record, with_confirmations(file, text, name, word))
        record = apply_confirmations(record, [f"app@{file.split('/')[1]}.{name}"])
        later, _ = resolve_next(record, with_confirmations(file, text, name))
        ((id_, orphan),) = later.record.orphans.items()
        purged, _ = resolve_next(
            later.record, with_confirmations(file, text, name), {"purges.yaml": f"[{id_}]\n"}
        )
        (step,) = (each for each in plan_mesh(later, purged).kept if each.verb is Verb.PURGE_DATA)
        for said in (purge_warning(later.record, orphan), step.why):
            assert ("may be the only copy" in str(said)) == (word == "fresh")


@pytest.mark.parametrize("unassigned", [False, True])
def test_move_after_unconfirmed_move_records_both_locations(unassigned: bool) -> None:
    placed = f"{STAYS}place: {{data: /srv/app}}\n"
    record = deploy_next(deploy_first(TWO_PROVIDERS, AT_SPARTA), with_confirmations(APP, placed, "data"))
    if unassigned:
        record = deploy_next(record, {**TWO_PROVIDERS, APP: None, "mesh.yaml": DROP})
    record = deploy_next(record, with_confirmations(MOVED, f"{placed}as: app_athens\n", "data"))
    entry, first = record.of("app@delphi"), DataOrigin("athens", "/var/lib/mesh/app/data")
    assert (entry.moving["data"], entry.unconfirmed["data"]) == (DataOrigin("athens", "/srv/app"), (first,))
    record = deploy_next(record, with_confirmations(MOVED, f"{placed}as: app_athens\n", "data", "moved"))
    warned = {each.where: "only copy" in str(purge_warning(record, each)) for each in record.orphans.values()}
    assert warned == {first.location: True, "/srv/app": True}


@pytest.mark.parametrize("last", ["/srv/app", "/var/lib/mesh/app/data"], ids=["corrected", "taken back"])
def test_abandoned_location_gets_purge_warning(last: str) -> None:
    record = deploy_first(TWO_PROVIDERS, AT_SPARTA)
    for place in ("/srv/pap", last):
        record = deploy_next(record, with_confirmations(APP, f"{STAYS}place: {{data: {place}}}\n", "data"))
    assert record.of("app@athens").unconfirmed == {"data": (DataOrigin("athens", "/srv/pap"),)}
    assert ["only copy" in str(purge_warning(record, each)) for each in record.orphans.values()] == [True]


@MOVES
def test_moved_after_fresh_suggests_rollback(name: str, file: str, text: str, back: str) -> None:
    record = deploy_next(
        deploy_first(TWO_PROVIDERS, AT_SPARTA), with_confirmations(file, text, name, "fresh")
    )
    found, codes = resolve_next(record, with_confirmations(file, text, name, "fresh", "moved"))
    assert codes == {Code.MOVE_UNSAID}
    assert f"gitmesh {back}" in [each.command for each in found.refusals[0].answers]


@MOVES
def test_fresh_and_moved_in_one_commit_are_refused(name: str, file: str, text: str, back: str) -> None:
    first = deploy_first(TWO_PROVIDERS, AT_SPARTA)
    assert resolve_next(first, with_confirmations(file, text, name, "fresh", "moved"))[1] == {
        Code.MOVE_UNSAID
    }
    # If moved data is lost later, `fresh` may be added next to the earlier `moved`.
    deploy_next(
        deploy_next(first, with_confirmations(file, text, name, "moved")),
        with_confirmations(file, text, name, "fresh", "moved"),
    )


@pytest.mark.parametrize("place", ["/var/lib/mesh/app", "/var/lib/mesh/app/data/new"])
def test_orphan_overlapping_new_location_cannot_be_purged(place: str) -> None:
    record = deploy_next(
        deploy_first(TWO_PROVIDERS, AT_SPARTA),
        with_confirmations(APP, f"{STAYS}place: {{data: {place}}}\n", "data", "moved"),
    )
    (orphan,) = record.orphans.values()
    assert purge_warning(record, orphan) == f"cannot be purged while app@athens uses {place}"


def test_earlier_fresh_does_not_block_move() -> None:
    record = deploy_first(with_confirmations(APP, STAYS, "data", "fresh"))
    there = f"{STAYS}as: app_athens\n"
    deploy_next(record, with_confirmations(MOVED, there, "data", "fresh", "moved"))
    record = deploy_next(record, with_confirmations(MOVED, there, "data", "fresh"))
    assert (
        not deploy_next(record, with_confirmations(MOVED, there, "data", "fresh", "moved"))
        .of("app@delphi")
        .moving
    )
