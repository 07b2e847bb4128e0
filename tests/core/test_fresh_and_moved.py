"""Confusing `fresh` with `moved` causes a purge warning, and using both is refused (G8)."""

from __future__ import annotations

import pytest

from gitmesh.core.model.confirmations import confirm_provider_moves
from gitmesh.core.model.plan_steps import Verb
from gitmesh.core.model.record import DataOrigin
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.orphans import purge_warning
from tests.core.followed import AT_SPARTA, BOTH, DROP, MOVED, PINNED, Changes, after, deployed, follows
from tests.core.test_resolve import APP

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


def says(file: str, text: str, name: str, *words: str) -> Changes:
    return {**BOTH, APP: None, file: text + "".join(f"{word}: [{name}]\n" for word in words)}


@MOVES
def test_what_a_beginning_left_may_be_the_only_copy(name: str, file: str, text: str, back: str) -> None:
    for word in ("fresh", "moved"):
        record = follows(deployed(BOTH, AT_SPARTA), says(file, text, name))
        record = follows(record, says(file, text, name, word))
        record = confirm_provider_moves(record, [f"app@{file.split('/')[1]}.{name}"])
        later, _ = after(record, says(file, text, name))
        ((id_, orphan),) = later.record.orphans.items()
        purged, _ = after(later.record, says(file, text, name), {"purges.yaml": f"[{id_}]\n"})
        (step,) = (each for each in plan_mesh(later, purged).kept if each.verb is Verb.PURGE_DATA)
        for said in (purge_warning(later.record, orphan), step.why):
            assert ("may be the only copy" in str(said)) == (word == "fresh")


@pytest.mark.parametrize("unassigned", [False, True])
def test_a_move_after_a_place_that_nobody_confirmed_knows_both_places(unassigned: bool) -> None:
    placed = f"{STAYS}place: {{data: /srv/app}}\n"
    record = follows(deployed(BOTH, AT_SPARTA), says(APP, placed, "data"))
    if unassigned:
        record = follows(record, {**BOTH, APP: None, "mesh.yaml": f"{DROP}gitmesh: '0.2.0'\n"})
    record = follows(record, says(MOVED, f"{placed}as: app_athens\n", "data"))
    entry, first = record.of("app@delphi"), DataOrigin("athens", "/var/lib/mesh/app/data")
    assert (entry.moving["data"], entry.unconfirmed["data"]) == (DataOrigin("athens", "/srv/app"), (first,))
    record = follows(record, says(MOVED, f"{placed}as: app_athens\n", "data", "moved"))
    warned = {each.where: "only copy" in str(purge_warning(record, each)) for each in record.orphans.values()}
    assert warned == {first.location: True, "/srv/app": True}


@pytest.mark.parametrize("last", ["/srv/app", "/var/lib/mesh/app/data"], ids=["corrected", "taken back"])
def test_a_place_that_was_given_up_at_once_may_have_the_only_copy(last: str) -> None:
    record = deployed(BOTH, AT_SPARTA)
    for place in ("/srv/pap", last):
        record = follows(record, says(APP, f"{STAYS}place: {{data: {place}}}\n", "data"))
    assert record.of("app@athens").unconfirmed == {"data": (DataOrigin("athens", "/srv/pap"),)}
    assert ["only copy" in str(purge_warning(record, each)) for each in record.orphans.values()] == [True]


@MOVES
def test_moved_after_fresh_is_told_the_way_back(name: str, file: str, text: str, back: str) -> None:
    record = follows(deployed(BOTH, AT_SPARTA), says(file, text, name, "fresh"))
    found, codes = after(record, says(file, text, name, "fresh", "moved"))
    assert codes == {Code.MOVE_UNSAID}
    assert f"gitmesh {back}" in [each.command for each in found.refusals[0].answers]


@MOVES
def test_one_commit_says_one_of_the_two(name: str, file: str, text: str, back: str) -> None:
    first = deployed(BOTH, AT_SPARTA)
    assert after(first, says(file, text, name, "fresh", "moved"))[1] == {Code.MOVE_UNSAID}
    # If moved data is lost later, `fresh` may be added next to the earlier `moved`.
    follows(follows(first, says(file, text, name, "moved")), says(file, text, name, "fresh", "moved"))


@pytest.mark.parametrize("place", ["/var/lib/mesh/app", "/var/lib/mesh/app/data/new"])
def test_an_old_place_in_or_around_the_new_one_is_not_offered_for_a_purge(place: str) -> None:
    record = follows(
        deployed(BOTH, AT_SPARTA), says(APP, f"{STAYS}place: {{data: {place}}}\n", "data", "moved")
    )
    (orphan,) = record.orphans.values()
    assert purge_warning(record, orphan) == f"cannot be purged while app@athens uses {place}"


def test_what_once_began_anew_moves_to_another_machine_as_any_other() -> None:
    record = deployed(says(APP, STAYS, "data", "fresh"))
    there = f"{STAYS}as: app_athens\n"
    follows(record, says(MOVED, there, "data", "fresh", "moved"))
    record = follows(record, says(MOVED, there, "data", "fresh"))
    assert not follows(record, says(MOVED, there, "data", "fresh", "moved")).of("app@delphi").moving
