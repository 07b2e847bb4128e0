"""What a restore requests, and the conditions under which it must request nothing."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.backup import extract, reassign, restore_point
from gitmesh.app.backup.replacements import current_node
from gitmesh.app.backup.restore_point import RestoreOptions, request_restore
from gitmesh.app.edits import restore_request
from gitmesh.app.edits.lost_data import plan_lost_services
from gitmesh.app.edits.restore_request import reset_images, saved_data
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.keys.forced_rotations import Exposure
from gitmesh.assess.backups import RemovedApplication
from gitmesh.core.model.refusal import Code
from gitmesh.host.backup.restic import BackupError
from gitmesh.host.pull.backups.removed_backup import RemovedBackup
from tests.app.backup_site import DIARY, NOTES, SHOP, STAGE, WIKI, site  # noqa: F401 - a fixture
from tests.stubs import stub
from tests.world import git

# ruff: noqa: F811 - fixtures
pytestmark = pytest.mark.in_process_git


def request(site, name, **options):
    request_restore(
        site.world.mesh, name, RestoreOptions(**options), lambda _: None, ask_point=lambda *_: "latest"
    )
    return site.main().assignments[name]


def edited(checkout, path, old, new):
    assert old.encode() in checkout.files[path]
    return checkout.with_files({path: checkout.files[path].replace(old.encode(), new.encode())})


@pytest.mark.real
def test_consent_to_a_superuser_is_requested_anew_and_never_inherited(site):
    requests = [request(site, NOTES, trust_dump=each).restore for each in (False, True)]
    requests.append(request(site, NOTES, at=site.points(NOTES)[0].id).restore)
    assert [(each.request, each.trust_dump) for each in requests] == [(1, 0), (2, 2), (3, 0)]


@pytest.mark.real
def test_a_declined_restore_or_one_from_another_branch_changes_nothing(site):
    before = site.head()
    with pytest.raises(KeyboardInterrupt):
        request_restore(
            site.world.mesh,
            NOTES,
            RestoreOptions(at="latest"),
            Mock(side_effect=KeyboardInterrupt),
            ask_point=Mock(),
        )
    assert site.head() == before
    git(site.world.mesh, "switch", "-qc", "draft")
    with pytest.raises(CommandError):
        request(site, NOTES)
    assert site.head()[0] == before[0]


@pytest.mark.real
def test_a_restore_returns_to_the_points_images_and_covers_only_what_it_saved(site):
    def planned(checkout, **options):
        return restore_point._plan_restore(
            checkout, status, NOTES, [point], RestoreOptions(at=point.id, **options), source=None
        )[0]

    checkout, status, point = site.checkout(), site.status(), site.points(NOTES)[-1]
    upgraded = edited(checkout, "modules/notes/module.yaml", "1.0@sha256:a", "1.1@sha256:b")
    assert planned(upgraded).images and not planned(upgraded, keep_images=True).images
    for commit in ("", "0" * 40, "HEAD"):
        with pytest.raises(CommandError):
            reset_images(upgraded, NOTES, replace(point, commit=commit))

    excluded = edited(checkout, "mesh.yaml", "shop", f"{WIKI}.uploads")
    assert saved_data(excluded, WIKI, site.points(WIKI)[-1]) == ["data"]
    (absent,) = planned(edited(checkout, "nodes/athens.yaml", "address:", "state: revoked\naddress:")).absent
    assert (absent.name, absent.is_revoked) == ("athens", True)


@pytest.mark.real
def test_a_removed_service_returns_only_to_an_active_node_and_a_free_name(site):
    checkout = site.checkout()
    revoked = edited(checkout, "nodes/delphi.yaml", "address:", "state: revoked\naddress:")
    removed = RemovedApplication("former", NOTES, "delphi", ())
    for mesh, id_ in ((revoked, "notes@delphi"), (checkout, "notes@unknown"), (checkout, NOTES)):
        with pytest.raises(CommandError):
            reassign._assignment_file(mesh, removed, id_)
    assert current_node(revoked, "delphi") is None
    replaced = edited(revoked, "nodes/delphi.yaml", "state:", "successor: sparta\nstate:")
    assert current_node(replaced, "delphi") == "sparta"


@pytest.mark.real
def test_lost_data_without_a_point_waits_for_the_operator(site):
    def planned(**options):
        found = plan_lost_services(checkout, "delphi", ["sparta"], lambda _: None, **options)
        return {each.id: (each.missing, each.fresh) for each in found}

    checkout = site.checkout()
    services = planned(is_intact=True)
    assert (services[DIARY], services["postgres@sparta"]) == ((("data",), ()), ((), ("data",)))
    assert not {NOTES, WIKI, STAGE} & services.keys()


@pytest.mark.parametrize("code", [Code.PURGE_REFUSED, Code.SERVICE_STOPPED, Code.RESTORE_REFUSED])
def test_a_restore_that_would_not_deploy_is_refused(monkeypatch, code):
    monkeypatch.setattr(restore_point, "describe_refusal", str)
    with pytest.raises(RefusedError):
        restore_point._require_valid(Mock(resolve=lambda: (None, [Mock(code=code, subject=SHOP)])), NOTES)


def test_a_returning_service_replaces_what_each_former_node_knew(monkeypatch):
    received = {
        "stolen": Exposure({"sql": 4, "foreign": 2}, cut_off={"sql"}, read_once=["key"], history_gap="gap"),
        "retired": Exposure({"sql": 3, "token": 2}, cut_off={"token"}, issued=["api", "foreign"]),
        "member": Exposure({"safe": 2}),
    }
    after = Mock()
    after.mesh.nodes = {
        name: Mock(state="" if name == "member" else "revoked", enrol=None, retired=name == "retired")
        for name in received
    }
    owners = dict.fromkeys(("sql", "token", "key", "api", "safe"), NOTES) | {"foreign": WIKI}
    secrets = {id_: Mock(id=id_, assignment=owner) for id_, owner in owners.items()}
    after.resolve = lambda: (Mock(secrets=secrets), ())
    monkeypatch.setattr(reassign, "received_by_node", lambda _, name: received[name])
    assert reassign.find_exposed_secrets(after, NOTES) == Exposure(
        {"sql": 4, "token": 2}, cut_off={"sql"}, read_once=["key"], issued=["api"], history_gap="gap"
    )


def test_data_is_not_restored_for_images_that_cannot_be_selected(monkeypatch):
    stub(monkeypatch, restore_request, earlier_pins=None)
    with pytest.raises(CommandError):
        restore_request.copy_images(Mock(), Mock(), Mock(), Mock())


def test_a_removed_service_is_not_extracted_from_an_outdated_list_of_points(tmp_path, monkeypatch):
    job = Mock(RemovedBackup, state=Mock(), bundle=None, refresh=Mock(side_effect=BackupError("offline")))
    job.name = "notes"
    calls = stub(monkeypatch, extract, read_installation=None, _select_job=job, select_point=None)
    stub(monkeypatch, extract.LocalNode, read=None)
    with (
        pytest.raises(CommandError),
        extract._read_here(extract.ExtractRequest("notes", "", None, True), tmp_path),
    ):
        pass
    assert job.refresh.called and not calls.select_point.called
