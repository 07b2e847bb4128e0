"""Changing a server's data folder is refused until a commit confirms the change."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.refusal import Code
from tests.core.followed import Changes, after, deployed, follows
from tests.core.test_upgrades import DATA, HELD, MESH, STORE, placed, postgres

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
def test_another_folder_is_refused_until_it_is_said(old: Changes, was: str, now: str, there: str) -> None:
    record, new = deployed(MESH, old), changed(old, was, now)
    found, codes = after(record, MESH, new)
    assert codes == {Code.MOVE_UNSAID}
    assert found.refusals[0].message.endswith(f"would start empty {there}")
    for word in ("moved", "fresh"):
        assert f"gitmesh assign postgres sparta --{word} data" in [
            each.command for each in found.refusals[0].answers
        ]
        said = follows(record, MESH, new, {STORE: f"{HELD}{word}: [data]\n"})
        follows(said, MESH, new)


@pytest.mark.parametrize(
    ("was", "now"), [("/var/lib/postgresql/data", "/data"), (PGDATA, f"{PGDATA}/"), (PGDATA, "TZ: UTC")]
)
def test_the_same_folder_in_other_words_is_no_change(was: str, now: str) -> None:
    follows(deployed(MESH, OLD), MESH, changed(OLD, was, now))


def test_data_that_is_brought_to_another_place_or_version_may_lie_otherwise() -> None:
    record = deployed(MESH, OLD)
    follows(record, MESH, DEEPER, placed("/srv/pg"))
    upgrade = follows(record, MESH, changed(DEEPER, ":17.6", ":18.1"), placed("/srv/pg"))
    follows(upgrade, MESH, OLD)


def test_a_deploy_whose_record_knew_no_folder_still_resolves() -> None:
    follows(deployed(OLD), DEEPER)
    record = deployed(MESH, OLD)
    without = {id_: replace(each, folders={}) for id_, each in record.assignments.items()}
    follows(replace(record, assignments=without), MESH, DEEPER)


def test_a_word_that_came_too_early_can_be_reverted():
    record = follows(deployed(MESH, OLD), MESH, DEEPER, {STORE: f"{HELD}moved: [data]\n"})
    assert not after(record, MESH, OLD)[1]
