"""State that survives moves, renames and removals across successive commits."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.record import DataOrigin, Record
from gitmesh.core.model.refusal import Code
from tests.cases.support import mesh_files
from tests.core.commit_sequence import (
    APP_VALUES,
    AT_SPARTA,
    DROP,
    MESH,
    MOVED,
    PINNED,
    STORE,
    TWO_PROVIDERS,
    Changes,
    declared,
    deploy_first,
    deploy_next,
    resolve_next,
)
from tests.core.resolve.support import APP, BASE_CASE

# --- moves (G8) ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("first", "then"), [("/srv/app", "/srv/app/"), ("/srv/app/", "/srv/app")])
def test_trailing_slash_is_not_a_move(first: str, then: str) -> None:
    before, _ = resolve_next(Record(), {APP: f"{APP_VALUES}place: {{data: {first}}}\n"})
    found, codes = resolve_next(before.record, {APP: f"{APP_VALUES}place: {{data: {then}}}\n"})
    assert not codes and build_declarations(found) == build_declarations(before)


@pytest.mark.rule("G8")
@pytest.mark.rule("B14")
def test_moved_assignment_keeps_database_and_awaits_directory() -> None:
    move = {APP: None, MOVED: APP_VALUES + "as: app_athens\n"}
    found, codes = resolve_next(deploy_first(), move)
    assert not codes
    kept = found.record.of("app@delphi")
    assert kept.as_ == "app_athens"
    assert kept.moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}
    assert not found.record.orphans
    provided = (
        build_declarations(found)["sparta"].assignments["postgres@sparta"].provides["postgres-database"]
    )
    assert [each.as_ for each in provided.consumers] == ["app_athens"]

    there = deploy_next(found.record, move, {MOVED: APP_VALUES + "as: app_athens\nmoved: {data: true}\n"})
    assert not there.of("app@delphi").moving
    (left,) = there.orphans.values()
    assert (left.node, left.where) == ("athens", "/var/lib/mesh/app/data"), "what stayed behind may be purged"


@pytest.mark.rule("G8")
def test_a_provider_that_moves_is_followed_by_its_consumers() -> None:
    move = {"assignments/sparta/postgres.yaml": None, STORE: "holds: [mesh-store]\nas: postgres_sparta\n"}
    found, codes = resolve_next(deploy_first(), move)
    assert not codes
    assert found.record.of("app@athens").providers["database"] == "postgres@delphi"
    assert not found.record.of("app@athens").leaving
    assert found.record.holders["mesh-store"] == "postgres@delphi"
    assert not found.record.orphans


@pytest.mark.rule("G8")
@pytest.mark.rule("B17")
def test_a_module_that_is_renamed_keeps_identity_ports_and_data() -> None:
    module = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    renamed = {
        APP: None,
        "modules/app/module.yaml": None,
        "modules/shop/module.yaml": module.replace("module: app\n", "module: shop\n"),
        "assignments/athens/shop.yaml": APP_VALUES + "place: {http: 31000}\n",
    }
    before = deploy_first()
    assert resolve_next(before, renamed)[1] == {Code.MOVE_UNSAID}
    record = deploy_next(before, renamed, {"assignments/athens/shop.yaml": APP_VALUES + "as: app_athens\n"})
    kept = record.of("shop@athens")
    assert kept.ports == before.of("app@athens").ports
    assert kept.resources == before.of("app@athens").resources
    assert kept.moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}
    # The confirmation of an earlier move does not apply to this move.
    moved = {APP: APP_VALUES + "moved: {data: true}\n"}
    renamed["assignments/athens/shop.yaml"] = APP_VALUES + "as: app_athens\nmoved: {data: true}\n"
    assert resolve_next(deploy_next(before, moved), renamed)[1] == {Code.MOVED_LEFTOVER}


@pytest.mark.rule("G8")
def test_node_rename_without_was_is_one_refusal() -> None:
    node = mesh_files(BASE_CASE)["nodes/delphi.yaml"].decode()
    files = mesh_files(BASE_CASE)
    moved = {path: text.decode() for path, text in files.items() if path.startswith("assignments/delphi/")}
    renamed: dict[str, str | None] = {"nodes/delphi.yaml": None, "nodes/corinth.yaml": node}
    renamed |= dict.fromkeys(moved)
    renamed |= {path.replace("delphi", "corinth"): text for path, text in moved.items()}
    before = deploy_first()
    found, codes = resolve_next(before, renamed)
    assert codes == {Code.MOVE_UNSAID}
    (refusal,) = found.refusals
    assert refusal.answers[0].command == "gitmesh node rename delphi corinth"
    said = {path: f"{text}as: {path.split('/')[2][:-5]}_delphi\n" for path, text in moved.items()}
    said = {path.replace("delphi/", "corinth/"): text for path, text in said.items()}
    record = deploy_next(before, renamed, {"nodes/corinth.yaml": f"{node}was: delphi\n"}, said)
    was, now = before.of("edge@delphi"), record.of("edge@corinth")
    assert (now.ports, now.as_) == (was.ports, "edge_delphi")
    assert record.of("app@athens").providers["web"] == "edge@corinth"
    assert record.of("vault@corinth").places == before.of("vault@delphi").places
    assert not record.orphans and not any(each.moving for each in record.assignments.values())
    assert deploy_next(record, renamed, said) == record, "it says so once"


@pytest.mark.rule("G8")
@pytest.mark.parametrize("was", ["", "was: sparta-of-old\n"], ids=["nothing", "another-name"])
def test_node_rename_with_outdated_was_is_refused(was: str) -> None:
    """The deploy knows the node's last name even if `was` is outdated or the rename is reverted."""
    files = mesh_files(BASE_CASE)
    node = files["nodes/athens.yaml"].decode()
    corinth = "assignments/corinth/app.yaml"
    renamed: dict[str, str | None] = {"nodes/athens.yaml": None, "nodes/corinth.yaml": node + was}
    renamed |= {APP: None, corinth: APP_VALUES + "as: app_athens\n"}
    before = deploy_first()
    found, codes = resolve_next(before, renamed)
    assert codes == {Code.MOVE_UNSAID}
    (refusal,) = found.refusals
    assert refusal.answers[0].command == "gitmesh node rename athens corinth"
    record = deploy_next(before, renamed, {"nodes/corinth.yaml": f"{node}was: athens\n"})
    assert not record.of("app@corinth").moving
    assert record.of("app@corinth").ports == before.of("app@athens").ports
    # A different machine is accepted if the old one still exists or the data is already copied.
    still = deploy_next(
        before, renamed, {"nodes/athens.yaml": node, "nodes/corinth.yaml": node.replace("11", "19")}
    )
    assert still.of("app@corinth").moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}
    there = deploy_next(before, renamed, {corinth: APP_VALUES + "as: app_athens\nmoved: {data: true}\n"})
    assert not there.of("app@corinth").moving


@pytest.mark.rule("G8")
@pytest.mark.parametrize(
    "change",
    [
        {APP: APP_VALUES + "place: {data: /srv/app}\n"},
        {"nodes/athens.yaml": "address: 10.7.0.11\nroot: /srv\n"},
    ],
    ids=["a-placement", "a-root"],
)
def test_moving_directory_records_origin_until_confirmed(change: Changes) -> None:
    old = DataOrigin("athens", "/var/lib/mesh/app/data")
    record = deploy_next(deploy_first(), change)
    assert record.of("app@athens").moving == {"data": old}
    assert not record.orphans, "it is nobody's orphan as long as it is waited for"
    assert (
        declared(resolve_next(record, change)[0]).assignments["app@athens"].directories["data"].moving == old
    )
    record = deploy_next(record, change)
    assert record.of("app@athens").moving == {"data": old}
    back = deploy_next(record)
    assert not back.of("app@athens").moving
    said = change.get(APP) or APP_VALUES
    there = deploy_next(record, change, {APP: f"{said}moved: {{data: true}}\n"})
    assert not there.of("app@athens").moving
    whole = declared(resolve_next(there, change, {APP: f"{said}moved: {{data: true}}\n"})[0])
    assert whole.assignments["app@athens"].directories["data"].moving is None
    assert [each.where for each in there.orphans.values()] == [old.location]


@pytest.mark.rule("G8")
def test_moved_counts_for_one_move() -> None:
    moved = "moved: {data: true}\n"
    record = deploy_next(deploy_first(), {APP: APP_VALUES + "place: {data: /srv/app}\n" + moved})
    assert record.of("app@athens").moved
    assert resolve_next(record, {APP: APP_VALUES + "place: {data: /srv/two}\n" + moved})[1] == {
        Code.MOVED_LEFTOVER
    }
    assert deploy_next(record, {APP: APP_VALUES + "place: {data: /srv/two}\n"}).of("app@athens").moving


@pytest.mark.rule("G8")
def test_moved_does_not_confirm_later_move_to_another_node() -> None:
    here = {APP: APP_VALUES + "as: app_athens\n"}
    there = {APP: None, MOVED: APP_VALUES + "as: app_athens\nmoved: [data]\n"}
    at_delphi = deploy_next(
        deploy_next(deploy_first(), {APP: None, MOVED: APP_VALUES + "as: app_athens\n"}), there
    )
    by_hand = {APP: there[MOVED]}
    assert resolve_next(at_delphi, by_hand)[1] == {Code.MOVED_LEFTOVER}
    waits = deploy_next(at_delphi, here)
    assert waits.of("app@athens").moving == {"data": DataOrigin("delphi", "/var/lib/mesh/app/data")}
    still = deploy_next(waits, there)
    assert still.of("app@delphi") == at_delphi.of("app@delphi"), "nobody said that anything came back"
    assert [*still.orphans.values()] == [*at_delphi.orphans.values()], "athens has an older copy again"
    back = deploy_next(waits, by_hand)
    assert not back.of("app@athens").moving

    # Reverting the return restores the old `moved`, whether in one deploy or two.
    assert resolve_next(back, there)[1] == {Code.MOVED_LEFTOVER}
    forgotten = deploy_next(back, here)
    found, codes = resolve_next(forgotten, there)
    assert codes == {Code.MOVED_LEFTOVER}
    assert "the data of `data` is moving back" in found.refusals[0].message
    again = deploy_next(forgotten, there, {MOVED: APP_VALUES + "as: app_athens\n"})
    assert again.of("app@delphi").moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}
    assert not deploy_next(again, there).of("app@delphi").moving


@pytest.mark.rule("G8")
@pytest.mark.parametrize("works", [True, False])
def test_moved_does_not_confirm_return_to_earlier_provider(works: bool) -> None:
    def confirmed(record: Record) -> Record:
        return apply_confirmations(record, ["app@athens.database"]) if works else record

    there, back = {APP: PINNED + "moved: [database]\n"}, {APP: AT_SPARTA[APP] + "moved: [database]\n"}
    at_delphi = confirmed(
        deploy_next(
            deploy_next(deploy_first(TWO_PROVIDERS, AT_SPARTA), TWO_PROVIDERS, {APP: PINNED}),
            TWO_PROVIDERS,
            there,
        )
    )
    at_sparta = confirmed(deploy_next(deploy_next(at_delphi, TWO_PROVIDERS, AT_SPARTA), TWO_PROVIDERS, back))
    assert resolve_next(at_sparta, TWO_PROVIDERS, there)[1] == {Code.MOVED_LEFTOVER}
    forgotten = deploy_next(at_sparta, TWO_PROVIDERS, AT_SPARTA)
    assert resolve_next(forgotten, TWO_PROVIDERS, there)[1] == {Code.MOVED_LEFTOVER}
    assert deploy_next(forgotten, TWO_PROVIDERS, {APP: PINNED}).of("app@athens").data_at == {
        "database": "postgres@sparta"
    }


# --- drops (G3) ----------------------------------------------------------------------------------------


@pytest.mark.rule("G3")
def test_drop_requires_single_use_allowance() -> None:
    before = deploy_first()
    assert resolve_next(before, {APP: None})[1] == {Code.DROP_UNSAID}
    record = deploy_next(before, {APP: None, "mesh.yaml": DROP})
    assert record.dropped == ("athens",)
    assert resolve_next(record, {"mesh.yaml": DROP})[1] == {Code.DROP_LEFTOVER}
    assert deploy_next(record, {APP: None}).dropped == ()


@pytest.mark.rule("G3")
def test_second_drop_requires_intermediate_deploy() -> None:
    record = replace(deploy_first(), dropped=("athens",))
    (used_up,) = resolve_next(record, {APP: None, "mesh.yaml": DROP})[0].refusals
    assert "the last deploy already used `athens`" in used_up.message
    (unsaid,) = resolve_next(record, {APP: None})[0].refusals
    assert "first deploy a commit that only removes athens" in unsaid.answers[0].text
    assert deploy_next(deploy_next(record), {APP: None, "mesh.yaml": DROP}).dropped == ("athens",)


@pytest.mark.rule("G3")
def test_a_spread_that_is_refused_drops_nothing() -> None:
    spread = {"spreads/apps.yaml": "module: app\nlabel: web\n"}
    node = {"nodes/athens.yaml": "address: 10.7.0.11\nlabels: [web]\n"}
    files: Changes = {APP: None, **spread, **node, "values/app.yaml": "mesh: {}\n"}
    before = Record({"app@athens": deploy_first().of("app@athens")})
    _, codes = resolve_next(before, files, {"spreads/apps.yaml": "module: app\nlable: web\n"})
    assert codes == {Code.SCHEMA}


# --- providers (G1, D9, B21) and seats (B13) -----------------------------------------------------------


@pytest.mark.rule("D9")
@pytest.mark.rule("B21")
def test_old_provider_is_kept_until_new_one_is_confirmed() -> None:
    both = {**MESH, STORE: "uses: []\n"}
    before = deploy_first(both, {APP: APP_VALUES + "pins: {database: postgres@sparta}\n"})
    record = deploy_next(before, both, {APP: PINNED})
    assert record.of("app@athens").leaving == {"database": "postgres@sparta"}
    assert not record.orphans, "its old database is not nobody's yet"

    gone: Changes = {"assignments/sparta/postgres.yaml": None, STORE: "holds: [mesh-store]\n", APP: PINNED}
    gone = {**MESH, **gone}
    assert Code.PROVIDER_IN_USE in resolve_next(record, gone)[1]
    assert apply_confirmations(record, ["app@athens.database"]) == record, "its data has still to come along"
    there = {APP: PINNED + "moved: {data: true}\n"}
    record = deploy_next(record, both, there)
    left = apply_confirmations(
        record, ["app@athens.database", "app@athens.nothing", "nobody@athens.database"]
    )
    assert apply_confirmations(left, ["app@athens.database"]) == left
    assert [(id_, each.where) for id_, each in left.orphans.items()] == [("o1", "postgres@sparta")]
    assert deploy_next(left, both, there) == left
    assert Code.PROVIDER_IN_USE not in resolve_next(left, gone, there)[1]
    # The completed move does not confirm the next one: the second provider has the data.
    again = {**both, APP: APP_VALUES + "pins: {database: postgres@sparta}\n"}
    assert deploy_next(left, again).of("app@athens").leaving == {"database": "postgres@delphi"}


@pytest.mark.rule("D9")
def test_returning_to_old_provider_cancels_move() -> None:
    both = {**MESH, STORE: "uses: []\n"}
    pinned = {APP: APP_VALUES + "pins: {database: postgres@sparta}\n"}
    before = deploy_first(both, pinned)
    record = deploy_next(deploy_next(before, both, {APP: PINNED}), both, pinned)
    assert not record.of("app@athens").leaving
    assert [each.where for each in record.orphans.values()] == ["postgres@delphi"]


@pytest.mark.rule("D9", "D5")
def test_immediate_second_move_does_not_orphan_data() -> None:
    """The second move's deploy is the first that could learn that the first move finished."""
    many = {**MESH, STORE: "uses: []\n", "assignments/athens/postgres.yaml": "uses: []\n"}
    before = deploy_first(many, {APP: APP_VALUES + "pins: {database: postgres@sparta}\n"})
    there = deploy_next(
        deploy_next(before, many, {APP: PINNED}), many, {APP: PINNED + "moved: {data: true}\n"}
    )
    record = deploy_next(there, many, {APP: APP_VALUES + "pins: {database: postgres@sparta}\n"})
    kept = record.of("app@athens")
    assert kept.data_at == kept.leaving == {"database": "postgres@delphi"}
    assert "postgres@delphi" not in {each.where for each in record.orphans.values()}


@pytest.mark.rule("G1")
def test_provider_is_not_replaced_implicitly() -> None:
    edge = mesh_files(BASE_CASE)["modules/edge/module.yaml"].decode()
    other = {
        "modules/proxy/module.yaml": edge.replace("module: edge", "module: proxy").replace(
            "[mesh-edge]", "[]"
        ),
        "assignments/sparta/proxy.yaml": "uses: []\n",
    }
    before = deploy_first()
    less = {
        "modules/edge/module.yaml": edge.partition("provides:")[0].replace("[mesh-edge]", "[]"),
        "assignments/delphi/edge.yaml": "uses: []\n",
    }
    found, codes = resolve_next(before, other, less)
    assert codes == {Code.PROVIDER_CHANGED}
    assert found.refusals[0].answers[0].text == "to keep using edge@delphi, have it provide `route` as before"
    assert not resolve_next(before, other, less, {APP: APP_VALUES + "pins: {web: proxy@sparta}\n"})[1]


@pytest.mark.rule("G1")
def test_consumers_follow_explicitly_chosen_seat_holder() -> None:
    module = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    named = {
        "modules/app/module.yaml": module.replace(
            "postgres-database}", "postgres-database, seat: mesh-store}"
        )
    }
    moved = {"assignments/sparta/postgres.yaml": "uses: []\n", STORE: "holds: [mesh-store]\n"}
    before = deploy_first(named, MESH)
    assert resolve_next(before, named, moved, MESH)[1] == {Code.PROVIDER_CHANGED}
    chosen = MESH["mesh.yaml"] + "choose: {postgres-database: postgres@delphi}\n"
    record = deploy_next(before, named, moved, {"mesh.yaml": chosen})
    assert record.of("app@athens").leaving == {"database": "postgres@sparta"}


@pytest.mark.rule("B21")
def test_provider_can_be_removed_with_its_requirement() -> None:
    module = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    lines = [each for each in module.splitlines() if "web" not in each]
    without = {
        "modules/app/module.yaml": "\n".join(lines) + "\n",
        APP: "uses: []\n",
        "assignments/delphi/edge.yaml": None,
    }
    assert resolve_next(deploy_first(), without)[1] == set()


@pytest.mark.rule("B13")
def test_a_guarded_seat_moves_by_break_glass_alone() -> None:
    before = deploy_first()
    moved = {
        "assignments/delphi/vault.yaml": "uses: []\n",
        "assignments/athens/vault.yaml": "holds: [mesh-vault]\n",
    }
    assert resolve_next(before, moved)[1] == {Code.SEAT_BREAK_GLASS}
    renamed = {
        "assignments/delphi/vault.yaml": None,
        "assignments/athens/vault.yaml": "holds: [mesh-vault]\nas: vault_delphi\n",
    }
    assert resolve_next(before, renamed)[1] == {Code.SEAT_BREAK_GLASS}, "`as` is no way around"
    nobody = follows_vault(before)
    assert nobody.holders["mesh-vault"] == "vault@delphi", "nor are two commits"
    revoked = {"nodes/delphi.yaml": mesh_files(BASE_CASE)["nodes/delphi.yaml"].decode() + "state: revoked\n"}
    assert not resolve_next(before, moved, revoked)[1]
    assert not resolve_next(replace(before, holders={}), moved)[1], "raised for the first time"


def follows_vault(before: Record) -> Record:
    """Return the record of a commit without a vault holder, ignoring refusals."""
    return resolve_next(before, {"assignments/delphi/vault.yaml": "uses: []\n"})[0].record


# --- reverted moves ------------------------------------------------------------------------------------


@pytest.mark.rule("G8")
@pytest.mark.parametrize("said", ["", "moved: {data: true}\n"])
def test_the_revert_of_a_deployed_move_resolves(said: str) -> None:
    move = {APP: None, MOVED: APP_VALUES + "as: app_athens\n"}
    before = deploy_first()
    record = deploy_next(deploy_next(before, move), move, {MOVED: f"{APP_VALUES}as: app_athens\n{said}"})
    back = deploy_next(record).of("app@athens")
    assert (back.as_, back.resources) == ("app_athens", before.of("app@athens").resources)
    there = {"data": DataOrigin("delphi", "/var/lib/mesh/app/data")}
    assert back.moving == (there if said else {}), "it is where it was last said to be"


@pytest.mark.rule("G8")
def test_reverted_rename_does_not_start_on_empty_directory() -> None:
    module = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    renamed = {
        APP: None,
        "modules/app/module.yaml": None,
        "modules/shop/module.yaml": module.replace("module: app\n", "module: shop\n"),
        "assignments/athens/shop.yaml": APP_VALUES + "as: app_athens\n",
    }
    back = deploy_next(deploy_next(deploy_first(), renamed))
    assert back.of("app@athens").moving == {"data": DataOrigin("athens", "/var/lib/mesh/shop/data")}


@pytest.mark.rule("G8")
def test_ambiguous_move_suggests_each_candidate() -> None:
    both = {
        APP: None,
        MOVED: APP_VALUES,
        "assignments/sparta/app.yaml": "values: {web.name: b.example.org}\n",
    }
    found, codes = resolve_next(deploy_first(), both)
    assert codes == {Code.MOVE_UNSAID}
    (refusal,) = found.refusals
    assert [each.command for each in refusal.answers] == [
        "gitmesh move app@athens app@delphi",
        "gitmesh move app@athens app@sparta",
        "gitmesh assign app delphi --fresh database --fresh data",
    ]
    said = {**both, MOVED: APP_VALUES + "fresh: true\n"}
    (refusal,) = resolve_next(deploy_first(), said)[0].refusals
    assert refusal.answers[0].command == "gitmesh move app@athens app@sparta"


@pytest.mark.rule("G8")
@pytest.mark.rule("B14")
def test_a_second_database_keeps_its_name_through_a_move() -> None:
    """A long identity hashes its suffix, so no `as` value could express it."""
    module = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    two = module.replace("module: app\n", "module: audited-app\n").replace(
        "  web:", "  audit:    {module: postgres-database, as: audit}\n  web:"
    )
    two = two.replace("      URL:", "      AUDIT_URL_FILE: {file: '${audit:url}'}\n      URL:")
    files = {APP: None, "modules/app/module.yaml": None, "modules/audited-app/module.yaml": two}
    before = deploy_first(files, {"assignments/athens/audited-app.yaml": APP_VALUES})
    kept = before.of("audited-app@athens")
    move = {"assignments/delphi/audited-app.yaml": f"{APP_VALUES}as: {kept.as_}\n"}
    found, codes = resolve_next(before, files, move)
    assert not codes
    assert found.record.of("audited-app@delphi").resources == kept.resources
    provided = (
        build_declarations(found)["sparta"].assignments["postgres@sparta"].provides["postgres-database"]
    )
    assert {each.as_ for each in provided.consumers} == {each.as_ for each in kept.resources.values()}


@pytest.mark.rule("B21")
def test_removed_provider_is_one_refusal_for_all_pins() -> None:
    many = {f"assignments/{node}/app.yaml": f"values: {{web.name: {node}.example.org}}\n"
            "pins: {database: postgres@sparta}\n" for node in ("athens", "delphi", "sparta")}  # fmt: skip
    chosen = {"mesh.yaml": MESH["mesh.yaml"] + "choose: {postgres-database: postgres@sparta}\n"}
    gone = {"assignments/sparta/postgres.yaml": None}
    found, codes = resolve_next(deploy_first(TWO_PROVIDERS, many, chosen), TWO_PROVIDERS, many, chosen, gone)
    assert codes == {Code.PROVIDER_IN_USE}, "the mesh's choice of it is part of that"
    (refusal,) = found.refusals
    assert "app@athens.database, app@delphi.database, app@sparta.database" in refusal.message
    assert refusal.answers[0].command == "gitmesh assign postgres sparta --hold mesh-store"


@pytest.mark.rule("B21")
def test_manually_moved_stateless_provider_suggests_move() -> None:
    moved = {"assignments/delphi/edge.yaml": None, "assignments/sparta/edge.yaml": "holds: [mesh-edge]\n"}
    found, codes = resolve_next(deploy_first(), moved)
    assert codes == {Code.PROVIDER_IN_USE}
    assert found.refusals[0].answers[0].command == "gitmesh move edge@delphi edge@sparta"
    assert not resolve_next(deploy_first(), moved, {"assignments/sparta/edge.yaml": "as: edge_delphi\n"})[1]


def test_revert_of_fresh_rename_points_to_original_data() -> None:
    module = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    anew = {
        APP: None,
        "modules/app/module.yaml": None,
        "modules/shop/module.yaml": module.replace("module: app\n", "module: shop\n"),
        "assignments/athens/shop.yaml": APP_VALUES + "fresh: true\n",
        "mesh.yaml": mesh_files(BASE_CASE)["mesh.yaml"].decode() + "allow: {drop: [athens]}\n",
    }
    record = deploy_next(deploy_first(), anew)
    found, codes = resolve_next(record)
    assert Code.ORPHAN_FOUND not in codes, "it would advise to purge the only copy"
    (asked,) = (each for each in found.refusals if each.code is Code.MOVE_UNSAID)
    assert "`as: app_athens`" in asked.answers[0].text
