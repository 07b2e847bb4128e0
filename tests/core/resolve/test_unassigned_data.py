"""A reassigned application recovers its key and data, even after requirement renames."""

import pytest

from gitmesh.core.data.confirmations import apply_confirmations
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.plan.mesh_plan import plan_mesh
from tests.core.commit_sequence import (
    AT_SPARTA,
    MESH,
    PINNED,
    STORE,
    TWO_PROVIDERS,
    declared,
    deploy_next,
    resolve_next,
)
from tests.core.resolve.support import APP
from tests.core.resolve.test_requirement_renames import ALL, WAS, renamed

pytestmark = pytest.mark.rule("G8")
AWAY = {APP: None, "mesh.yaml": MESH["mesh.yaml"] + "allow: {drop: [athens]}\n"}


def module(*names, says=None):
    """Return the app module with a fixed key that encrypts its data."""
    files = renamed(*names, says=says).items()
    return {path: text.replace("module: secret", "module: secret, takes: never") for path, text in files}


def deploy_history(*commits):
    record = deploy_next(Record(), MESH, module())
    for each in commits:
        record = deploy_next(record, MESH, each)
    return record


SAID, SILENT, BACK = module(*ALL, says=WAS), module(*ALL), module(says=dict(ALL))
HISTORIES = {
    "renamed before it left": ("token", SAID, SILENT | AWAY, SILENT),
    "renamed while it was away": ("token", module() | AWAY, SAID | AWAY, SILENT | AWAY, SILENT),
    "renamed there and back": ("key", SAID, BACK, BACK | AWAY, BACK),
}


@pytest.mark.parametrize("life", HISTORIES)
def test_reassigned_app_keeps_original_key_and_data(life):
    key, *commits = HISTORIES[life]
    record = deploy_history(*commits)
    assert record.known_as(f"app@athens.{key}") == "app_athens.key"
    assert list(record.of("app@athens").places.values()) == ["/var/lib/mesh/app/data"]
    assert not record.orphans and not record.unassigned


@pytest.mark.parametrize("names", [("key", "token"), ("data", "files")])
def test_undeclared_rename_is_refused_on_reassignment(names):
    record = deploy_history(module() | AWAY, module(names) | AWAY)
    assert resolve_next(record, MESH, module(names))[1] == {Code.MOVE_UNSAID}
    assert not deploy_next(record, MESH, module(names, says={names[1]: names[0]})).orphans


def test_renamed_database_awaits_data_at_new_provider():
    record = deploy_next(
        deploy_next(Record(), TWO_PROVIDERS, module(), AT_SPARTA), TWO_PROVIDERS, module(), AWAY
    )
    back = deploy_next(record, TWO_PROVIDERS, SAID, {APP: PINNED})
    assert list(back.of("app@athens").data_at.values()) == ["postgres@sparta"] and not back.orphans


@pytest.mark.rule("D5")
@pytest.mark.parametrize("purged_first", [False, True])
def test_purge_follows_moved_provider(purged_first):
    record = deploy_history(AWAY)
    (id_,) = (id_ for id_, each in record.orphans.items() if each.kind == "resource")
    purge = {"purges.yaml": f"[{id_}]\n"}
    move = {"assignments/sparta/postgres.yaml": None, STORE: "holds: [mesh-store]\nas: postgres_sparta\n"}
    found, codes = resolve_next(deploy_next(record, AWAY, purge if purged_first else move), AWAY, move, purge)
    assert not codes
    assert declared(found, "delphi").purging[id_].where == "postgres@delphi"
    # The node waits for the consumer to stop, and may know it by an old name.
    provision = declared(found, "delphi").assignments["postgres@delphi"].provides["postgres-database"]
    assert provision.left == {"app_athens": "app@athens.database"}


@pytest.mark.parametrize("heard", [False, True])
@pytest.mark.parametrize("name", ["data", "database"])
def test_partly_purged_app_still_expects_purged_data(name, heard):
    record = deploy_history(module() | AWAY)
    (id_,) = (id_ for id_, each in record.orphans.items() if each.requirement == name)
    base, _ = resolve_next(record, MESH, module(), AWAY, {"purges.yaml": f"[{id_}]\n"})
    if heard:
        base, _ = resolve_next(apply_confirmations(base.record, [id_]), MESH, module(), AWAY)
    back, codes = resolve_next(base.record, MESH, module())
    assert not codes and back.record.of("app@athens").had == {"data": 0, "database": 0}
    (waits,) = (each for each in plan_mesh(base, back).kept if "waits for a restore" in str(each.why))
    assert waits.verb.value == ("move-data" if heard else "take-up-data")


def test_fully_purged_app_returns_as_new():
    record = deploy_history(module() | AWAY)
    ids = sorted(record.orphans)
    record = deploy_next(record, MESH, module(), AWAY, {"purges.yaml": f"[{', '.join(ids)}]\n"})
    assert not deploy_next(apply_confirmations(record, ids), MESH, module()).of("app@athens").had
