"""What `gitmesh restore` replaces, what it refuses, and when it must not report success."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.backup.restore_point import _absent_nodes
from gitmesh.app.waiting.await_restore import is_running
from gitmesh.assess.status import MeshStatus, NodeStatus
from gitmesh.core.model.heartbeat import SILENT_AFTER_SECONDS
from gitmesh.host.backup.point_source import PointSource
from gitmesh.host.backup.restic import BackupError, Repository
from gitmesh.host.data.drivers.base import TransferError
from tests.app.backup_site import DIARY, NOTES, SHOP, STAGE, STORAGE_PASSWORD, WIKI, site  # noqa: F401 - a fixture
from tests.app.waiting.scripted_nodes import with_confirmations
from tests.world import git

# ruff: noqa: F811 - fixtures
pytestmark = [pytest.mark.real, pytest.mark.in_process_git, pytest.mark.rule("G8")]


def wiki_notes(site, id_=WIKI):
    return [site.note(id_, each).read_text() for each in ("data", "uploads")]


def upgrade_wiki(site):
    module = site.world.mesh / "modules/wiki/module.yaml"
    module.write_text(module.read_text().replace("1.0@sha256:a", "1.1@sha256:b"))
    site.deploy(pull=[])


@pytest.mark.rule("I7")
def test_restore_replaces_only_the_selected_part_and_keeps_the_replaced_data(site):
    upgrade_wiki(site)
    oldest = site.points(WIKI)[0]
    done = site.json(f"restore {WIKI} --at={oldest.id} --only=uploads --yes")
    assert (done["result"], done["point"], done["skipped"]) == ("running", oldest.id, ["data"])
    assert "images" not in done  # the old image may be unable to read the skipped part
    assert wiki_notes(site) == ["wiki live", "wiki old"] and site.note(STAGE).read_text() == "stage live"
    (replaced,) = site.note(WIKI).parents[1].glob("*.replaced-*/note")
    assert replaced.read_text() == "wiki live"


@pytest.mark.rule("I9")
@pytest.mark.parametrize("failing", ["data", "uploads"])
def test_no_part_is_switched_if_one_cannot_be_read(site, monkeypatch, failing):
    def export_or_fail(source, into, *, final):
        if source.context.part.name == failing:
            raise TransferError("cannot read it")
        return export(source, into, final=final)

    export = PointSource.export
    monkeypatch.setattr(PointSource, "export", export_or_fail)
    assert site.run(f"restore {WIKI} --at latest --yes --wait=3").exit_code == 1
    assert wiki_notes(site) == ["wiki live"] * 2


def test_unreadable_point_fails_without_showing_the_credential(site, monkeypatch):
    failure = BackupError(f"the server rejected backup:{STORAGE_PASSWORD}")
    monkeypatch.setattr(Repository, "dump", Mock(side_effect=failure))
    restored = site.run(f"restore {NOTES} --at latest --yes --wait=2")
    extracted = site.run(f"restore {NOTES} --extract=data --root={site.world.root('athens')}")
    for result in (restored, extracted):
        assert result.exit_code == 1 and "the server rejected" in result.output
        assert STORAGE_PASSWORD not in result.output
    assert site.note(NOTES).read_text() == "notes live"


def test_running_service_does_not_pass_as_restored_before_its_node_has_pulled(site):
    site.off = {"athens"}
    assert site.run(f"restore {NOTES} --at latest --yes --wait=1").exit_code == 1


@pytest.mark.parametrize(
    ("seq", "states", "expected"),
    [
        (2, "applied stopped", True),
        (1, "stopped stopped", False),
        (2, "applied held", False),
        (2, "applied", False),
    ],
)
def test_services_run_only_if_a_current_report_has_all_of_them(seq, states, expected):
    node = NodeStatus(
        "athens", seq=seq, age=1, assignments=dict(zip((NOTES, WIKI), states.split(), strict=False))
    )
    assert is_running(with_confirmations(MeshStatus("mesh", 2, "", [node])), [NOTES, WIKI]) == expected


def test_cancelled_restore_is_no_success(site):
    def revert():
        site.after_pull = lambda: None
        git(site.world.mesh, "revert", "--no-edit", "HEAD")
        site.deploy(pull=[])

    site.after_pull = revert
    assert site.run(f"restore {NOTES} --at latest --yes").exit_code == 1
    assert site.note(NOTES).read_text() == "notes live"


def test_restore_on_a_revoked_node_is_no_success(site):
    site.deploy("node revoke athens", pull=[])
    error = site.json(f"restore {NOTES} --at latest --yes")["error"]
    assert "--lost" in error["command"] and not site.waits


def test_refusals_change_nothing(site):
    site.mark_fallback(NOTES)
    before = site.head()
    for line, code in {
        f"{NOTES} --yes": 2,  # a fallback point needs its own option
        f"{NOTES} --allow-fallback": 2,
        f"{WIKI} --only=missing --yes": 2,
        f"{WIKI} --only=data --place=uploads=/srv/uploads --yes": 2,
        f"{WIKI} --from={STAGE} --yes": 3,  # into production
        f"{STAGE} --from={NOTES} --allow-fallback --yes": 3,  # another module
        f"stage-pr-1 --from={WIKI} --yes": 3,
        f"{STAGE} --from={WIKI} --with-key=missing --yes": 2,
        f"{SHOP} --yes": 1,  # it has no points
    }.items():
        assert site.run(f"restore {line} --at latest --wait=0").exit_code == code, line
    assert site.head() == before


def test_repeated_request_is_one_restore_unless_it_differs(site):
    def request(options=""):
        assert site.run(f"restore {WIKI} --at=latest {options} --yes --wait=0").exit_code == 0
        found = site.main().assignments[WIKI].restore
        return found.request, found.point, found.only

    older, newest = (each.id for each in site.points(WIKI))
    assert request() == request() == (1, newest, ("data", "uploads"))
    assert request(f"--at={older}") == (2, older, ("data", "uploads"))
    assert request(f"--at={older} --only=data") == (3, older, ("data",))


@pytest.mark.parametrize("has_login", [False, True])
def test_copy_reads_the_source_and_stops_at_a_saved_login(site, monkeypatch, has_login):
    if has_login:
        monkeypatch.setattr(
            "gitmesh.host.backup.point_source.find_saved_logins", lambda *_: ["wiki.database"]
        )
    copied = site.run(f"restore {STAGE} --at latest --from={WIKI} --yes --wait=3")
    assert copied.exit_code == has_login, copied.output
    assert site.note(STAGE).read_text() == ("stage live" if has_login else "wiki saved")
    assert wiki_notes(site) == ["wiki live"] * 2


def test_point_is_not_restored_for_another_key(site):
    site.deploy(f"assign {NOTES} --fresh=key")
    assert site.run(f"restore {NOTES} --at={site.points(NOTES)[0].id} --yes --wait=2").exit_code == 1
    assert site.note(NOTES).read_text() == "notes live"


def test_removed_service_returns_with_new_values_for_what_a_revoked_node_knew(site):
    site.deploy(f"remove {NOTES}")
    site.deploy("node revoke athens", pull=["delphi"])
    before = site.main().rotations
    restored = site.run("restore notes@delphi --at latest --yes --wait=0")
    assert restored.exit_code == 0, restored.output
    assert site.main().rotations.keys() - before.keys() == {"notes@delphi.token"}
    assert "notes@delphi.key" in restored.output


@pytest.mark.rule("B26")
def test_silent_replica_delays_only_the_restore_of_a_database(site):
    def absent(id_, *parts):
        return [(each.name, each.has_only_replica) for each in _absent_nodes(checkout, status, id_, parts)]

    checkout, status = site.checkout(), site.status()
    nodes = [replace(each, age=SILENT_AFTER_SECONDS + (each.node == "athens")) for each in status.nodes]
    status = replace(status, nodes=nodes)
    assert absent(SHOP, "database") == [("athens", True)] and absent(NOTES, "data") == [("athens", False)]
    assert absent(SHOP) == absent(DIARY, "data") == []
