"""Open previews must not obstruct changes to the rest of the mesh."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.edits.close_previews import close_previews
from gitmesh.app.edits.lost_data import plan_lost_services, restore_services
from gitmesh.app.edits.rename_edits import rename_in_files
from gitmesh.app.errors import RefusedError
from gitmesh.app.recover import stages
from gitmesh.app.services.previews import expired_previews, open_preview
from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import write_mesh
from tests.core.resolve.test_previews import (
    FILES,
    HOST_JOB,
    MODULE,
    ORDINARY,
    PREVIEW,
    STAGE,
    edited,
    previews,
    resolved,
)

pytestmark = [pytest.mark.integration, pytest.mark.rule("G19")]
PIN = f"2@sha256:{'2' * 64}"
OPEN = previews(1, 2, more=f"images: {{web: '{PIN}'}}\n") | {"nodes/sparta.yaml": "address: 10.7.0.12\n"}


@pytest.fixture
def mesh(tmp_path, monkeypatch):
    record = resolved(OPEN).record
    monkeypatch.setattr("gitmesh.app.workspace.checkout.last_record", lambda *_: (record, ""))
    return write_mesh(tmp_path / "mesh", FILES | OPEN)


def run(mesh, commands):
    for each in commands.split(" && "):
        done = gitmesh(*each.split()[1:], "--repo", mesh)
        assert done.exit_code == 0, (done.output, done.exception)


@pytest.mark.parametrize(
    "change",
    [
        HOST_JOB,
        edited(MODULE, "containers:\n  web:", "containers:\n  app:"),
        edited("mesh.yaml", "# ours", "previews: {limit: 0}"),
    ],
)
def test_one_printed_command_repairs_main(mesh, change):
    refusals = open_mesh(write_mesh(mesh, change)).resolve()[1]
    run(mesh, refusals[0].answers[-1].command)
    resolution, refusals = open_mesh(mesh).resolve()
    assert not refusals and not resolution.record.orphans


def test_renamed_template_closes_its_previews_and_takes_new_ones(mesh, monkeypatch):
    (mesh / STAGE).rename(mesh / "assignments/athens/beta.yaml")
    run(mesh, "gitmesh move stage beta")
    monkeypatch.setattr("gitmesh.app.services.previews.pin_preview_images", lambda *_: {"web": PIN})
    checkout = open_mesh(mesh)
    resolution, refusals = checkout.with_files(open_preview(checkout, "beta", 1, "2", 0).changes).resolve()
    assert not refusals and not resolution.record.orphans
    assert resolution.record.of("beta-pr-1@athens").places != resolution.record.of("beta@athens").places


def test_closing_says_how_long_the_servers_log_keeps_the_data(mesh):
    def notes(checkout):
        return close_previews(checkout, [checkout.mesh.assignments[PREVIEW]]).notes

    before = notes(open_mesh(mesh))
    settings = FILES["mesh.yaml"] + "backup: {url: 's3:https://s3.example.org/mesh', continuous: 7d}\n"
    *others, kept = notes(open_mesh(write_mesh(mesh, {"mesh.yaml": settings})))
    assert others == before and PREVIEW in kept and "postgres@athens" in kept


def test_prune_never_removes_a_service_that_was_marked_by_hand(mesh):
    checkout = replace(open_mesh(mesh), record=resolved(ORDINARY).record)
    with pytest.raises(RefusedError):
        close_previews(checkout, expired_previews(checkout, 2**32))


def test_inherited_connections_survive_repeated_moves(mesh):
    checkout = open_mesh(write_mesh(mesh, {STAGE: FILES[STAGE] + "connects: [postgres@athens]\n"}))
    for old, new in (("athens", "sparta"), ("sparta", "athens")):
        checkout = checkout.with_files(rename_in_files(checkout, {f"postgres@{old}": f"postgres@{new}"}))
    assert checkout.mesh.assignments[PREVIEW].connects == ("postgres@athens",)


def test_node_rename_keeps_previews_closable(mesh):
    run(mesh, "gitmesh node rename athens delphi --yes && gitmesh preview stage --close")
    resolution, refusals = open_mesh(mesh).resolve()
    assert not refusals and not resolution.record.orphans
    assert {each.node for each in resolution.record.purging.values()} == {"delphi"}


def test_recovery_restarts_previews_without_awaiting_them(mesh, monkeypatch):
    checkout = open_mesh(mesh)
    services = list(plan_lost_services(checkout, "athens", (), lambda _: None))
    resolution, refusals = checkout.with_files(restore_services(checkout, services)).resolve()
    assert not refusals and resolution.mesh.assignments[PREVIEW].is_fresh("database")

    monkeypatch.setattr(stages, "await_restore", wait := Mock())
    monkeypatch.setattr(stages, "fsops", Mock())
    recovery = Mock(
        folder=mesh, plan=Mock(services=services, returned=(), done=["cleared"]), _open=lambda: checkout
    )
    stages.MeshRecovery.run(recovery, 1, Mock())
    assert {PREVIEW, "postgres@athens"} & {*wait.call_args.args[1]} == {"postgres@athens"}


def test_subjects_tell_opening_from_closing(mesh, monkeypatch):
    monkeypatch.setattr("gitmesh.app.services.previews.pin_preview_images", lambda *_: {"web": PIN})
    monkeypatch.setattr("gitmesh.cli.edit_command.remember_edit", remember := Mock())
    run(mesh, "gitmesh preview stage 3 v2 && gitmesh preview stage 1 --close")
    subjects = [each.args[2] for each in remember.call_args_list]
    assert subjects == ["Open the preview stage-pr-3 with v2", "Close the preview stage-pr-1"]
