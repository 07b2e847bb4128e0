"""The restore point before a release job, from the request to its restore, with real restic."""

from __future__ import annotations

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.fsops import RootDir
from gitmesh.host.backup.state import upgrade_request
from tests.cli.commands.backup_setup import APP, MODULE, backup, declared, deploy, gitmesh, notes  # noqa: F401 - a fixture
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.real, pytest.mark.in_process_git]
JOB = "jobs:\n  migrate: {at: release, like: notes, command: [migrate]}\n"


def test_restoring_the_point_does_not_repeat_the_release(notes: World) -> None:  # noqa: F811 - a fixture
    def restore(*options: str) -> int:
        return gitmesh(notes, "restore", "notes", "--at=latest", "-y", "--wait=0", *options).exit_code

    notes.write("modules/notes/module.yaml", MODULE + JOB)
    notes.edit("mesh.yaml", ["backup", "before-release"], ["notes"])
    deploy(notes)
    spec = declared(notes, "athens").backup
    assert spec.sets[APP].before_release and not spec.settings.before_release
    with RootDir(notes.root("athens")) as root:  # a folder node runs no jobs, so it requests no point
        root.write(upgrade_request("notes_athens"), b"release 1")
    notes.pull("athens")
    assert [each["reason"] for each in backup(notes, "list")["sets"][APP]["points"]] == ["release"]

    released = MODULE.replace("1.0@sha256:a", "1.1@sha256:b")
    notes.write("modules/notes/module.yaml", released + JOB.replace("[migrate]", "[wipe]"))
    deploy(notes)
    assert "takes a restore point" in gitmesh(notes, "plan", "--base=HEAD~1").output
    head = git(notes.mesh, "rev-parse", "HEAD")
    assert restore() == 3 and git(notes.mesh, "rev-parse", "HEAD") == head
    assert restore("--keep-images", "--dry-run") == 0
    notes.write("modules/notes/module.yaml", released + JOB)
    notes.commit_push()
    assert restore() == 0
    assert ":1.0@" in open_mesh(notes.mesh).mesh.modules["notes"].jobs["migrate"].spec.image


def test_plan_names_a_release_that_gets_no_point(notes: World) -> None:  # noqa: F811 - a fixture
    notes.write("modules/notes/module.yaml", MODULE + JOB)
    notes.edit("mesh.yaml", ["backup", "before-release"], ["notes"])
    notes.edit("assignments/athens/notes.yaml", ["stopped"], True)
    notes.commit_push()
    notes.write("modules/notes/module.yaml", MODULE + JOB.replace("[migrate]", "[wipe]"))
    for is_stopped in (True, False):
        notes.edit("assignments/athens/notes.yaml", ["stopped"], is_stopped)
        assert "gitmesh backup run notes" in gitmesh(notes, "plan", "--base=HEAD").output
