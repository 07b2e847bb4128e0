"""Backups after their application is removed, on folder nodes with real restic and a REST server."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.refusal import Code
from gitmesh.fsops import RootDir
from gitmesh.host.backup.state import VERIFY_SECONDS
from gitmesh.host.backup.take import take_point
from gitmesh.host.pull.backups import final_backup
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.steps.fetch import fetch
from gitmesh.host.pull.steps.verify import verify
from gitmesh.vault.local_reveal import UnknownSecretError, value_in_use
from tests.cli.commands.backup_setup import APP, DATA, URL, backup, declared, deploy, gitmesh, notes  # noqa: F401 - a fixture
from tests.cli.commands.test_restore_point import note
from tests.world import World, git

pytestmark = [pytest.mark.system, pytest.mark.in_process_git]
IDENTITY, REQUEST = "notes_athens", "backups.notes-athens"


def change(world: World, *command: str) -> None:
    result = gitmesh(world, *command)
    assert result.exit_code == 0, result.output
    deploy(world)
    world.pull("delphi")
    world.pull("athens")


def secret(world: World, name: str) -> bytes:
    return value_in_use(world.root("delphi"), world.files("refs/gitmesh/node/delphi"), name).reveal()


def refusals(world: World) -> set[Code]:
    return {each.code for each in open_mesh(world.mesh).resolve()[1]}


def purge_data(world: World) -> None:
    (orphan,) = open_mesh(world.mesh).record.orphans
    change(world, "purge", orphan)
    change(world, "purge", orphan, "--done")
    assert not note(world).exists()


@pytest.fixture
def removed(notes: World) -> World:  # noqa: F811 - a fixture
    """A mesh without its application, whose note read "first" at the backup and "second" at the removal."""
    notes.pull("athens")
    note(notes).write_text("second")
    notes.write("modules/idle/module.yaml", "module: idle\n")  # so that athens keeps an assignment
    notes.write("assignments/athens/idle.yaml", "{}\n")
    deploy(notes)
    change(notes, "remove", "notes")
    return notes


@pytest.mark.real
@pytest.mark.parametrize(("is_purged", "node"), [(False, "athens"), (False, "sparta"), (True, "athens")])
def test_removed_application_is_listed_extracted_and_restored(
    removed: World, tmp_path: Path, is_purged: bool, node: str
) -> None:
    if is_purged:
        purge_data(removed)
    listed = backup(removed, "list", "notes")["removed"][IDENTITY]
    _, point = listed["points"]
    assert listed["assignment"] == APP and point["id"] in gitmesh(removed, "backup", "list", "notes").stdout
    assert APP in gitmesh(removed, "backup", "list").stdout
    assert not any("mesh-backup" in each for each in declared(removed, "athens").secrets)
    extract = (
        "--at=latest",
        "--extract=data/note",
        f"--to={tmp_path / 'out'}",
        f"--root={removed.root('delphi')}",
    )
    gitmesh(removed, "restore", "notes", *extract)
    assert [each.read_text() for each in tmp_path.glob("out/**/note")] == ["second"]
    for name in (f"notes@{node}", IDENTITY):  # as after Ctrl-C
        result = gitmesh(removed, "restore", name, "--at=latest", "-y", "--wait=0")
        assert result.exit_code == 0, result.output
    assert open_mesh(removed.mesh).mesh.assignments[f"notes@{node}"].restore.request == 1
    removed.deploy()
    for each in ("delphi", "athens", node):
        removed.pull(each, removed.pass_time(61))
    assert [each.message for each in removed.pull(node).conditions] == []
    assert (removed.root(node) / DATA / "note").read_text() == "second"
    assert len(list(removed.folder.glob(f"nodes/*/{DATA}*/note"))) == (1 if is_purged else 2)
    assert not backup(removed, "list")["removed"]


@pytest.mark.real
def test_removed_instance_is_restored_beside_its_module(notes: World) -> None:  # noqa: F811 - a fixture
    notes.write("assignments/athens/diary.yaml", "module: notes\n")
    deploy(notes)
    for node in ("delphi", "athens"):
        notes.pull(node)
    entry = notes.root("athens") / DATA.replace("notes", "diary") / "note"
    entry.write_text("saved")
    notes.pull("athens", notes.pass_time(86400))
    entry.write_text("last")
    change(notes, "remove", "diary")
    result = gitmesh(notes, "restore", "diary", "--at=latest", "-y", "--wait=0")
    assert result.exit_code == 0, result.output
    notes.deploy()
    for node in ("delphi", "athens", "athens", "athens"):
        notes.pull(node, notes.pass_time(61))
    assert (entry.read_text(), note(notes).read_text()) == ("last", "first")


@pytest.mark.real
def test_backups_and_keys_are_deleted_only_on_request(removed: World, tmp_path: Path) -> None:
    purge_data(removed)
    assert gitmesh(removed, "purge", "--backups", "notes").exit_code == 0
    assert IDENTITY in gitmesh(removed, "plan").stdout
    deploy(removed)
    config = next(tmp_path.glob("storage/notes*/config"))
    intact = config.read_bytes()
    config.write_bytes(bytes(len(intact)))
    assert removed.pull("delphi").conditions
    removed.deploy()
    removed.pull("delphi")
    assert secret(removed, f"{APP}.mesh-backup-1") and list(tmp_path.glob("storage/notes*/data/*/*"))
    config.write_bytes(intact)
    assert not removed.pull("delphi", removed.pass_time(120)).conditions
    assert not list(tmp_path.glob("storage/notes*/data/*/*"))
    assert f"gitmesh purge {REQUEST} --done" in gitmesh(removed, "status").stdout
    change(removed, "purge", REQUEST, "--done")
    assert not backup(removed, "list")["removed"]
    for name in ("mesh-backup-1", "key"):
        with pytest.raises(UnknownSecretError):
            secret(removed, f"{APP}.{name}")


@pytest.mark.real
@pytest.mark.rule("C3")
def test_new_identity_inherits_no_secret_of_the_backups(removed: World) -> None:
    old = secret(removed, f"{APP}.mesh-backup-1")
    purge_data(removed)
    removed.write("assignments/athens/notes.yaml", "as: other\n")
    deploy(removed)
    removed.pull("delphi")
    assert secret(removed, f"{APP}.mesh-backup-1") != old
    assert backup(removed, "list", IDENTITY)["removed"][IDENTITY]["points"]
    assert gitmesh(removed, "restore", IDENTITY, "--at=latest", "-y").exit_code == 1
    assert not git(removed.mesh, "status", "-s")


@pytest.mark.real
@pytest.mark.parametrize("has_backups", [True, False])
def test_purged_application_is_assigned_again(removed: World, has_backups: bool) -> None:
    key = secret(removed, f"{APP}.key")
    purge_data(removed)
    if not has_backups:
        change(removed, "purge", "--backups", "notes")
        change(removed, "purge", REQUEST, "--done")
    assigned = gitmesh(removed, "assign", "notes", "athens")
    assert assigned.exit_code == 0 and (IDENTITY in assigned.output) == has_backups
    deploy(removed)
    removed.pull("delphi")
    assert not removed.pull("athens").conditions and not note(removed).exists()
    assert (secret(removed, f"{APP}.key") == key) == has_backups
    point = backup(removed, "list")["sets"][APP]["points"][-1]
    listing = gitmesh(removed, "restore", "notes", "--extract=data", f"--root={removed.root('athens')}")
    assert point["id"] in listing.stdout and ("data/note" in listing.stdout) == has_backups


@pytest.mark.real
def test_purge_before_the_final_point_warns_and_leaves_no_partial_point(notes: World, monkeypatch) -> None:  # noqa: F811 - a fixture
    def purge_meanwhile(root, repository, request):
        (orphan,) = open_mesh(notes.mesh).record.orphans
        warnings.append(gitmesh(notes, "purge", orphan).stderr.count(f"warning: {orphan}"))
        deploy(notes)
        with RootDir(notes.root("athens")) as files:  # as a pull does while the worker runs
            node = LocalNode.read(notes.installed("athens"), files, notes.now)
            verify(node, fetch(node, timed=False))
        return take_point(root, repository, request)

    warnings = []
    notes.pull("athens")
    monkeypatch.setattr(final_backup, "take_point", purge_meanwhile)
    change(notes, "remove", "notes")
    notes.pull("delphi")
    assert warnings == [1] and len(backup(notes, "list")["removed"][IDENTITY]["points"]) == 1


def test_only_backups_of_a_deployed_removal_can_be_purged(world: World) -> None:
    backup(world, "enable", URL, "--wait=0")
    world.deploy()
    git(world.mesh, "fetch", "-q")
    assert gitmesh(world, "purge", "--backups", "gitea").exit_code and not git(world.mesh, "status", "-s")
    world.write("purges.yaml", "[backups.gitea-athens]\n")
    assert refusals(world) == {Code.PURGE_REFUSED}
    (world.mesh / "assignments/athens/gitea.yaml").unlink()
    assert Code.PURGE_REFUSED in refusals(world)


@pytest.mark.real
def test_restore_names_the_purge_request_that_blocks_it(removed: World) -> None:
    (orphan,) = open_mesh(removed.mesh).record.orphans
    change(removed, "purge", orphan)
    refused = gitmesh(removed, "restore", "notes", "--at=latest", "-y", "--wait=0")
    assert refused.exit_code == 3 and f"gitmesh purge {orphan} --done" in refused.output
    change(removed, "purge", orphan, "--done")
    assert gitmesh(removed, "restore", "notes", "--at=latest", "-y", "--wait=0").exit_code == 0


@pytest.mark.real
def test_damage_after_the_removal_is_reported(removed: World, tmp_path: Path) -> None:
    def reasons_next_week() -> list[str]:
        conditions = removed.pull("delphi", removed.pass_time(VERIFY_SECONDS + 3600)).conditions
        return [each.reason for each in conditions if IDENTITY in each.message]

    pack = next(tmp_path.glob("storage/notes*/data/*/*"))
    assert not removed.pull("delphi").conditions
    pack.write_bytes(bytes(pack.stat().st_size))
    assert reasons_next_week() == [Reason.BACKUP_UNVERIFIED]
    pack.parents[2].rename(tmp_path / "damaged")
    assert reasons_next_week() == []
