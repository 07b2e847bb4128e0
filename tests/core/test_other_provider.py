"""A consumer that changes provider waits for its data unless the commit sets `fresh` (G8)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.compose.declarations import compose
from gitmesh.core.model.confirmations import confirm_provider_moves
from gitmesh.core.model.declaration import ProvisionSpec
from gitmesh.core.model.record import EMPTY, Arrival, DataOrigin, Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from gitmesh.core.resolve.resolver import Resolution
from tests.cases.test_cases import mesh_files
from tests.core.followed import (
    AT_SPARTA,
    BOTH,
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


@pytest.mark.rule("G8")
def test_data_waits_for_another_provider_as_for_another_directory() -> None:
    before = deployed(BOTH, AT_SPARTA)
    found, codes = after(before, BOTH, {APP: PINNED})
    assert not codes
    assert found.record.of("app@athens").data_at == {"database": "postgres@sparta"}
    assert declared(found).assignments["app@athens"].moving == {"database": "postgres@sparta"}
    assert follows(found.record, BOTH, {APP: PINNED}) == found.record, "until somebody says that it moved"

    there, codes = after(found.record, BOTH, {APP: PINNED + "moved: {data: true}\n"})
    assert not codes
    assert not there.record.of("app@athens").data_at
    assert not declared(there).assignments["app@athens"].moving
    assert not follows(found.record, BOTH, AT_SPARTA).of("app@athens").data_at, "it never left"
    back = follows(there.record, BOTH, AT_SPARTA)
    assert back.of("app@athens").data_at == {"database": "postgres@delphi"}, "nor does a revert lose any"
    said = {APP: AT_SPARTA[APP] + "moved: {data: true}\n"}
    assert after(there.record, BOTH, said)[1] == {Code.MOVED_LEFTOVER}, "that was said of the way there"


@pytest.mark.rule("G8")
def test_the_data_of_each_is_said_to_be_there_by_itself() -> None:
    module = mesh_files(NOTHING)["modules/app/module.yaml"].decode()
    module = module.replace("requires:\n", "requires:\n  audit: {module: postgres-database, as: audit}\n")
    module = module.replace("    env:\n", "    env:\n      AUDIT: {file: '${audit:url}'}\n")
    two: Changes = {**BOTH, "modules/app/module.yaml": module}

    def at(provider: str, more: str = "") -> Changes:
        return {APP: f"{SAID}pins: {{database: {provider}, audit: {provider}}}\n{more}"}

    record = follows(deployed(two, at("postgres@sparta")), two, at("postgres@delphi"))
    assert record.of("app@athens").data_at == dict.fromkeys(("audit", "database"), "postgres@sparta")

    found, codes = after(record, two, at("postgres@delphi", "moved: {data: true}\n"))
    assert codes == {Code.MOVE_UNSAID}
    commands = [each.command for each in found.refusals[0].answers]
    assert commands == [f"gitmesh assign app athens --moved {name}" for name in ("audit", "database")]

    record = follows(record, two, at("postgres@delphi", "moved: [database]\n"))
    assert record.of("app@athens").data_at == {"audit": "postgres@sparta"}
    back = {APP: f"{SAID}pins: {{database: postgres@sparta, audit: postgres@delphi}}\nmoved: [database]\n"}
    assert after(record, two, back)[1] == {Code.MOVED_LEFTOVER}
    record = follows(record, two, at("postgres@delphi", "moved: [database, audit]\n"))
    assert not record.of("app@athens").data_at
    assert after(record, two, at("postgres@delphi", "moved: [http]\n"))[1] == {Code.KEY_UNKNOWN}


@pytest.mark.rule("G8")
def test_a_provider_knows_whose_data_was_said_to_be_there() -> None:
    def told(resolution: Resolution) -> bool:
        provided = declared(resolution, "delphi").assignments["postgres@delphi"].provides
        return provided["postgres-database"].consumers[0].moved

    before = deployed(BOTH, AT_SPARTA)
    waits = after(before, BOTH, {APP: PINNED})[0]
    provided = declared(waits, "delphi").assignments["postgres@delphi"].provides["postgres-database"]
    assert provided.consumers[0].awaits, "none is made that could be taken for its data"
    there = after(before, BOTH, {APP: PINNED + "moved: [database]\n"})[0]
    works = after(confirm_provider_moves(there.record, ["app@athens.database"]), BOTH, {APP: PINNED})[0]
    anew = after(there.record, BOTH, {APP: PINNED + "fresh: [database]\n"})[0]
    assert [told(each) for each in (waits, there, works, anew)] == [False, True, False, False]


@pytest.mark.rule("G8", "G14")
def test_nobody_is_told_to_copy_from_a_node_that_is_revoked() -> None:
    def revoked(node: str) -> Changes:
        path = f"nodes/{node}.yaml"
        return {path: mesh_files(NOTHING)[path].decode() + "state: revoked\n"}

    moved = {APP: None, MOVED: SAID + "as: app_athens\n"}
    for state, lost in (({}, False), (revoked("athens"), True)):
        found = after(deployed(MESH), MESH, moved, state)[0]
        data = declared(found, "delphi").assignments["app@delphi"].directories["data"]
        assert (data.moving, data.lost) == (DataOrigin("athens", "/var/lib/mesh/app/data"), lost)

    before = deployed(BOTH, AT_SPARTA)
    for state, names in (({}, {"database"}), (revoked("sparta"), set())):
        spec = declared(after(before, BOTH, {APP: PINNED}, state)[0]).assignments["app@athens"]
        assert (spec.moving, set(spec.bring)) == ({"database": "postgres@sparta"}, names)


@pytest.mark.rule("G8", "D5")
@pytest.mark.parametrize("confirmed", [True, False])
def test_a_database_that_goes_there_and_back_is_never_offered_to_be_purged(confirmed: bool) -> None:
    def works(record: Record) -> Record:
        return confirm_provider_moves(record, ["app@athens.database"]) if confirmed else record

    def orphaned(record: Record) -> set[str]:
        return {each.where for each in record.orphans.values()}

    moved = "moved: [database]\n"
    there = works(
        follows(follows(deployed(BOTH, AT_SPARTA), BOTH, {APP: PINNED}), BOTH, {APP: PINNED + moved})
    )
    assert orphaned(there) == ({"postgres@sparta"} if confirmed else set())
    purge = {"purges.yaml": "[o1]\n"}
    waits = follows(there, BOTH, AT_SPARTA)
    assert waits.of("app@athens").data_at == {"database": "postgres@delphi"}, "what sparta has is older"
    assert not orphaned(waits)
    assert after(there, BOTH, AT_SPARTA, purge)[1] == {Code.PURGE_REFUSED}
    back = works(follows(waits, BOTH, {APP: AT_SPARTA[APP] + moved}))
    assert orphaned(back) == ({"postgres@delphi"} if confirmed else set())
    assert after(back, BOTH, AT_SPARTA, purge)[1] == {Code.PURGE_REFUSED}, "an id is given once"


@pytest.mark.rule("G8")
def test_what_begins_anew_is_said_once_and_counted() -> None:
    fresh = {APP: PINNED + "fresh: [database]\n"}
    found, codes = after(deployed(BOTH, AT_SPARTA), BOTH, fresh)
    assert not codes
    kept = found.record.of("app@athens")
    assert not kept.data_at and (kept.fresh, kept.begun) == (("database",), {"database": 1})
    provided = declared(found, "delphi").assignments["postgres@delphi"].provides["postgres-database"]
    assert [each.begun for each in provided.consumers] == [1]

    assert after(found.record, BOTH, {APP: AT_SPARTA[APP] + "fresh: [database]\n"})[1] == {
        Code.MOVED_LEFTOVER
    }
    silent = follows(found.record, BOTH, {APP: PINNED})
    assert silent.of("app@athens").begun == {"database": 1}, "the node knows it by the number"
    again = follows(silent, BOTH, fresh)
    assert again.of("app@athens").begun == {"database": 2}


@pytest.mark.rule("D5", "G8")
def test_a_server_under_another_id_is_told_whom_it_serves_since_before() -> None:
    node = mesh_files(NOTHING)["nodes/sparta.yaml"].decode()
    anew = {APP: SAID + "fresh: [database]\n"}
    before = follows(deployed(MESH), MESH, anew)

    def had(record: Record, *changes: Changes) -> dict[str, int | None]:
        found, codes = after(record, MESH, *changes)
        assert not codes
        return {
            each.to: each.had
            for name in compose(found)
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
        later = follows(before, MESH, anew, change)
        assert had(later, change) == {"app@athens.database": 1}, "also where it missed that deploy"
        second = {"assignments/delphi/app.yaml": SAID.replace("app", "two")}
        assert had(later, change, second) == {"app@athens.database": 1, "app@delphi.database": None}
    assert had(deployed(BOTH, AT_SPARTA), BOTH, {APP: PINNED}) == {"app@athens.database": None}, (
        "another server"
    )


@pytest.mark.rule("G8")
def test_a_directory_that_lost_its_content_may_begin_anew() -> None:
    found, codes = after(deployed(MESH), MESH, {APP: SAID + "fresh: [data]\n"})
    assert not codes
    assert declared(found).assignments["app@athens"].directories["data"].begun == 1
    elsewhere = {APP: SAID + "place: {data: /srv/app}\nfresh: [data]\n"}
    record = follows(deployed(MESH), MESH, elsewhere)
    assert not record.of("app@athens").moving and set(record.orphans) == {"o1"}


@pytest.mark.rule("G8")
def test_older_formats_let_nobody_wait_and_so_another_provider_is_refused() -> None:
    old = {STORE: "uses: []\n"}
    before = deployed(old, AT_SPARTA)
    found, codes = after(before, old, {APP: PINNED})
    assert codes == {Code.MOVE_UNSAID}
    assert [each.command for each in found.refusals[0].answers] == [
        "sed -i \"\\$a gitmesh: '0.2.0'\" mesh.yaml",
        "gitmesh assign app athens --fresh database",
        "gitmesh pin app@athens database postgres@sparta",
    ]
    record = follows(before, old, {APP: PINNED + "fresh: [database]\n"})
    assert not record.of("app@athens").fresh and not record.of("app@athens").begun


def moves(more: str = "") -> Changes:
    return {APP: None, MOVED: f"{SAID}as: app_athens\n{more}"}


@pytest.mark.rule("G8")
def test_a_node_is_told_that_a_directory_came_from_another_whichever_deploy_it_sees_first() -> None:
    def told(record: Record, *changes: Changes) -> bool:
        spec = declared(after(record, *changes)[0], "delphi").assignments["app@delphi"]
        return spec.directories["data"].moved

    before, said = deployed(MESH), moves("moved: [data]\n")
    assert told(before, MESH, said)
    assert told(follows(before, MESH, moves()), MESH, said)
    assert told(follows(before, MESH, said), MESH, moves()), "the word may be tidied away"
    assert not told(follows(before, MESH, said), MESH, moves("fresh: [data]\n"))
    assert not told(deployed(), moves("moved: {data: true}\n")), "older nodes refuse the key"


@pytest.mark.rule("G8", "D5")
def test_data_does_not_move_onto_what_another_left() -> None:
    other = {MOVED: SAID.replace("app", "two")}
    record = follows(deployed(MESH, other), MESH)
    found, codes = after(record, MESH, moves())
    assert codes == {Code.ORPHAN_FOUND}
    command = found.refusals[0].answers[0].command
    assert command == "gitmesh place app@delphi data /var/lib/mesh/app/data-app_athens"
    elsewhere = moves(f"place: {{data: {command.split()[-1]}}}\n")
    assert follows(record, MESH, elsewhere).orphans == record.orphans


FROM = "from: {database: {node: athens, engine: docker, container: db-1, database: app, user: app}}\n"


@pytest.mark.parametrize("word", ["", "moved", "fresh"])
def test_a_database_from_outside_is_made_empty_only_where_a_commit_says_so(word: str) -> None:
    found, codes = after(EMPTY, MESH, {APP: SAID + FROM + (word and f"{word}: [database]\n")})
    assert not codes
    spec = declared(found).assignments["app@athens"]
    assert spec.moving == ({} if word else {"database": "db-1 on athens"})
    assert ("database" in spec.bring) == (word != "fresh"), "`moved` may be said too early"
    (served,) = (
        declared(found, "sparta").assignments["postgres@sparta"].provides["postgres-database"].consumers
    )
    assert (served.awaits, served.moved) == (not word, word == "moved")
    assert ("from db-1 on athens" in str(plan_mesh(after(EMPTY, MESH)[0], found).kept)) == (not word)


def test_a_source_that_nobody_could_wait_for_or_a_shell_would_read_is_refused() -> None:
    assert after(EMPTY, {APP: SAID + FROM})[1] == {Code.RELEASE_NEEDED}
    assert after(EMPTY, MESH, {APP: SAID + FROM.replace("{database:", "{data:")})[1] == {Code.KEY_UNKNOWN}
    for name in ('"db; id"', '"db\\n"', "--all"):
        assert after(EMPTY, MESH, {APP: SAID + FROM.replace("db-1", name)})[1]


def said_to_have_moved() -> Resolution:
    """Resolve a database move to delphi that has `moved` set but is not yet reported healthy."""
    return after(deployed(BOTH, AT_SPARTA), BOTH, {APP: PINNED + "moved: [database]\n"})[0]


@pytest.mark.rule("G8")
def test_its_node_knows_of_moved_until_it_works_at_the_new_provider() -> None:
    said = said_to_have_moved()
    assert declared(said).assignments["app@athens"].bring.keys() == {"database"}
    works = after(confirm_provider_moves(said.record, ["app@athens.database"]), BOTH, {APP: PINNED})[0]
    assert not declared(works).assignments["app@athens"].bring


@pytest.mark.rule("G8")
def test_a_move_that_is_taken_back_before_it_worked_may_never_have_happened() -> None:
    said = said_to_have_moved().record
    back = after(said, BOTH, AT_SPARTA)[0]
    assert declared(back).assignments["app@athens"].moving == {"database": "postgres@sparta"}
    assert follows(back.record, BOTH, {APP: PINNED}).of("app@athens") == replace(
        said.of("app@athens"), moved=False
    ), "delphi makes no empty one, and nothing starts without it"
    here = follows(back.record, BOTH, {APP: AT_SPARTA[APP] + "moved: [database]\n"}).of("app@athens")
    assert not here.data_at and not here.had
    worked = after(confirm_provider_moves(said, ["app@athens.database"]), BOTH, AT_SPARTA)[0]
    assert declared(worked).assignments["app@athens"].moving == {"database": "postgres@delphi"}


@pytest.mark.rule("G8")
def test_who_leaves_while_its_data_is_on_the_way_waits_for_it_when_it_is_back() -> None:
    moving = follows(deployed(BOTH, AT_SPARTA), BOTH, {APP: PINNED})
    away = follows(moving, BOTH, {APP: None, "mesh.yaml": f"{MESH['mesh.yaml']}allow: {{drop: [athens]}}\n"})
    back = follows(away, BOTH, {APP: PINNED})
    assert back.of("app@athens").data_at == {"database": "postgres@sparta"} and not back.orphans
    assert not follows(away, BOTH, AT_SPARTA).of("app@athens").data_at


AWAY: Changes = {APP: None, "mesh.yaml": f"{MESH['mesh.yaml']}allow: {{drop: [athens]}}\n"}


@pytest.mark.rule("G8")
def test_who_leaves_before_it_worked_at_the_new_provider_gets_no_empty_database_there() -> None:
    back = follows(follows(said_to_have_moved().record, BOTH, AWAY), BOTH, {APP: PINNED})
    stood = said_to_have_moved().record.of("app@athens")
    assert back.of("app@athens") == replace(stood, moved=False, had={"data": 0})


@pytest.mark.rule("G8")
def test_no_third_provider_is_taken_while_either_of_two_may_have_the_data() -> None:
    three: Changes = {**BOTH, "assignments/athens/postgres.yaml": "uses: []\n"}
    third = SAID + "pins: {database: postgres@athens}\n"
    said = said_to_have_moved().record
    for record, stay in ((said, "delphi"), (follows(said, BOTH, AT_SPARTA), "sparta")):
        found, codes = after(record, three, {APP: third})
        assert codes == {Code.MOVE_UNSAID}
        (refusal,) = found.refusals
        assert "postgres@sparta" in refusal.message and "postgres@delphi" in refusal.message
        assert refusal.answers[0].command == f"gitmesh pin app@athens database postgres@{stay}"
        assert not follows(record, three, {APP: third + "fresh: [database]\n"}).of("app@athens").data_at
    worked = follows(confirm_provider_moves(said, ["app@athens.database"]), three, {APP: third})
    assert worked.of("app@athens").data_at == {"database": "postgres@delphi"}


@pytest.mark.rule("G8")
def test_the_moves_of_a_directory_are_counted_also_over_a_time_without_assignment() -> None:
    there = follows(deployed(MESH), MESH, moves("moved: [data]\n"))
    there = follows(follows(there, MESH, {APP: None}), MESH, moves())
    found = after(follows(there, MESH), MESH, {APP: SAID + "moved: [data]\n"})[0]
    came = declared(found).assignments["app@athens"].directories["data"].came
    assert came == Arrival("delphi", "/var/lib/mesh/app/data", 2)


@pytest.mark.rule("G8")
def test_who_leaves_while_its_directory_is_on_the_way_waits_for_it_when_it_is_back() -> None:
    moving = follows(deployed(MESH), MESH, moves())
    back = follows(follows(moving, MESH, {APP: None}), MESH, moves())
    assert back.of("app@delphi").moving == {"data": DataOrigin("athens", "/var/lib/mesh/app/data")}


@pytest.mark.rule("G8")
@pytest.mark.parametrize("was_unassigned", [False, True])
def test_a_database_that_was_never_copied_does_not_begin_empty_unsaid(was_unassigned: bool) -> None:
    record = deployed(MESH, {APP: SAID + FROM})
    if was_unassigned:
        record = follows(record, MESH, AWAY)
    found, codes = after(record, MESH, {APP: SAID})
    assert codes == {Code.MOVE_UNSAID} and "from db-1 on athens" in found.refusals[0].message
    for line in (FROM, "moved: [database]\n"):
        assert not after(record, MESH, {APP: SAID + line})[1]
    anew = after(record, MESH, {APP: SAID + "fresh: [database]\n"})[1]
    assert anew == ({Code.ORPHAN_FOUND} if was_unassigned else set()), "a copy may have been made unsaid"
    copied = follows(record, MESH, {APP: SAID + FROM + "moved: [database]\n"})
    assert not after(copied, MESH, {APP: SAID})[1], "both are removed once that is deployed"


@pytest.mark.rule("G8")
def test_a_from_that_was_followed_does_not_count_again_at_the_next_move() -> None:
    there, word = AT_SPARTA[APP] + FROM, "moved: [database]\n"
    record = follows(deployed(BOTH, {APP: there}), BOTH, {APP: there + word})
    (both,) = after(record, BOTH, {APP: PINNED + FROM + word})[0].refusals
    assert both.answers[0].text.startswith("remove `moved` and `from`") and len(both.answers[0].edits) == 2
    (left,) = after(record, BOTH, {APP: PINNED + FROM})[0].refusals
    assert left.code is Code.MOVED_LEFTOVER and "outdated data of db-1 on athens" in left.message
    assert follows(record, BOTH, {APP: PINNED}).of("app@athens").data_at == {"database": "postgres@sparta"}
    assert not after(record, BOTH, {APP: there})[1], "a `moved` that came too early is taken back"
