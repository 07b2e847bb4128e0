"""Changing a server's data folder is refused until a commit confirms the change."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.refusal import Code
from tests.core.commit_sequence import Changes, deploy_first, deploy_next, old_record, resolve_next
from tests.core.resolve.test_upgrades import DATA, HELD, MESH, STORE, placed, postgres

pytestmark = pytest.mark.rule("G8")
PGDATA = "PGDATA: /var/lib/postgresql/data"


def changed(files: Changes, was: str, now: str) -> Changes:
    assert all(was in str(text) for text in files.values())
    return {path: str(text).replace(was, now) for path, text in files.items()}


OLD = postgres("17.6")
DEEPER = changed(OLD, PGDATA, f"{PGDATA}/pg")
LATEST = changed(postgres("latest"), "    upgrade: {major: manual}\n", "")
RABBIT = changed(changed(OLD, "/postgres:", "/rabbitmq:"), "/var/lib/postgresql/data", "/var/lib/rabbitmq")


@pytest.mark.parametrize(
    ("old", "was", "now", "there"),
    [
        (OLD, PGDATA, f"{PGDATA}/pg", f"in {DATA}/pg"),
        (changed(OLD, PGDATA, "TZ: UTC"), "/var/lib/postgresql/data: ", "/data: ", "outside that directory"),
        (OLD, "/var/lib/postgresql/data: ", "/var/lib/postgresql: ", f"in {DATA}/data"),
        (changed(LATEST, PGDATA, "TZ: UTC"), "TZ: UTC", f"{PGDATA}/pg", f"in {DATA}/pg"),
        (RABBIT, "    user:", "    hostname: mq\n    user:", f"in {DATA}/mnesia/rabbit@mq"),
        (RABBIT, "    env:\n", "    env:\n      RABBITMQ_NODENAME: a@b\n", f"in {DATA}/mnesia/a@b"),
    ],
)
def test_changed_folder_requires_confirmation(old: Changes, was: str, now: str, there: str) -> None:
    record, new = deploy_first(MESH, old), changed(old, was, now)
    found, codes = resolve_next(record, MESH, new)
    assert codes == {Code.MOVE_UNSAID}
    assert found.refusals[0].message.endswith(f"would start empty {there}")
    for word in ("moved", "fresh"):
        assert f"gitmesh assign postgres sparta --{word} data" in [
            each.command for each in found.refusals[0].answers
        ]
        said = deploy_next(record, MESH, new, {STORE: f"{HELD}{word}: [data]\n"})
        deploy_next(said, MESH, new)


@pytest.mark.parametrize(
    ("was", "now"), [("/var/lib/postgresql/data", "/data"), (PGDATA, f"{PGDATA}/"), (PGDATA, "TZ: UTC")]
)
def test_equivalent_folder_is_accepted(was: str, now: str) -> None:
    deploy_next(deploy_first(MESH, OLD), MESH, changed(OLD, was, now))


def test_folder_may_change_during_move_or_upgrade() -> None:
    record = deploy_first(MESH, OLD)
    deploy_next(record, MESH, DEEPER, placed("/srv/pg"))
    upgrade = deploy_next(record, MESH, changed(postgres("18.1"), PGDATA, f"{PGDATA}/pg"), placed("/srv/pg"))
    deploy_next(upgrade, MESH, OLD)


def test_record_without_folders_resolves() -> None:
    deploy_next(old_record("0.1.0"), MESH, DEEPER)
    record = deploy_first(MESH, OLD)
    without = {id_: replace(each, folders={}) for id_, each in record.assignments.items()}
    deploy_next(replace(record, assignments=without), MESH, DEEPER)


def test_premature_moved_can_be_reverted():
    record = deploy_next(deploy_first(MESH, OLD), MESH, DEEPER, {STORE: f"{HELD}moved: [data]\n"})
    assert not resolve_next(record, MESH, OLD)[1]
