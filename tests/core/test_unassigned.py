"""A reassigned application recovers its key and data, even after requirement renames."""

import pytest

from gitmesh.core.model.confirmations import confirm_provider_moves
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.followed import AT_SPARTA, BOTH, MESH, PINNED, STORE, after, declared, follows
from tests.core.test_renames import ALL, WAS, renamed
from tests.core.test_resolve import APP

pytestmark = pytest.mark.rule("G8")
AWAY = {APP: None, "mesh.yaml": MESH["mesh.yaml"] + "allow: {drop: [athens]}\n"}


def module(*names, says=None):
    """Return the app module with a fixed key that encrypts its data."""
    files = renamed(*names, says=says).items()
    return {path: text.replace("module: secret", "module: secret, takes: never") for path, text in files}


def lived(*commits):
    record = follows(Record(), MESH, module())
    for each in commits:
        record = follows(record, MESH, each)
    return record


SAID, SILENT, BACK = module(*ALL, says=WAS), module(*ALL), module(says=dict(ALL))
LIVES = {
    "renamed before it left": ("token", SAID, SILENT | AWAY, SILENT),
    "renamed while it was away": ("token", module() | AWAY, SAID | AWAY, SILENT | AWAY, SILENT),
    "renamed there and back": ("key", SAID, BACK, BACK | AWAY, BACK),
}


@pytest.mark.parametrize("life", LIVES)
def test_it_has_its_first_key_and_its_data(life):
    key, *commits = LIVES[life]
    record = lived(*commits)
    assert record.known_as(f"app@athens.{key}") == "app_athens.key"
    assert list(record.of("app@athens").places.values()) == ["/var/lib/mesh/app/data"]
    assert not record.orphans and not record.unassigned


@pytest.mark.parametrize("names", [("key", "token"), ("data", "files")])
def test_a_rename_that_nobody_said_meanwhile_is_refused_when_it_comes_back(names):
    record = lived(module() | AWAY, module(names) | AWAY)
    assert after(record, MESH, module(names))[1] == {Code.MOVE_UNSAID}
    assert not follows(record, MESH, module(names, says={names[1]: names[0]})).orphans


def test_it_begins_on_no_other_server_for_a_database_that_has_another_name():
    record = follows(follows(Record(), BOTH, module(), AT_SPARTA), BOTH, module(), AWAY)
    back = follows(record, BOTH, SAID, {APP: PINNED})
    assert list(back.of("app@athens").data_at.values()) == ["postgres@sparta"] and not back.orphans


@pytest.mark.rule("D5")
@pytest.mark.parametrize("purged_first", [False, True])
def test_its_database_is_purged_on_the_machine_that_its_server_has_moved_to(purged_first):
    record = lived(AWAY)
    (id_,) = (id_ for id_, each in record.orphans.items() if each.kind == "resource")
    purge = {"purges.yaml": f"[{id_}]\n"}
    move = {"assignments/sparta/postgres.yaml": None, STORE: "holds: [mesh-store]\nas: postgres_sparta\n"}
    found, codes = after(follows(record, AWAY, purge if purged_first else move), AWAY, move, purge)
    assert not codes
    assert declared(found, "delphi").purging[id_].where == "postgres@delphi"
    # The node waits for the consumer to stop, and may know it by an old name.
    provision = declared(found, "delphi").assignments["postgres@delphi"].provides["postgres-database"]
    assert provision.left == {"app_athens": "app@athens.database"}


@pytest.mark.parametrize("heard", [False, True])
@pytest.mark.parametrize("name", ["data", "database"])
def test_what_was_purged_is_expected_where_it_comes_back_to_its_other_data(name, heard):
    record = lived(module() | AWAY)
    (id_,) = (id_ for id_, each in record.orphans.items() if each.requirement == name)
    base, _ = after(record, MESH, module(), AWAY, {"purges.yaml": f"[{id_}]\n"})
    if heard:
        base, _ = after(confirm_provider_moves(base.record, [id_]), MESH, module(), AWAY)
    back, codes = after(base.record, MESH, module())
    assert not codes and back.record.of("app@athens").had == {"data": 0, "database": 0}
    (waits,) = (each for each in plan_mesh(base, back).kept if "waits for a restore" in str(each.why))
    assert waits.verb.value == ("move-data" if heard else "take-up-data")


def test_what_is_purged_altogether_comes_back_as_a_new_one():
    record = lived(module() | AWAY)
    ids = sorted(record.orphans)
    record = follows(record, MESH, module(), AWAY, {"purges.yaml": f"[{', '.join(ids)}]\n"})
    assert not follows(confirm_provider_moves(record, ids), MESH, module()).of("app@athens").had
