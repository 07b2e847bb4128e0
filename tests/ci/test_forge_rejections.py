"""A result reaches the forge although the forge rejects its text. The forges are mocks."""

import pytest

from gitmesh.app.ci.ledger import MergedChange
from gitmesh.app.ci.poster import Poster
from gitmesh.assess.history import HistoryEvent
from gitmesh.assess.merge_result import MergeResult, MergeScope, expect_merge, judge_merge, superseded_by
from gitmesh.assess.verdict import ChangeState
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.revision import RevisionPart
from gitmesh.forge.base import MergedRequest
from gitmesh.forge.connect import open_forge
from gitmesh.report.status.merge_comment import failure_account, is_final
from tests.app.waiting.scripted_nodes import failed
from tests.app.waiting.shop_mesh import SHOP, reports
from tests.forge.mock_forges import TOKEN, running_mock

FAILURE_STATES = ("failure", "failed")


def failure(error):
    scope = MergeScope(
        commit="c" * 40, services={SHOP: HistoryEvent.CHANGED}, parts={SHOP: frozenset([RevisionPart.CONFIG])}
    )
    condition = failed(SHOP, Reason.ROLLED_BACK, lines=(f"Error: {error}",))
    status = reports(athens={"conditions": (condition,), "assignments": {SHOP: "applied"}})
    return judge_merge(scope, expect_merge(scope, status), status)


class Thread:
    """A merged pull request in a private repository, whose status is pending."""

    def __init__(self, mock, kind):
        self.mock, self.forge = mock, open_forge(kind, f"{mock.url}/acme/mesh", TOKEN)
        self.forge.create()
        self.status_path = f"{self.forge.path}/statuses/c"
        self.change = MergedChange(base="b", commit="c", since=0, request=MergedRequest(1, mock.url, "c", 0))
        self.run(MergeResult(ChangeState.WAITING, "not deployed yet"))

    def run(self, result, now=0):
        """Post as one run of the controller does, and return the paths to which it wrote."""
        earlier = len(self.mock.requests)
        Poster(self.forge, now, comments=True).post(self.change, result)
        return [path for method, path, _ in self.mock.requests[earlier:] if method != "GET"]

    @property
    def status(self):
        return self.mock.objects[self.status_path][-1]

    @property
    def comment(self):
        ((only,),) = (
            each for path, each in self.mock.objects.items() if path.endswith(("/comments", "/notes"))
        )
        return only["body"]


@pytest.fixture(params=["github", "gitlab", "forgejo"])
def thread(request):
    with running_mock(request.param) as mock:
        yield Thread(mock, request.param)


def test_a_long_error_with_an_emoji_is_posted_once(thread):
    result = failure("\U0001f4a5 migration " + "failed " * 40)
    assert thread.run(result).count(thread.status_path) == 1
    assert thread.status["state"] in FAILURE_STATES and "migration" in thread.status["description"]
    assert failure_account(thread.comment)
    assert thread.run(result) == []


def test_text_that_breaks_an_unknown_rule_is_left_out(thread):
    thread.mock.forbidden_text = "DROP TABLE"
    result = failure("DROP TABLE failed")
    thread.run(result)
    assert thread.status["state"] in FAILURE_STATES and failure_account(thread.comment)
    assert thread.run(result, now=3600) == []

    thread.run(superseded_by("d" * 40))
    assert thread.status["state"] in FAILURE_STATES and is_final(thread.comment)


def test_a_link_that_the_forge_rejects_is_left_out(thread):
    thread.change.request = MergedRequest(1, f"{thread.mock.url}/{'group/' * 50}", "c", 0)
    thread.mock.forbidden_text = "group/"
    thread.run(failure("no table"))
    assert thread.status["state"] in FAILURE_STATES


@pytest.mark.parametrize("code", [403, 404, 422])
def test_a_status_that_is_always_rejected_is_retried_rarely_and_alone(thread, code):
    thread.mock.overrides[thread.status_path] = (code, {}, {})
    result = failure("no table")
    thread.run(result)
    retries = [paths for now in range(10, 3600, 10) if (paths := thread.run(result, now))]
    assert 1 <= len(retries) <= 6 and {path for paths in retries for path in paths} == {thread.status_path}

    thread.mock.overrides.clear()
    thread.run(result, now=3600 + 900)
    assert thread.status["state"] in FAILURE_STATES and thread.status["target_url"]


def test_a_new_result_does_not_wait_for_the_retry_of_a_rejected_one(thread):
    thread.mock.overrides[thread.status_path] = (422, {}, {})
    thread.run(failure("no table"))
    thread.mock.overrides.clear()
    thread.run(MergeResult(ChangeState.DONE, "no service is affected"), now=1)
    assert thread.status["state"] == "success"


@pytest.mark.parametrize("seconds", [60, 3600])
def test_a_rejected_comment_is_retried_for_a_while_without_its_status(thread, seconds):
    thread.mock.forbidden_text = "<!-- gitmesh"
    result = failure("no table")
    thread.run(result)
    assert thread.status["state"] in FAILURE_STATES
    retries = [paths for now in range(10, seconds, 10) if (paths := thread.run(result, now))]
    assert len(retries) <= 3 and not any(thread.status_path in paths for paths in retries)

    thread.mock.forbidden_text = ""
    thread.run(result, now=seconds + 900)
    assert bool(failure_account(thread.comment)) == (seconds == 60)


@pytest.mark.parametrize("thread", ["github"], indirect=True)
@pytest.mark.parametrize("other", [ChangeState.WAITING, ChangeState.FAILED])
def test_a_result_that_keeps_changing_leaves_room_for_its_last_status(thread, other):
    """GitHub accepts 1,000 statuses for a commit."""
    thread.change.request = None
    for number in range(550):
        thread.run(MergeResult(other, f"attempt {number}"))
        thread.run(MergeResult(ChangeState.WAITING, f"after attempt {number}"))
    thread.run(failure("no table"))
    assert thread.status["state"] == "failure"
    thread.run(MergeResult(ChangeState.DONE, "no service is affected"))
    assert thread.status["state"] == "success"


@pytest.mark.parametrize("thread", ["forgejo"], indirect=True)
@pytest.mark.parametrize("position", [1, 2], ids=["comment", "status"])
def test_one_server_error_does_not_cost_the_details(thread, position):
    index = len(thread.mock.requests) + position  # the first request asks whether the repository is private
    thread.mock.overrides[index] = (500, {}, {})
    thread.run(failure("no table"))
    assert thread.mock.requests[index][0] != "GET"
    assert "no table" in thread.comment and "no table" in thread.status["description"]
