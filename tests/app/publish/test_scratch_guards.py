"""Building a commit beside a teammate's push loses no edit, and touches none of the operator's files."""

from unittest.mock import Mock

import pytest

from gitmesh.app.errors import CommandError
from gitmesh.app.publish import pull_requests
from gitmesh.app.publish.base import prepare_clone, update_main
from gitmesh.app.publish.ignored_files import lending_ignored_files
from gitmesh.app.publish.labels import label_of, unedited_commit
from gitmesh.app.publish.scratch import CompetingEditError, Scratch, temporary_worktree
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.forge.client import ForgeError, ForgeProblem
from tests.stubs import stub
from tests.world import git

BASE = "a: 1\nb: 1\nc: 1\nd: 1\ne: 1\n"


def commit(folder, path, text):
    (folder / path).write_text(text)
    git(folder, "add", "--force", path)
    git(folder, "commit", "-qm", f"Edit {path}")
    return OperatorClone(folder).head()


@pytest.fixture
def clone(tmp_path):
    git(tmp_path, "init", "-q", "origin")
    commit(tmp_path / "origin", "notes.txt", BASE)
    commit(tmp_path / "origin", "shop.yaml", BASE)
    git(tmp_path, "clone", "-q", "origin", "clone")
    return OperatorClone(tmp_path / "clone")


@pytest.mark.parametrize(
    ("path", "ours", "theirs", "merged"),
    [
        ("shop.yaml", ("a: 1", "a: 2"), ("b: 1", "b: 3"), "a: 2\nb: 3\nc: 1\nd: 1\ne: 1\n"),
        ("shop.yaml", ("a: 1\n", ""), ("b: 1", "b: 3"), "b: 3\nc: 1\nd: 1\ne: 1\n"),
        ("shop.yaml", ("a: 1", "a: 2"), ("a: 1", "a: 3"), None),
        ("shop.yaml", ("a: 1", "a: 2  # why"), ("b: 1", "b: 3"), None),
        ("shop.yaml", ("a: 1", "z: 2\na: 1"), ("e: 1", "e: 1\nz: 3"), None),  # git itself merges these
        ("notes.txt", ("a: 1", "a: 2"), ("b: 1", "b: 3"), None),
    ],
)
def test_competing_edits_are_merged_only_if_both_survive(clone, path, ours, theirs, merged):
    start = clone.head()
    upstream = commit(clone.folder, path, BASE.replace(*theirs))
    with temporary_worktree(clone, start) as worktree:
        scratch = Scratch(clone, worktree, start)
        scratch.commit("Edit", {path: BASE.replace(*ours).encode()})
        if merged is None:
            with pytest.raises(CompetingEditError):
                scratch.follow(upstream)
        else:
            scratch.follow(upstream)
            assert (scratch.start, worktree.git("show", f"HEAD:{path}")) == (upstream, merged.strip())
            assert clone.is_ancestor(upstream, scratch.head)


def test_an_unfinished_commit_follows_main_and_keeps_the_operators_edits(clone, tmp_path):
    commit(clone.folder, "shop.yaml", "own: 1\n")
    main = commit(tmp_path / "origin", "wiki.yaml", BASE)
    (clone.folder / "notes.txt").write_text("draft")
    with pytest.raises(CommandError):
        update_main(clone)
    base = prepare_clone(clone, lambda change: change.paths == {"shop.yaml"})
    assert (base.start, base.commit, base.unfinished.paths) == (main, clone.head(), {"shop.yaml"})
    assert (clone.folder / "notes.txt").read_text() == "draft"


@pytest.mark.parametrize("obstacle", ["file", "link"])
def test_an_ignored_file_replaces_nothing_and_is_not_lent_through_a_link(clone, tmp_path, obstacle):
    (clone.folder / ".gitignore").write_text("modules/\n")
    for folder in (clone.folder / "modules", tmp_path / "worktree", tmp_path / "outside"):
        folder.mkdir()
    (clone.folder / "modules/secret").write_text("private")
    if obstacle == "link":
        (tmp_path / "worktree/modules").symlink_to(tmp_path / "outside")
    else:
        (tmp_path / "worktree/modules").mkdir()
        (tmp_path / "worktree/modules/secret").write_text("committed")
    with lending_ignored_files(clone.folder, tmp_path / "worktree") as lent:
        assert not lent and not any((tmp_path / "outside").iterdir())
    assert obstacle == "link" or (tmp_path / "worktree/modules/secret").read_text() == "committed"


def test_a_pull_request_without_a_label_is_never_gitmeshs_own():
    assert (label_of("Fix"), unedited_commit("Fix", branch="fix", title="Fix")) == ("", None)


@pytest.fixture
def forge(monkeypatch):
    """A forge on which a fork and then the mesh itself have a pull request for the branch `change`."""
    kinds = [("change", True, "fork"), ("other", False, "other"), ("change", False, "own")]
    made = Mock()
    made.pull_requests.return_value = [
        Mock(branch=name, from_fork=fork, url=url) for name, fork, url in kinds
    ]
    monkeypatch.setattr("gitmesh.forge.connect.open_forge", lambda *_: made)
    stub(monkeypatch, pull_requests, reviewed_forge=Mock(), proposed_changes={"change": Mock()})
    return made


def test_only_the_meshs_own_pull_request_stands_for_a_change(forge, tmp_path):
    assert pull_requests.ensure_pull_request(tmp_path, "change", "Change", "link").url == "own"
    assert pull_requests.find_proposal(Mock(), lambda _: True).url == "own"
    assert not forge.open_pull_request.called


def test_a_proposal_does_not_pass_for_closed_while_the_forge_is_down(forge):
    forge.pull_requests.side_effect = ForgeError(ForgeProblem.UNAVAILABLE, "no route")
    assert pull_requests.find_proposal(Mock(), lambda _: True).problem
