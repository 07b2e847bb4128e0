"""Setup copies the branches before and after the freeze, so they can change between two copies."""

import pytest

from gitmesh.app.roles.history import History
from gitmesh.repo.git import transport
from gitmesh.repo.git.transport import Access, PushRaceError, init_bare
from tests.world import git


def commit(repository, subject, *options):
    git(repository, "commit", "--quiet", "--allow-empty", "--message", subject, *options)


@pytest.fixture
def old(tmp_path):
    git(tmp_path, "init", "--quiet", "--initial-branch=main", "old")
    commit(tmp_path / "old", "Create the mesh")
    git(tmp_path / "old", "switch", "--quiet", "--create", "topic")
    commit(tmp_path / "old", "Add a service")
    return tmp_path / "old"


@pytest.fixture
def forge(tmp_path):
    git(tmp_path, "init", "--quiet", "--bare", "forge")
    return tmp_path / "forge"


@pytest.fixture
def copy(tmp_path, old, forge):
    init_bare(tmp_path / "cache")
    return lambda: History(tmp_path / "cache", Access()).copy_branches(old.as_uri(), forge.as_uri())


def test_rewritten_branches_and_moved_tags_are_copied_again(old, forge, copy):
    git(old, "tag", "--message", "First", "stable")
    copy()
    commit(old, "Add another service", "--amend")
    git(old, "tag", "--force", "--message", "Second", "stable")
    copy()
    assert git(forge, "show-ref") == git(old, "show-ref")


def test_branches_survive_a_compaction_of_the_cache(old, forge, copy, monkeypatch):
    monkeypatch.setattr(transport, "PACKS", -1)
    copy()
    assert git(forge, "show-ref") == git(old, "show-ref")


def test_later_commits_on_the_forge_are_kept(old, forge, copy):
    copy()
    git(forge, "branch", "--force", "main", "topic")
    copy()
    git(old, "switch", "--quiet", "main")
    commit(old, "Diverge")
    with pytest.raises(PushRaceError):
        copy()
    assert git(forge, "rev-parse", "main") == git(old, "rev-parse", "topic")
