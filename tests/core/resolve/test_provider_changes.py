"""A consumer that changes provider waits for its data unless the commit sets `fresh` (G8)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import ProvisionSpec
from gitmesh.core.model.record import EMPTY, Arrival, DataOrigin, Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import Resolution
from tests.cases.support import mesh_files
from tests.core.commit_sequence import (
    APP_VALUES,
    AT_SPARTA,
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


@pytest.mark.rule("G8")
def test_provider_change_waits_for_data() -> None:
    before = deploy_first(TWO_PROVIDERS, AT_SPARTA)
    found, codes = resolve_next(before, TWO_PROVIDERS, {APP: PINNED})
    assert not codes
    assert found.record.of("app@athens").data_at == {"database": "postgres@sparta"}
    assert declared(found).assignments["app@athens"].moving == {"database": "postgres@sparta"}
    assert deploy_next(found.record, TWO_PROVIDERS, {APP: PINNED}) == found.record, (
        "until somebody says that it moved"
    )

    there, codes = resolve_next(found.record, TWO_PROVIDERS, {APP: PINNED + "moved: {data: true}\n"})
    assert not codes
    assert not there.record.of("app@athens").data_at
    assert not declared(there).assignments["app@athens"].moving
    assert not deploy_next(found.record, TWO_PROVIDERS, AT_SPARTA).of("app@athens").data_at, "it never left"
    back = deploy_next(there.record, TWO_PROVIDERS, AT_SPARTA)
    assert back.of("app@athens").data_at == {"database": "postgres@delphi"}, "nor does a revert lose any"
    said = {APP: AT_SPARTA[APP] + "moved: {data: true}\n"}
    assert resolve_next(there.record, TWO_PROVIDERS, said)[1] == {Code.MOVED_LEFTOVER}, (
        "that was said of the way there"
    )


@pytest.mark.rule("G8")
def test_each_requirement_needs_its_own_confirmation() -> None:
    module = mesh_files(BASE_CASE)["modules/app/module.yaml"].decode()
    module = module.replace("requires:\n", "requires:\n  audit: {module: postgres-database, as: audit}\n")
    module = module.replace("    env:\n", "    env:\n      AUDIT: {file: '${audit:url}'}\n")
    two: Changes = {**TWO_PROVIDERS, "modules/app/module.yaml": module}

    def at(provider: str, more: str = "") -> Changes:
        return {APP: f"{APP_VALUES}pins: {{database: {provider}, audit: {provider}}}\n{more}"}

    record = deploy_next(deploy_first(two, at("postgres@sparta")), two, at("postgres@delphi"))
    assert record.of("app@athens").data_at == dict.fromkeys(("audit", "database"), "postgres@sparta")

    found, codes = resolve_next(record, two, at("postgres@delphi", "moved: {data: true}\n"))
    assert codes == {Code.MOVE_UNSAID}
    commands = [each.command for each in found.refusals[0].answers]
    assert commands == [f"gitmesh assign app athens --moved {name}" for name in ("audit", "database")]

    record = deploy_next(record, two, at("postgres@delphi", "moved: [database]\n"))
    assert record.of("app@athens").data_at == {"audit": "postgres@sparta"}
    back = {
        APP: f"{APP_VALUES}pins: {{database: postgres@sparta, audit: postgres@delphi}}\nmoved: [database]\n"
    }
    assert resolve_next(record, two, back)[1] == {Code.MOVED_LEFTOVER}
    record = deploy_next(record, two, at("postgres@delphi", "moved: [database, audit]\n"))
    assert not record.of("app@athens").data_at
    assert resolve_next(record, two, at("postgres@delphi", "moved: [http]\n"))[1] == {Code.KEY_UNKNOWN}


@pytest.mark.rule("G8")
def test_provider_declaration_marks_moved_consumers() -> None:
    def told(resolution: Resolution) -> bool:
        provided = declared(resolution, "delphi").assignments["postgres@delphi"].provides
        return provided["postgres-database"].consumers[0].moved

    before = deploy_first(TWO_PROVIDERS, AT_SPARTA)
    waits = resolve_next(before, TWO_PROVIDERS, {APP: PINNED})[0]
    provided = declared(waits, "delphi").assignments["postgres@delphi"].provides["postgres-database"]
    assert provided.consumers[0].awaits, "none is made that could be taken for its data"
    there = resolve_next(before, TWO_PROVIDERS, {APP: PINNED + "moved: [database]\n"})[0]
    works = resolve_next(
        apply_confirmations(there.record, ["app@athens.database"]), TWO_PROVIDERS, {APP: PINNED}
    )[0]
    anew = resolve_next(there.record, TWO_PROVIDERS, {APP: PINNED + "fresh: [database]\n"})[0]
    assert [told(each) for each in (waits, there, works, anew)] == [False, True, False, False]


@pytest.mark.rule("G8", "G14")
def test_copy_from_revoked_node_is_not_suggested() -> None:
    def revoked(node: str) -> Changes:
        path = f"nodes/{node}.yaml"
        return {path: mesh_files(BASE_CASE)[path].decode() + "state: revoked\n"}

    moved = {APP: None, MOVED: APP_VALUES + "as: app_athens\n"}
    for state, lost in (({}, False), (revoked("athens"), True)):
        found = resolve_next(deploy_first(MESH), MESH, moved, state)[0]
        data = declared(found, "delphi").assignments["app@delphi"].directories["data"]
        assert (data.moving, data.lost) == (DataOrigin("athens", "/var/lib/mesh/app/data"), lost)

    before = deploy_first(TWO_PROVIDERS, AT_SPARTA)
    for state, names in (({}, {"database"}), (revoked("sparta"), set())):
        spec = declared(resolve_next(before, TWO_PROVIDERS, {APP: PINNED}, state)[0]).assignments[
            "app@athens"
        ]
        assert (spec.moving, set(spec.bring)) == ({"database": "postgres@sparta"}, names)


@pytest.mark.rule("G8", "D5")
@pytest.mark.parametrize("confirmed", [True, False])
def test_database_moved_back_is_not_offered_for_purge(confirmed: bool) -> None:
    def works(record: Record) -> Record:
        return apply_confirmations(record, ["app@athens.database"]) if confirmed else record

    def orphaned(record: Record) -> set[str]:
        return {each.where for each in record.orphans.values()}

    moved = "moved: [database]\n"
    there = works(
        deploy_next(
            deploy_next(deploy_first(TWO_PROVIDERS, AT_SPARTA), TWO_PROVIDERS, {APP: PINNED}),
            TWO_PROVIDERS,
            {APP: PINNED + moved},
        )
    )
    assert orphaned(there) == ({"postgres@sparta"} if confirmed else set())
    purge = {"purges.yaml": "[o1]\n"}
    waits = deploy_next(there, TWO_PROVIDERS, AT_SPARTA)
    assert waits.of("app@athens").data_at == {"database": "postgres@delphi"}, "what sparta has is older"
    assert not orphaned(waits)
    assert resolve_next(there, TWO_PROVIDERS, AT_SPARTA, purge)[1] == {Code.PURGE_REFUSED}
    back = works(deploy_next(waits, TWO_PROVIDERS, {APP: AT_SPARTA[APP] + moved}))
    assert orphaned(back) == ({"postgres@delphi"} if confirmed else set())
    assert resolve_next(back, TWO_PROVIDERS, AT_SPARTA, purge)[1] == {Code.PURGE_REFUSED}, (
        "an id is given once"
    )


@pytest.mark.rule("G8")
def test_fresh_is_counted_once() -> None:
    fresh = {APP: PINNED + "fresh: [database]\n"}
    found, codes = resolve_next(deploy_first(TWO_PROVIDERS, AT_SPARTA), TWO_PROVIDERS, fresh)
    assert not codes
    kept = found.record.of("app@athens")
    assert not kept.data_at and (kept.fresh, kept.begun) == (("database",), {"database": 1})
    provided = declared(found, "delphi").assignments["postgres@delphi"].provides["postgres-database"]
    assert [each.begun for each in provided.consumers] == [1]

    assert resolve_next(found.record, TWO_PROVIDERS, {APP: AT_SPARTA[APP] + "fresh: [database]\n"})[1] == {
        Code.MOVED_LEFTOVER
    }
    silent = deploy_next(found.record, TWO_PROVIDERS, {APP: PINNED})
    assert silent.of("app@athens").begun == {"database": 1}, "the node knows it by the number"
    again = deploy_next(silent, TWO_PROVIDERS, fresh)
    assert again.of("app@athens").begun == {"database": 2}


@pytest.mark.rule("D5", "G8")
def test_renamed_provider_knows_existing_consumers() -> None:
    node = mesh_files(BASE_CASE)["nodes/sparta.yaml"].decode()
    anew = {APP: APP_VALUES + "fresh: [database]\n"}
    before = deploy_next(deploy_first(MESH), MESH, anew)

    def had(record: Record, *changes: Changes) -> dict[str, int | None]:
        found, codes = resolve_next(record, MESH, *changes)
        assert not codes
        return {
            each.to: each.had
            for name in build_declarations(found)
            for spec in declared(found, name).assignments.values()
            for each in spec.provides.get("postgres-database", ProvisionSpec()).consumers
        }

    assert had(before, anew) == {"app@athens.database": None}
    moves: Changes = {
        "assignments/sparta/postgres.yaml": None,
        STORE: "holds: [mesh-store]\nas: postgres_sparta\n",
    }
    renames: Changes = {
        "nodes/sparta.yaml": None,
        "nodes/corinth.yaml": f"{node}was: sparta\n",
        "assignments/sparta/postgres.yaml": None,
        "assignments/corinth/postgres.yaml": "holds: [mesh-store]\nas: postgres_sparta\n",
    }
    for change in (moves, renames):
        assert had(before, anew, change) == {"app@athens.database": 1}
        later = deploy_next(before, MESH, anew, change)
        assert had(later, change) == {"app@athens.database": 1}, "also where it missed that deploy"
        second = {"assignments/delphi/app.yaml": APP_VALUES.replace("app", "two")}
        assert had(later, change, second) == {"app@athens.database": 1, "app@delphi.database": None}
    assert had(deploy_first(TWO_PROVIDERS, AT_SPARTA), TWO_PROVIDERS, {APP: PINNED}) == {
        "app@athens.database": None
    }, "another server"


@pytest.mark.rule("G8")
def test_fresh_restarts_lost_directory() -> None:
    found, codes = resolve_next(deploy_first(MESH), MESH, {APP: APP_VALUES + "fresh: [data]\n"})
    assert not codes
    assert declared(found).assignments["app@athens"].directories["data"].begun == 1
    elsewhere = {APP: APP_VALUES + "place: {data: /srv/app}\nfresh: [data]\n"}
    record = deploy_next(deploy_first(MESH), MESH, elsewhere)
    assert not record.of("app@athens").moving and set(record.orphans) == {"o1"}


def moves(more: str = "") -> Changes:
    return {APP: None, MOVED: f"{APP_VALUES}as: app_athens\n{more}"}


@pytest.mark.rule("G8")
def test_directory_move_stays_declared_in_later_deploys() -> None:
    def told(record: Record, *changes: Changes) -> bool:
        spec = declared(resolve_next(record, *changes)[0], "delphi").assignments["app@delphi"]
        return spec.directories["data"].moved

    before, said = deploy_first(MESH), moves("moved: [data]\n")
    assert told(before, MESH, said)
    assert told(deploy_next(before, MESH, moves()), MESH, said)
    assert told(deploy_next(before, MESH, said), MESH, moves()), "the word may be tidied away"
    assert not told(deploy_next(before, MESH, said), MESH, moves("fresh: [data]\n"))


@pytest.mark.rule("G8", "D5")
def test_move_onto_orphan_is_refused() -> None:
    other = {MOVED: APP_VALUES.replace("app", "two")}
    record = deploy_next(deploy_first(MESH, other), MESH)
    found, codes = resolve_next(record, MESH, moves())
    assert codes == {Code.ORPHAN_FOUND}
    command = found.refusals[0].answers[0].command
    assert command == "gitmesh place app@delphi data /var/lib/mesh/app/data-app_athens"
    elsewhere = moves(f"place: {{data: {command.split()[-1]}}}\n")
    assert deploy_next(record, MESH, elsewhere).orphans == record.orphans


FROM = "from: {database: {node: athens, engine: docker, container: db-1, database: app, user: app}}\n"


@pytest.mark.parametrize("word", ["", "moved", "fresh"])
def test_external_database_starts_empty_only_with_fresh(word: str) -> None:
    found, codes = resolve_next(EMPTY, MESH, {APP: APP_VALUES + FROM + (word and f"{word}: [database]\n")})
    assert not codes
    spec = declared(found).assignments["app@athens"]
    assert spec.moving == ({} if word else {"database": "db-1 on athens"})
    assert ("database" in spec.bring) == (word != "fresh"), "`moved` may be said too early"
    (served,) = (
        declared(found, "sparta").assignments["postgres@sparta"].provides["postgres-database"].consumers
    )
    assert (served.awaits, served.moved) == (not word, word == "moved")
    assert ("from db-1 on athens" in str(plan_mesh(resolve_next(EMPTY, MESH)[0], found).kept)) == (not word)


def test_unsupported_or_unsafe_source_is_refused() -> None:
    assert resolve_next(EMPTY, MESH, {APP: APP_VALUES + FROM.replace("{database:", "{data:")})[1] == {
        Code.KEY_UNKNOWN
    }
    for name in ('"db; id"', '"db\\n"', "--all"):
        assert resolve_next(EMPTY, MESH, {APP: APP_VALUES + FROM.replace("db-1", name)})[1]


def unverified_move() -> Resolution:
    """Resolve a database move to delphi that has `moved` set but is not yet reported healthy."""
    return resolve_next(
        deploy_first(TWO_PROVIDERS, AT_SPARTA), TWO_PROVIDERS, {APP: PINNED + "moved: [database]\n"}
    )[0]


@pytest.mark.rule("G8")
def test_copy_command_is_declared_until_move_is_verified() -> None:
    said = unverified_move()
    assert declared(said).assignments["app@athens"].bring.keys() == {"database"}
    works = resolve_next(
        apply_confirmations(said.record, ["app@athens.database"]), TWO_PROVIDERS, {APP: PINNED}
    )[0]
    assert not declared(works).assignments["app@athens"].bring


@pytest.mark.rule("G8")
def test_reverted_unverified_move_assumes_no_copy() -> None:
    said = unverified_move().record
    back = resolve_next(said, TWO_PROVIDERS, AT_SPARTA)[0]
    assert declared(back).assignments["app@athens"].moving == {"database": "postgres@sparta"}
    assert deploy_next(back.record, TWO_PROVIDERS, {APP: PINNED}).of("app@athens") == replace(
        said.of("app@athens"), moved=False
    ), "delphi makes no empty one, and nothing starts without it"
    here = deploy_next(back.record, TWO_PROVIDERS, {APP: AT_SPARTA[APP] + "moved: [database]\n"}).of(
        "app@athens"
    )
    assert not here.data_at and not here.had
    worked = resolve_next(apply_confirmations(said, ["app@athens.database"]), TWO_PROVIDERS, AT_SPARTA)[0]
    assert declared(worked).assignments["app@athens"].moving == {"database": "postgres@delphi"}


@pytest.mark.rule("G8")
def test_reassigned_consumer_still_awaits_database() -> None:
    moving = deploy_next(deploy_first(TWO_PROVIDERS, AT_SPARTA), TWO_PROVIDERS, {APP: PINNED})
    away = deploy_next(
        moving, TWO_PROVIDERS, {APP: None, "mesh.yaml": f"{MESH['mesh.yaml']}allow: {{drop: [athens]}}\n"}
    )
    back = deploy_next(away, TWO_PROVIDERS, {APP: PINNED})
    assert back.of("app@athens").data_at == {"database": "postgres@sparta"} and not back.orphans
    assert not deploy_next(away, TWO_PROVIDERS, AT_SPARTA).of("app@athens").data_at


AWAY: Changes = {APP: None, "mesh.yaml": f"{MESH['mesh.yaml']}allow: {{drop: [athens]}}\n"}


@pytest.mark.rule("G8")
def test_reassignment_after_unverified_move_awaits_data() -> None:
    back = deploy_next(
        deploy_next(unverified_move().record, TWO_PROVIDERS, AWAY), TWO_PROVIDERS, {APP: PINNED}
    )
    stood = unverified_move().record.of("app@athens")
    assert back.of("app@athens") == replace(stood, moved=False, had={"data": 0})


@pytest.mark.rule("G8")
def test_third_provider_is_refused_during_unverified_move() -> None:
    three: Changes = {**TWO_PROVIDERS, "assignments/athens/postgres.yaml": "uses: []\n"}
    third = APP_VALUES + "pins: {database: postgres@athens}\n"
    said = unverified_move().record
    for record, stay in ((said, "delphi"), (deploy_next(said, TWO_PROVIDERS, AT_SPARTA), "sparta")):
        found, codes = resolve_next(record, three, {APP: third})
        assert codes == {Code.MOVE_UNSAID}
        (refusal,) = found.refusals
        assert "postgres@sparta" in refusal.message and "postgres@delphi" in refusal.message
        assert refusal.answers[0].command == f"gitmesh pin app@athens database postgres@{stay}"
        assert not deploy_next(record, three, {APP: third + "fresh: [database]\n"}).of("app@athens").data_at
    worked = deploy_next(apply_confirmations(said, ["app@athens.database"]), three, {APP: third})
    assert worked.of("app@athens").data_at == {"database": "postgres@delphi"}


@pytest.mark.rule("G8")
def test_directory_move_count_survives_unassignment() -> None:
    there = deploy_next(deploy_first(MESH), MESH, moves("moved: [data]\n"))
    there = deploy_next(deploy_next(there, MESH, {APP: None}), MESH, moves())
    found = resolve_next(deploy_next(there, MESH), MESH, {APP: APP_VALUES + "moved: [data]\n"})[0]
    came = declared(found).assignments["app@athens"].directories["data"].came
    assert came == Arrival("delphi", "/var/lib/mesh/app/data", 2)


@pytest.mark.rule("G8")
def test_reassigned_consumer_still_awaits_directory() -> None:
    moving = deploy_next(deploy_first(MESH), MESH, moves())
    back = deploy_next(deploy_next(moving, MESH, {APP: None}), MESH, moves())
    assert back.of("app@delphi").moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}


@pytest.mark.rule("G8")
@pytest.mark.parametrize("was_unassigned", [False, True])
def test_uncopied_database_needs_confirmation_to_start_empty(was_unassigned: bool) -> None:
    record = deploy_first(MESH, {APP: APP_VALUES + FROM})
    if was_unassigned:
        record = deploy_next(record, MESH, AWAY)
    found, codes = resolve_next(record, MESH, {APP: APP_VALUES})
    assert codes == {Code.MOVE_UNSAID} and "from db-1 on athens" in found.refusals[0].message
    for line in (FROM, "moved: [database]\n"):
        assert not resolve_next(record, MESH, {APP: APP_VALUES + line})[1]
    anew = resolve_next(record, MESH, {APP: APP_VALUES + "fresh: [database]\n"})[1]
    assert anew == ({Code.ORPHAN_FOUND} if was_unassigned else set()), "a copy may have been made unsaid"
    copied = deploy_next(record, MESH, {APP: APP_VALUES + FROM + "moved: [database]\n"})
    assert not resolve_next(copied, MESH, {APP: APP_VALUES})[1], "both are removed once that is deployed"


@pytest.mark.rule("G8")
def test_leftover_from_is_refused_at_next_move() -> None:
    there, word = AT_SPARTA[APP] + FROM, "moved: [database]\n"
    record = deploy_next(deploy_first(TWO_PROVIDERS, {APP: there}), TWO_PROVIDERS, {APP: there + word})
    (both,) = resolve_next(record, TWO_PROVIDERS, {APP: PINNED + FROM + word})[0].refusals
    assert both.answers[0].text.startswith("remove `moved` and `from`") and len(both.answers[0].edits) == 2
    (left,) = resolve_next(record, TWO_PROVIDERS, {APP: PINNED + FROM})[0].refusals
    assert left.code is Code.MOVED_LEFTOVER and "outdated data of db-1 on athens" in left.message
    assert deploy_next(record, TWO_PROVIDERS, {APP: PINNED}).of("app@athens").data_at == {
        "database": "postgres@sparta"
    }
    assert not resolve_next(record, TWO_PROVIDERS, {APP: there})[1], (
        "a `moved` that came too early is taken back"
    )
