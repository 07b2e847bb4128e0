"""Publishing from clones with unusual files, settings and branches."""

from unittest.mock import Mock

import pytest

from tests.app.publish.commands import ASSIGNMENT
from tests.app.publish.conditions import protect_main, pushed_branches
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def last_pushed_paths(world):
    return git(world.bare, "show", "--name-only", "--format=", "main").splitlines()


def test_exported_repository_variables_do_not_redirect_the_commit(attempt, monkeypatch):
    world = attempt.world
    world.write("todo.txt", "Mine\n")
    with monkeypatch.context() as patch:
        patch.setenv("GIT_DIR", str(world.mesh / ".git"))
        patch.setenv("GIT_WORK_TREE", str(world.mesh))
        assert attempt.set_sync() == 0, attempt.output
    assert last_pushed_paths(world) == [ASSIGNMENT] and git(world.mesh, "status", "-s") == "?? todo.txt"


def test_other_files_are_not_renormalised(attempt):
    world = attempt.world
    (world.mesh / "run.bat").write_bytes(b"echo\r\n")
    world.commit_push()
    world.write(".gitattributes", "*.bat text\n")
    git(world.mesh, "add", ".gitattributes")
    git(world.mesh, "commit", "-qm", "Attributes")
    git(world.mesh, "push", "-q")
    assert attempt.set_sync() == 0, attempt.output
    assert last_pushed_paths(world) == [ASSIGNMENT]


def test_a_link_is_not_followed(attempt):
    world, before = attempt.world, pushed_branches(attempt.world)
    (outside := world.folder / "private.yaml").write_text("values: {env.GREETING: private}\n")
    (world.mesh / ASSIGNMENT).unlink()
    (world.mesh / ASSIGNMENT).symlink_to(outside)
    assert attempt.gitmesh("sync --commit") != 0
    assert pushed_branches(world) == before and (world.mesh / ASSIGNMENT).is_symlink()


def test_a_single_branch_clone_reuses_its_proposal(attempt, monkeypatch):
    world = attempt.world
    git(world.mesh, "remote", "set-branches", "origin", "main")
    for day in (1, 2):
        monkeypatch.setenv("GIT_COMMITTER_DATE", f"2026-02-0{day}T00:00:00Z")
        assert attempt.set_pr() == 0, attempt.output
    assert len(pushed_branches(world)) == 2


def test_add_does_not_adopt_a_branch_with_other_changes(attempt):
    world, teammate = attempt.world, attempt.world.folder / "teammate"
    git(teammate, "mv", ASSIGNMENT, "assignments/athens/wiki.yaml")
    git(teammate, "commit", "-qm", "An experiment")
    git(teammate, "push", "-q", "origin", "HEAD:refs/heads/experiment-1234abc")
    assert attempt.add() == 0, attempt.output
    assert last_pushed_paths(world) == ["assignments/athens/wiki.yaml"]


def test_backup_enable_does_not_push_a_commit_of_other_settings(attempt):
    world, before = attempt.world, pushed_branches(attempt.world)
    world.edit("mesh.yaml", ["backup", "schedule"], "every 6h")
    git(world.mesh, "commit", "-qam", "Not ready")
    assert attempt.backup_enable() == 1 and pushed_branches(world) == before


def test_recover_finds_its_branch_after_an_interruption(attempt, monkeypatch):
    protect_main(attempt.world)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(
            "gitmesh.app.publish.publisher.ensure_pull_request", Mock(side_effect=KeyboardInterrupt)
        )
        attempt.recover()
    (branch,) = attempt.world.refs("refs/heads/recover-*")
    assert attempt.recover() == 1 and branch.removeprefix("refs/heads/") in attempt.output
