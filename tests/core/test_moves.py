"""State that survives moves, renames and removals across successive commits."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.compose.declarations import compose
from gitmesh.core.model.confirmations import confirm_provider_moves
from gitmesh.core.model.record import DataOrigin, Record
from gitmesh.core.model.refusal import Code
from tests.cases.test_cases import mesh_files
from tests.core.followed import (
    AT_SPARTA,
    BOTH,
    DROP,
    MESH,
    MOVED,
    PINNED,
    SAID,
    STORE,
    Changes,
    after,
    declared,
    deployed,
    follows,
)
from tests.core.test_resolve import APP, NOTHING

# --- moves (G8) ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("first", "then"), [("/srv/app", "/srv/app/"), ("/srv/app/", "/srv/app")])
def test_a_last_slash_is_no_move(first: str, then: str) -> None:
    before, _ = after(Record(), {APP: f"{SAID}place: {{data: {first}}}\n"})
    found, codes = after(before.record, {APP: f"{SAID}place: {{data: {then}}}\n"})
    assert not codes and compose(found) == compose(before)


@pytest.mark.rule("G8")
@pytest.mark.rule("B14")
def test_an_assignment_that_moves_keeps_its_database_and_its_directory_waits() -> None:
    move = {APP: None, MOVED: SAID + "as: app_athens\n"}
    found, codes = after(deployed(), move)
    assert not codes
    kept = found.record.of("app@delphi")
    assert kept.as_ == "app_athens"
    assert kept.moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}
    assert not found.record.orphans
    provided = compose(found)["sparta"].assignments["postgres@sparta"].provides["postgres-database"]
    assert [each.as_ for each in provided.consumers] == ["app_athens"]

    there = follows(found.record, move, {MOVED: SAID + "as: app_athens\nmoved: {data: true}\n"})
    assert not there.of("app@delphi").moving
    (left,) = there.orphans.values()
    assert (left.node, left.where) == ("athens", "/var/lib/mesh/app/data"), "what stayed behind may be purged"


@pytest.mark.rule("G8")
def test_a_provider_that_moves_is_followed_by_its_consumers() -> None:
    move = {"assignments/sparta/postgres.yaml": None, STORE: "holds: [mesh-store]\nas: postgres_sparta\n"}
    found, codes = after(deployed(), move)
    assert not codes
    assert found.record.of("app@athens").providers["database"] == "postgres@delphi"
    assert not found.record.of("app@athens").leaving
    assert found.record.holders["mesh-store"] == "postgres@delphi"
    assert not found.record.orphans


@pytest.mark.rule("G8")
@pytest.mark.rule("B17")
def test_a_module_that_is_renamed_keeps_identity_ports_and_data() -> None:
    module = mesh_files(NOTHING)["modules/app/module.yaml"].decode()
    renamed = {
        APP: None,
        "modules/app/module.yaml": None,
        "modules/shop/module.yaml": module.replace("module: app\n", "module: shop\n"),
        "assignments/athens/shop.yaml": SAID + "place: {http: 31000}\n",
    }
    before = deployed()
    assert after(before, renamed)[1] == {Code.MOVE_UNSAID}
    record = follows(before, renamed, {"assignments/athens/shop.yaml": SAID + "as: app_athens\n"})
    kept = record.of("shop@athens")
    assert kept.ports == before.of("app@athens").ports
    assert kept.resources == before.of("app@athens").resources
    assert kept.moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}
    # The confirmation of an earlier move does not apply to this move.
    moved = {APP: SAID + "moved: {data: true}\n"}
    renamed["assignments/athens/shop.yaml"] = SAID + "as: app_athens\nmoved: {data: true}\n"
    assert after(follows(before, moved), renamed)[1] == {Code.MOVED_LEFTOVER}


@pytest.mark.rule("G8")
def test_a_renamed_node_is_one_mistake_until_it_says_what_it_was() -> None:
    node = mesh_files(NOTHING)["nodes/delphi.yaml"].decode()
    files = mesh_files(NOTHING)
    moved = {path: text.decode() for path, text in files.items() if path.startswith("assignments/delphi/")}
    renamed: dict[str, str | None] = {"nodes/delphi.yaml": None, "nodes/corinth.yaml": node}
    renamed |= dict.fromkeys(moved)
    renamed |= {path.replace("delphi", "corinth"): text for path, text in moved.items()}
    before = deployed()
    found, codes = after(before, renamed)
    assert codes == {Code.MOVE_UNSAID}
    (refusal,) = found.refusals
    assert refusal.answers[0].command == "gitmesh node rename delphi corinth"
    said = {path: f"{text}as: {path.split('/')[2][:-5]}_delphi\n" for path, text in moved.items()}
    said = {path.replace("delphi/", "corinth/"): text for path, text in said.items()}
    record = follows(before, renamed, {"nodes/corinth.yaml": f"{node}was: delphi\n"}, said)
    was, now = before.of("edge@delphi"), record.of("edge@corinth")
    assert (now.ports, now.as_) == (was.ports, "edge_delphi")
    assert record.of("app@athens").providers["web"] == "edge@corinth"
    assert record.of("vault@corinth").places == before.of("vault@delphi").places
    assert not record.orphans and not any(each.moving for each in record.assignments.values())
    assert follows(record, renamed, said) == record, "it says so once"


@pytest.mark.rule("G8")
@pytest.mark.parametrize("was", ["", "was: sparta-of-old\n"], ids=["nothing", "another-name"])
def test_a_machine_renamed_under_a_name_that_it_no_longer_has_is_asked_about(was: str) -> None:
    """The deploy knows the node's last name even if `was` is outdated or the rename is reverted."""
    files = mesh_files(NOTHING)
    node = files["nodes/athens.yaml"].decode()
    corinth = "assignments/corinth/app.yaml"
    renamed: dict[str, str | None] = {"nodes/athens.yaml": None, "nodes/corinth.yaml": node + was}
    renamed |= {APP: None, corinth: SAID + "as: app_athens\n"}
    before = deployed()
    found, codes = after(before, renamed)
    assert codes == {Code.MOVE_UNSAID}
    (refusal,) = found.refusals
    assert refusal.answers[0].command == "gitmesh node rename athens corinth"
    record = follows(before, renamed, {"nodes/corinth.yaml": f"{node}was: athens\n"})
    assert not record.of("app@corinth").moving
    assert record.of("app@corinth").ports == before.of("app@athens").ports
    # A different machine is accepted if the old one still exists or the data is already copied.
    still = follows(
        before, renamed, {"nodes/athens.yaml": node, "nodes/corinth.yaml": node.replace("11", "19")}
    )
    assert still.of("app@corinth").moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}
    there = follows(before, renamed, {corinth: SAID + "as: app_athens\nmoved: {data: true}\n"})
    assert not there.of("app@corinth").moving


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    "change",
    [{APP: SAID + "place: {data: /srv/app}\n"}, {"nodes/athens.yaml": "address: 10.7.0.11\nroot: /srv\n"}],
    ids=["a-placement", "a-root"],
)
def test_a_directory_that_moves_says_where_its_data_is_until_it_is_there(change: Changes) -> None:
    old = DataOrigin("athens", "/var/lib/mesh/app/data")
    record = follows(deployed(), change)
    assert record.of("app@athens").moving == {"data": old}
    assert not record.orphans, "it is nobody's orphan as long as it is waited for"
    assert declared(after(record, change)[0]).assignments["app@athens"].directories["data"].moving == old
    record = follows(record, change)
    assert record.of("app@athens").moving == {"data": old}
    back = follows(record)
    assert not back.of("app@athens").moving
    said = change.get(APP) or SAID
    there = follows(record, change, {APP: f"{said}moved: {{data: true}}\n"})
    assert not there.of("app@athens").moving
    whole = declared(after(there, change, {APP: f"{said}moved: {{data: true}}\n"})[0])
    assert whole.assignments["app@athens"].directories["data"].moving is None
    assert [each.where for each in there.orphans.values()] == [old.location]


@pytest.mark.rule("G8")
def test_moved_counts_for_one_move() -> None:
    moved = "moved: {data: true}\n"
    record = follows(deployed(), {APP: SAID + "place: {data: /srv/app}\n" + moved})
    assert record.of("app@athens").moved
    assert after(record, {APP: SAID + "place: {data: /srv/two}\n" + moved})[1] == {Code.MOVED_LEFTOVER}
    assert follows(record, {APP: SAID + "place: {data: /srv/two}\n"}).of("app@athens").moving


@pytest.mark.rule("G8")
def test_moved_counts_for_no_move_to_another_machine_after_that() -> None:
    here = {APP: SAID + "as: app_athens\n"}
    there = {APP: None, MOVED: SAID + "as: app_athens\nmoved: [data]\n"}
    at_delphi = follows(follows(deployed(), {APP: None, MOVED: SAID + "as: app_athens\n"}), there)
    by_hand = {APP: there[MOVED]}
    assert after(at_delphi, by_hand)[1] == {Code.MOVED_LEFTOVER}
    waits = follows(at_delphi, here)
    assert waits.of("app@athens").moving == {"data": DataOrigin("delphi", "/var/lib/mesh/app/data")}
    still = follows(waits, there)
    assert still.of("app@delphi") == at_delphi.of("app@delphi"), "nobody said that anything came back"
    assert [*still.orphans.values()] == [*at_delphi.orphans.values()], "athens has an older copy again"
    back = follows(waits, by_hand)
    assert not back.of("app@athens").moving

    # Reverting the return restores the old `moved`, whether in one deploy or two.
    assert after(back, there)[1] == {Code.MOVED_LEFTOVER}
    forgotten = follows(back, here)
    found, codes = after(forgotten, there)
    assert codes == {Code.MOVED_LEFTOVER}
    assert "the data of `data` is moving back" in found.refusals[0].message
    again = follows(forgotten, there, {MOVED: SAID + "as: app_athens\n"})
    assert again.of("app@delphi").moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}
    assert not follows(again, there).of("app@delphi").moving


@pytest.mark.rule("G8")
@pytest.mark.parametrize("works", [True, False])
def test_moved_counts_for_no_return_to_an_earlier_provider(works: bool) -> None:
    def confirmed(record: Record) -> Record:
        return confirm_provider_moves(record, ["app@athens.database"]) if works else record

    there, back = {APP: PINNED + "moved: [database]\n"}, {APP: AT_SPARTA[APP] + "moved: [database]\n"}
    at_delphi = confirmed(follows(follows(deployed(BOTH, AT_SPARTA), BOTH, {APP: PINNED}), BOTH, there))
    at_sparta = confirmed(follows(follows(at_delphi, BOTH, AT_SPARTA), BOTH, back))
    assert after(at_sparta, BOTH, there)[1] == {Code.MOVED_LEFTOVER}
    forgotten = follows(at_sparta, BOTH, AT_SPARTA)
    assert after(forgotten, BOTH, there)[1] == {Code.MOVED_LEFTOVER}
    assert follows(forgotten, BOTH, {APP: PINNED}).of("app@athens").data_at == {"database": "postgres@sparta"}


# --- drops (G3) ----------------------------------------------------------------------------------------


@pytest.mark.rule("G3")
def test_a_drop_is_said_and_its_allowance_does_not_stay() -> None:
    before = deployed()
    assert after(before, {APP: None})[1] == {Code.DROP_UNSAID}
    record = follows(before, {APP: None, "mesh.yaml": DROP})
    assert record.dropped == ("athens",)
    assert after(record, {"mesh.yaml": DROP})[1] == {Code.DROP_LEFTOVER}
    assert follows(record, {APP: None}).dropped == ()


@pytest.mark.rule("G3")
def test_a_second_drop_from_one_node_is_told_to_wait_for_a_deploy_between() -> None:
    record = replace(deployed(), dropped=("athens",))
    (used_up,) = after(record, {APP: None, "mesh.yaml": DROP})[0].refusals
    assert "the last deploy already used `athens`" in used_up.message
    (unsaid,) = after(record, {APP: None})[0].refusals
    assert "first deploy a commit that only removes athens" in unsaid.answers[0].text
    assert follows(follows(record), {APP: None, "mesh.yaml": DROP}).dropped == ("athens",)


@pytest.mark.rule("G3")
def test_a_spread_that_is_refused_drops_nothing() -> None:
    spread = {"spreads/apps.yaml": "module: app\nlabel: web\n"}
    node = {"nodes/athens.yaml": "address: 10.7.0.11\nlabels: [web]\n"}
    files: Changes = {APP: None, **spread, **node, "values/app.yaml": "mesh: {}\n"}
    before = Record({"app@athens": deployed().of("app@athens")})
    _, codes = after(before, files, {"spreads/apps.yaml": "module: app\nlable: web\n"})
    assert codes == {Code.SCHEMA}


# --- providers (G1, D9, B21) and seats (B13) -----------------------------------------------------------


@pytest.mark.rule("D9")
@pytest.mark.rule("B21")
def test_a_provider_is_being_left_until_the_new_one_is_confirmed() -> None:
    both = {**MESH, STORE: "uses: []\n"}
    before = deployed(both, {APP: SAID + "pins: {database: postgres@sparta}\n"})
    record = follows(before, both, {APP: PINNED})
    assert record.of("app@athens").leaving == {"database": "postgres@sparta"}
    assert not record.orphans, "its old database is not nobody's yet"

    gone: Changes = {"assignments/sparta/postgres.yaml": None, STORE: "holds: [mesh-store]\n", APP: PINNED}
    gone = {**MESH, **gone}
    assert Code.PROVIDER_IN_USE in after(record, gone)[1]
    assert confirm_provider_moves(record, ["app@athens.database"]) == record, (
        "its data has still to come along"
    )
    there = {APP: PINNED + "moved: {data: true}\n"}
    record = follows(record, both, there)
    left = confirm_provider_moves(
        record, ["app@athens.database", "app@athens.nothing", "nobody@athens.database"]
    )
    assert confirm_provider_moves(left, ["app@athens.database"]) == left
    assert [(id_, each.where) for id_, each in left.orphans.items()] == [("o1", "postgres@sparta")]
    assert follows(left, both, there) == left
    assert Code.PROVIDER_IN_USE not in after(left, gone, there)[1]
    # The completed move does not confirm the next one: the second provider has the data.
    again = {**both, APP: SAID + "pins: {database: postgres@sparta}\n"}
    assert follows(left, again).of("app@athens").leaving == {"database": "postgres@delphi"}


@pytest.mark.rule("D9")
def test_one_that_moves_back_leaves_nobody() -> None:
    both = {**MESH, STORE: "uses: []\n"}
    pinned = {APP: SAID + "pins: {database: postgres@sparta}\n"}
    before = deployed(both, pinned)
    record = follows(follows(before, both, {APP: PINNED}), both, pinned)
    assert not record.of("app@athens").leaving
    assert [each.where for each in record.orphans.values()] == ["postgres@delphi"]


@pytest.mark.rule("D9", "D5")
def test_data_that_was_brought_over_is_nobodys_orphan_when_it_moves_again_at_once() -> None:
    """The second move's deploy is the first that could learn that the first move finished."""
    many = {**MESH, STORE: "uses: []\n", "assignments/athens/postgres.yaml": "uses: []\n"}
    before = deployed(many, {APP: SAID + "pins: {database: postgres@sparta}\n"})
    there = follows(follows(before, many, {APP: PINNED}), many, {APP: PINNED + "moved: {data: true}\n"})
    record = follows(there, many, {APP: SAID + "pins: {database: postgres@sparta}\n"})
    kept = record.of("app@athens")
    assert kept.data_at == kept.leaving == {"database": "postgres@delphi"}
    assert "postgres@delphi" not in {each.where for each in record.orphans.values()}


@pytest.mark.rule("G1")
def test_a_provider_that_stops_providing_is_not_replaced_unsaid() -> None:
    edge = mesh_files(NOTHING)["modules/edge/module.yaml"].decode()
    other = {
        "modules/proxy/module.yaml": edge.replace("module: edge", "module: proxy").replace(
            "[mesh-edge]", "[]"
        ),
        "assignments/sparta/proxy.yaml": "uses: []\n",
    }
    before = deployed()
    less = {
        "modules/edge/module.yaml": edge.partition("provides:")[0].replace("[mesh-edge]", "[]"),
        "assignments/delphi/edge.yaml": "uses: []\n",
    }
    found, codes = after(before, other, less)
    assert codes == {Code.PROVIDER_CHANGED}
    assert found.refusals[0].answers[0].text == "to keep using edge@delphi, have it provide `route` as before"
    assert not after(before, other, less, {APP: SAID + "pins: {web: proxy@sparta}\n"})[1]


@pytest.mark.rule("G1")
def test_consumers_of_a_seat_move_with_it_where_a_person_chose_its_new_holder() -> None:
    module = mesh_files(NOTHING)["modules/app/module.yaml"].decode()
    named = {
        "modules/app/module.yaml": module.replace(
            "postgres-database}", "postgres-database, seat: mesh-store}"
        )
    }
    moved = {"assignments/sparta/postgres.yaml": "uses: []\n", STORE: "holds: [mesh-store]\n"}
    before = deployed(named, MESH)
    assert after(before, named, moved, MESH)[1] == {Code.PROVIDER_CHANGED}
    chosen = MESH["mesh.yaml"] + "choose: {postgres-database: postgres@delphi}\n"
    record = follows(before, named, moved, {"mesh.yaml": chosen})
    assert record.of("app@athens").leaving == {"database": "postgres@sparta"}


@pytest.mark.rule("B21")
def test_a_requirement_that_goes_with_its_provider_has_no_provider_in_use() -> None:
    module = mesh_files(NOTHING)["modules/app/module.yaml"].decode()
    lines = [each for each in module.splitlines() if "web" not in each]
    without = {
        "modules/app/module.yaml": "\n".join(lines) + "\n",
        APP: "uses: []\n",
        "assignments/delphi/edge.yaml": None,
    }
    assert after(deployed(), without)[1] == set()


@pytest.mark.rule("B13")
def test_a_guarded_seat_moves_by_break_glass_alone() -> None:
    before = deployed()
    moved = {
        "assignments/delphi/vault.yaml": "uses: []\n",
        "assignments/athens/vault.yaml": "holds: [mesh-vault]\n",
    }
    assert after(before, moved)[1] == {Code.SEAT_BREAK_GLASS}
    renamed = {
        "assignments/delphi/vault.yaml": None,
        "assignments/athens/vault.yaml": "holds: [mesh-vault]\nas: vault_delphi\n",
    }
    assert after(before, renamed)[1] == {Code.SEAT_BREAK_GLASS}, "`as` is no way around"
    nobody = follows_vault(before)
    assert nobody.holders["mesh-vault"] == "vault@delphi", "nor are two commits"
    revoked = {"nodes/delphi.yaml": mesh_files(NOTHING)["nodes/delphi.yaml"].decode() + "state: revoked\n"}
    assert not after(before, moved, revoked)[1]
    assert not after(replace(before, holders={}), moved)[1], "raised for the first time"


def follows_vault(before: Record) -> Record:
    """Return the record of a commit without a vault holder, ignoring refusals."""
    return after(before, {"assignments/delphi/vault.yaml": "uses: []\n"})[0].record


# --- reverted moves ------------------------------------------------------------------------------------


@pytest.mark.rule("G8")
@pytest.mark.parametrize("said", ["", "moved: {data: true}\n"])
def test_the_revert_of_a_deployed_move_resolves(said: str) -> None:
    move = {APP: None, MOVED: SAID + "as: app_athens\n"}
    before = deployed()
    record = follows(follows(before, move), move, {MOVED: f"{SAID}as: app_athens\n{said}"})
    back = follows(record).of("app@athens")
    assert (back.as_, back.resources) == ("app_athens", before.of("app@athens").resources)
    there = {"data": DataOrigin("delphi", "/var/lib/mesh/app/data")}
    assert back.moving == (there if said else {}), "it is where it was last said to be"


@pytest.mark.rule("G8")
def test_a_module_renamed_before_it_has_data_and_back_after_is_not_started_on_the_empty_directory() -> None:
    module = mesh_files(NOTHING)["modules/app/module.yaml"].decode()
    renamed = {
        APP: None,
        "modules/app/module.yaml": None,
        "modules/shop/module.yaml": module.replace("module: app\n", "module: shop\n"),
        "assignments/athens/shop.yaml": SAID + "as: app_athens\n",
    }
    back = follows(follows(deployed(), renamed))
    assert back.of("app@athens").moving == {"data": DataOrigin("athens", "/var/lib/mesh/shop/data")}


@pytest.mark.rule("G8")
def test_one_that_moved_is_told_from_one_that_is_new() -> None:
    both = {APP: None, MOVED: SAID, "assignments/sparta/app.yaml": "values: {web.name: b.example.org}\n"}
    found, codes = after(deployed(), both)
    assert codes == {Code.MOVE_UNSAID}
    (refusal,) = found.refusals
    assert [each.command for each in refusal.answers] == [
        "gitmesh move app@athens app@delphi",
        "gitmesh move app@athens app@sparta",
        "gitmesh assign app delphi --fresh database --fresh data",
    ]
    said = {**both, MOVED: SAID + "fresh: true\n"}
    (refusal,) = after(deployed(), said)[0].refusals
    assert refusal.answers[0].command == "gitmesh move app@athens app@sparta"


@pytest.mark.rule("G8")
@pytest.mark.rule("B14")
def test_a_second_database_keeps_its_name_through_a_move() -> None:
    """A long identity hashes its suffix, so no `as` value could express it."""
    module = mesh_files(NOTHING)["modules/app/module.yaml"].decode()
    two = module.replace("module: app\n", "module: audited-app\n").replace(
        "  web:", "  audit:    {module: postgres-database, as: audit}\n  web:"
    )
    two = two.replace("      URL:", "      AUDIT_URL_FILE: {file: '${audit:url}'}\n      URL:")
    files = {APP: None, "modules/app/module.yaml": None, "modules/audited-app/module.yaml": two}
    before = deployed(files, {"assignments/athens/audited-app.yaml": SAID})
    kept = before.of("audited-app@athens")
    move = {"assignments/delphi/audited-app.yaml": f"{SAID}as: {kept.as_}\n"}
    found, codes = after(before, files, move)
    assert not codes
    assert found.record.of("audited-app@delphi").resources == kept.resources
    provided = compose(found)["sparta"].assignments["postgres@sparta"].provides["postgres-database"]
    assert {each.as_ for each in provided.consumers} == {each.as_ for each in kept.resources.values()}


@pytest.mark.rule("B21")
def test_a_provider_that_is_gone_is_one_mistake_whoever_is_pinned_to_it() -> None:
    many = {f"assignments/{node}/app.yaml": f"values: {{web.name: {node}.example.org}}\n"
            "pins: {database: postgres@sparta}\n" for node in ("athens", "delphi", "sparta")}  # fmt: skip
    chosen = {"mesh.yaml": MESH["mesh.yaml"] + "choose: {postgres-database: postgres@sparta}\n"}
    gone = {"assignments/sparta/postgres.yaml": None}
    found, codes = after(deployed(BOTH, many, chosen), BOTH, many, chosen, gone)
    assert codes == {Code.PROVIDER_IN_USE}, "the mesh's choice of it is part of that"
    (refusal,) = found.refusals
    assert "app@athens.database, app@delphi.database, app@sparta.database" in refusal.message
    assert refusal.answers[0].command == "gitmesh assign postgres sparta --hold mesh-store"


@pytest.mark.rule("B21")
def test_a_provider_without_data_that_moved_by_hand_is_said_to_be_the_same_one() -> None:
    moved = {"assignments/delphi/edge.yaml": None, "assignments/sparta/edge.yaml": "holds: [mesh-edge]\n"}
    found, codes = after(deployed(), moved)
    assert codes == {Code.PROVIDER_IN_USE}
    assert found.refusals[0].answers[0].command == "gitmesh move edge@delphi edge@sparta"
    assert not after(deployed(), moved, {"assignments/sparta/edge.yaml": "as: edge_delphi\n"})[1]


def test_the_revert_of_a_rename_that_began_anew_is_led_back_to_its_own_data() -> None:
    module = mesh_files(NOTHING)["modules/app/module.yaml"].decode()
    anew = {
        APP: None,
        "modules/app/module.yaml": None,
        "modules/shop/module.yaml": module.replace("module: app\n", "module: shop\n"),
        "assignments/athens/shop.yaml": SAID + "fresh: true\n",
        "mesh.yaml": mesh_files(NOTHING)["mesh.yaml"].decode() + "allow: {drop: [athens]}\n",
    }
    record = follows(deployed(), anew)
    found, codes = after(record)
    assert Code.ORPHAN_FOUND not in codes, "it would advise to purge the only copy"
    (asked,) = (each for each in found.refusals if each.code is Code.MOVE_UNSAID)
    assert "`as: app_athens`" in asked.answers[0].text
