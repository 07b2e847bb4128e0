"""How main's commits are divided into merge requests. The forge is a mock."""

import json

import pytest

from gitmesh.app.ci.ledger import FeedbackLedger
from gitmesh.app.ci.new_changes import find_new_changes
from gitmesh.app.ci.poster import Poster
from gitmesh.forge.connect import open_forge
from tests.forge.mock_forges import TOKEN, running_mock
from tests.world import git

pytestmark = pytest.mark.integration


def test_gitlab_fast_forward_is_one_change_without_the_push_before_it(tmp_path):
    git(tmp_path, "init", "-q", "-b", "main")
    ids = []
    for subject in ("Begin", "Fix", "Fix", "Release"):
        git(tmp_path, "commit", "-q", "--allow-empty", "-m", subject)
        ids.append(git(tmp_path, "rev-parse", "HEAD"))
    with running_mock("gitlab") as mock:
        forge = open_forge("gitlab", f"{mock.url}/acme/mesh", TOKEN)
        forge.create()
        requests = f"{forge.path}/merge_requests"
        mock.record_merge(forge.path, 7, title="Release", commit=ids[3], merged=0)
        mock.objects[f"{requests}/7/commits"] = [{"message": "Release\n\nWhy.\n"}, {"message": "Fix\n"}]
        poster = Poster(forge, 0, comments=True)
        push, request = find_new_changes(tmp_path / ".git", FeedbackLedger(ids[0]), ids[3], poster)
    assert (push.commit, push.request) == (ids[1], None)
    assert (request.base, request.commit, request.request.number) == (ids[1], ids[3], 7)
    assert request.is_series


def test_ledger_from_before_merge_comments_revives_no_earlier_change(tmp_path):
    git(tmp_path, "init", "-q", "-b", "main")
    for subject in ("Begin", "Fix", "Release"):
        git(tmp_path, "commit", "-q", "--allow-empty", "-m", subject)
    earlier, tip = git(tmp_path, "rev-parse", "HEAD^", "HEAD").split()
    stored = {"statuses": {earlier: {"state": "success", "description": "deployed"}}, "jobs": {"7": 41}}
    (tmp_path / "controller.posted.json").write_text(json.dumps(stored))
    ledger = FeedbackLedger.load(tmp_path / "controller.git")
    assert ledger.jobs == {7: 41}  # so the check's output is not posted again
    with running_mock("gitlab") as mock:
        forge = open_forge("gitlab", f"{mock.url}/acme/mesh", TOKEN)
        forge.create()
        changes = find_new_changes(tmp_path / ".git", ledger, tip, Poster(forge, 0, comments=True))
    assert [each.commit for each in changes] == [tip]
