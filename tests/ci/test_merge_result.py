"""The evidence that a merged change needs, and what the forge gets to show."""

import pytest
from markdown_it import MarkdownIt
from msgspec.structs import replace

from gitmesh.app.ci.ledger import MergedChange
from gitmesh.app.ci.poster import Poster
from gitmesh.assess.history import HistoryEvent
from gitmesh.assess.merge_result import MergeScope, expect_merge, judge_merge, superseded_by
from gitmesh.assess.overview import Overview
from gitmesh.assess.verdict import ChangeState
from gitmesh.core.model.condition import Reason, Severity, retry_advice
from gitmesh.core.model.failed_run import FailedRun
from gitmesh.core.model.front_page import CallResult
from gitmesh.core.model.revision import RevisionPart
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.forge.base import STATUS_LENGTH, MergedRequest
from gitmesh.forge.client import ForgeError
from gitmesh.forge.connect import open_forge
from gitmesh.report.refusals.markdown import prose
from gitmesh.report.status.merge_comment import MARKER, CommentFacts, render_comment, status_line
from gitmesh.report.status.merge_facts import serving_rows
from gitmesh.report.status.mesh import render
from gitmesh.report.status.verdict import brief_stage
from tests.app.waiting.scripted_nodes import SEQ, failed, waiting
from tests.app.waiting.shop_mesh import EDGE, GITEA, HOST, SHOP, reports
from tests.forge.mock_forges import TOKEN, running_mock

SCOPE = MergeScope(
    commit="c" * 40, services={SHOP: HistoryEvent.CHANGED}, parts={SHOP: frozenset([RevisionPart.CONFIG])}
)
HOSTILE = ("````", "/merge", "@all fixes #1 <img src=x> <!-- advice -->", "\r/close", "ada@example.org")


def on_athens(*conditions, shop="applied", **fields):
    return reports(athens={"conditions": conditions, "assignments": {SHOP: shop}, **fields})


def result_in(status, scope=SCOPE):
    return judge_merge(scope, expect_merge(scope, status), status)


def with_site_result(result, has_page=True, **fields):
    outcomes = {SHOP: [ConfigOutcome(1, 9, result, 0, **fields)]}
    return reports(has_page=has_page, athens={"assignments": {SHOP: "applied"}, "outcomes": outcomes})


def rejected():
    run = FailedRun("web", 1, 2, HOSTILE)
    condition = replace(
        failed(SHOP, Reason.ROLLED_BACK), message="exited: ada@example.org", lines=HOSTILE[-1:], run=run
    )
    return result_in(on_athens(condition, shop="rolled-back"))


def test_live_needs_an_answer_from_the_site():
    assert result_in(with_site_result(ConfigResult.UNKNOWN)).state is ChangeState.WAITING
    status = with_site_result(ConfigResult.HEALTHY)
    live = render_comment(result_in(status), CommentFacts(seconds=42))
    assert "Live 42 s" in live and "<https://shop.example.org>" in live
    unchecked = render_comment(
        result_in(with_site_result(ConfigResult.HEALTHY, has_page=False)), CommentFacts()
    )
    assert "unverified" in unchecked and "live" not in unchecked.lower()


def test_a_page_that_answers_with_an_intended_error_is_not_live():
    result = result_in(with_site_result(ConfigResult.HEALTHY, site_status=503))
    shown = render_comment(result, CommentFacts()) + status_line(result, shows_output=False)
    assert result.state is ChangeState.DONE and "503" in shown and "live" not in shown.lower()


def test_output_cannot_leave_its_code_block():
    comment = render_comment(rejected(), CommentFacts(shows_output=True))
    before, block, after = comment.split("`````")
    assert "@all" in block and "@all" not in before + after
    assert not any(line.startswith("/") for line in comment.splitlines())


def fetching(node):
    return waiting(node, Reason.AWAITS_PULL)


@pytest.mark.parametrize("reason", [Reason.ROLLED_BACK, Reason.RELEASE_FAILED, Reason.CONTAINER_ENDED])
@pytest.mark.parametrize("of_node", [[fetching("athens")], []])
def test_a_failure_counts_only_once_its_node_has_the_change(reason, of_node):
    scope, failure = replace(SCOPE, deploy=SEQ), failed(SHOP, reason, message="has crashed")
    early = result_in(on_athens(failure, *of_node, seq=SEQ - 1), scope)
    shown = render_comment(early, CommentFacts(shows_output=True)) + status_line(early, shows_output=True)
    assert early.state is ChangeState.WAITING and "crashed" not in shown and reason not in shown
    assert result_in(on_athens(failure), scope).state is ChangeState.FAILED


@pytest.mark.parametrize("shows_output", [True, False])
def test_a_comment_lists_each_wait(shows_output):
    status = reports(**{name: {"conditions": [fetching(name)], "seq": 1} for name in ("athens", "delphi")})
    comment = render_comment(result_in(status), CommentFacts(shows_output=shows_output))
    assert {"athens", "delphi"} <= {row.split()[1] for row in comment.splitlines() if row.startswith("- ")}


@pytest.mark.parametrize("severity", [Severity.WAITING, Severity.OVERDUE])
@pytest.mark.parametrize("reason", [each for each in Reason if each.startswith("awaits-")])
def test_a_wait_is_described_without_its_code(reason, severity):
    assert reason not in brief_stage(replace(waiting("athens", reason), severity=severity)) != ""


def test_a_wait_for_an_absent_node_names_the_copies_that_run_the_change():
    status = reports(delphi={"conditions": [failed("delphi", Reason.NODE_SILENT)], "seq": 1})
    result = result_in(status)
    assert result.state is ChangeState.WAITING
    assert f"- `{SHOP}`" in render_comment(result, CommentFacts())


def test_a_release_waits_for_its_restore_point_and_fails_with_it():
    assert result_in(on_athens(waiting(SHOP, Reason.AWAITS_BACKUP))).state is ChangeState.WAITING
    result = result_in(on_athens(failed(SHOP, Reason.AWAITS_BACKUP, message="lost its storage")))
    assert result.state is ChangeState.FAILED
    assert "lost its storage" in render_comment(result, CommentFacts(shows_output=True))


def test_status_offers_the_retry_of_a_release_job_as_a_whole_command():
    message = "was not updated: its release job failed" + retry_advice("athens")
    status = on_athens(failed(SHOP, Reason.RELEASE_FAILED, message=message))
    (line,) = (each for each in render(Overview.of(status), None).splitlines() if "--retry" in each)
    assert line.split()[:4] == ["try:", "gitmesh", "pull", "--retry"]


@pytest.mark.parametrize(
    "text", [*HOSTILE, "[a](b) *c* _d_ www.e.org GH-1 !2 :x: (`) ((( \\`@all` ~f", "- a", "a !(b) ``c`d"]
)
def test_a_message_has_only_plain_words_outside_code(text):
    _, inline, _ = MarkdownIt().parse(prose(text))
    assert {each.type for each in inline.children} <= {"text", "code_inline"}
    outside = "".join(each.content for each in inline.children if each.type == "text")
    assert all(each.isalpha() or each in " (),.:;!" for each in outside)
    assert "".join(each.content for each in inline.children) == text.replace("\r", "\\r")


@pytest.mark.parametrize(
    ("text", "quoted"),
    [
        ('it said "no" - twice! Why? (it\'s off) ... done', []),
        (
            "run `gitmesh pull --retry`, or (`gitmesh hand @all`).",
            ["gitmesh pull --retry", "gitmesh hand @all"],
        ),
        (
            "to fix: gitmesh set a 'b c'; or: gitmesh hand a --sync",
            ["gitmesh set a 'b c'", "gitmesh hand a --sync"],
        ),
        ('cannot open "/etc/app.ini": denied', ["/etc/app.ini"]),
    ],
)
def test_a_message_keeps_its_punctuation_and_its_quoted_commands(text, quoted):
    _, inline, _ = MarkdownIt().parse(prose(text))
    assert [each.content for each in inline.children if each.type == "code_inline"] == quoted
    assert "".join(each.content for each in inline.children) == text.replace("`", "")


@pytest.mark.parametrize("reason", [Reason.RELEASE_FAILED, Reason.SITE_FAILING])
def test_only_output_is_in_the_block_and_the_retry_follows_the_undo(reason):
    message = "is broken" + retry_advice("athens") * (reason is Reason.RELEASE_FAILED)
    result = result_in(
        on_athens(failed(SHOP, reason, message=message, run=FailedRun("web", 1, 2, ("boom",))))
    )
    comment = render_comment(result, CommentFacts(shows_output=True, revert_command="git revert c"))
    blocks = [each.content for each in MarkdownIt().parse(comment) if each.type == "fence"]
    assert blocks == ["| boom\n", "git revert c\n"]
    before, after = comment.split("git revert c")
    assert "broken" in before and "--retry" not in before
    assert f"`gitmesh logs {SHOP} --container web --since @0.000001 --until @0.000002`" in before
    assert ("--retry" in after) == ("database" in after) == (reason is Reason.RELEASE_FAILED)
    public = render_comment(result, CommentFacts()) + status_line(result, shows_output=False)
    assert "boom" not in public and "broken" not in public


@pytest.mark.parametrize("reason", [Reason.ROLLED_BACK, Reason.SITE_FAILING])
@pytest.mark.parametrize(
    "earlier",
    [None, Reason.ROLLED_BACK, Reason.SITE_FAILING, Reason.BREAKS_CALLER, Reason.AWAITS_CERTIFICATE],
)
def test_no_return_to_a_failed_version_is_advised(earlier, reason):
    before = {
        SHOP: [ConfigOutcome(1, 4, ConfigResult.FAILED if earlier else ConfigResult.HEALTHY, 0, earlier)]
    }
    fields = {"uncertified" if earlier is Reason.AWAITS_CERTIFICATE else "outcomes": before}
    result = result_in(on_athens(failed(SHOP, reason), **fields), replace(SCOPE, approval=5))
    assert (result.to_roll_back, result.can_be_reverted) == (([], False) if earlier else ([SHOP], True))


def with_broken_page(caller, called, *, is_sole_cause):
    conditions = [failed(called, Reason.BREAKS_CALLER), failed(caller, Reason.SITE_FAILING)]
    calls = {caller: {called: CallResult(1, (1,), 1, is_sole_cause)}}
    return reports(athens={"conditions": conditions, "calls": calls})


@pytest.mark.parametrize("is_sole_cause", [True, False])
def test_the_heading_says_that_a_broken_caller_is_down(is_sole_cause):
    result = result_in(with_broken_page(GITEA, SHOP, is_sole_cause=is_sole_cause))
    assert "`gitea` is down" in render_comment(result, CommentFacts()).partition("### ")[2].splitlines()[0]


def test_comments_show_a_failing_page_and_how_to_declare_it():
    pending = result_in(on_athens(waiting(SHOP, Reason.SITE_FAILING, message="answers HTTP 500")))
    assert "500" in render_comment(pending, CommentFacts(shows_output=True))
    public = render_comment(pending, CommentFacts())
    assert "front page" in public and "500" not in public
    failure = result_in(on_athens(failed(SHOP, Reason.SITE_FAILING)))
    assert "`gitmesh explain site-failing`" in render_comment(failure, CommentFacts())


def test_a_missing_certificate_is_said_of_its_service():
    wait = failed(
        EDGE, Reason.AWAITS_CERTIFICATE, message=f"is waiting for a certificate for {HOST}", on=SHOP
    )
    status = reports(delphi={"conditions": [wait]})
    (row,) = serving_rows(status, SCOPE)
    assert "certificate" in row
    summary = Overview.of(status).about([SHOP]).summary
    assert SHOP in summary and EDGE not in summary


@pytest.mark.parametrize("ends", [(SHOP, GITEA), (GITEA, SHOP)])
def test_a_service_and_its_caller_that_changed_together_share_a_broken_page(ends):
    scope = replace(SCOPE, others={GITEA: ["d" * 40], "blog@athens": ["e" * 40]})
    result = result_in(with_broken_page(*ends, is_sole_cause=False), scope)
    assert (result.state, result.scope.together) == (ChangeState.FAILED, ["d" * 40])
    assert not result_in(with_broken_page(*ends, is_sole_cause=True), scope).scope.together


@pytest.mark.parametrize("shows_output", [True, False])
def test_a_change_waits_while_a_service_that_it_calls_breaks_its_page(shows_output):
    result = result_in(with_broken_page(SHOP, GITEA, is_sole_cause=True))
    assert result.state is ChangeState.WAITING
    assert GITEA in render_comment(result, CommentFacts(shows_output=shows_output))
    assert result_in(with_site_result(ConfigResult.HEALTHY)).state is ChangeState.DONE


@pytest.fixture
def posting(kind):
    """Yield a mock, a function that posts a result to it in a new run, and the repository's settings."""
    with running_mock(kind) as mock:
        forge = open_forge(kind, f"{mock.url}/acme/mesh", TOKEN)
        forge.create()
        change = MergedChange(base="b", commit="c", since=0, request=MergedRequest(1, mock.url, "c", 0))

        def post(result):
            Poster(forge, 0, comments=True).post(change, result)

        yield mock, post, mock.objects[forge.path]


@pytest.mark.parametrize("kind", ["github", "gitlab"])
@pytest.mark.parametrize("visibility", ["private", "internal", "public", "unknown"])
def test_only_a_private_repository_gets_output(posting, visibility):
    mock, post, settings = posting
    settings.update(visibility=visibility, private=visibility != "public")
    if visibility == "unknown":
        settings["visibility"] = "private"
        mock.overrides[len(mock.requests)] = (403, {}, {})
    post(rejected())
    comment, status = (str(body) for method, _, body in mock.requests[-4:] if method == "POST")
    assert Reason.ROLLED_BACK in status
    assert ["ada@example.org" in each for each in (comment, status)] == [visibility == "private"] * 2


@pytest.mark.parametrize("kind", ["github", "gitlab"])
def test_one_comment_is_edited_and_replaced_only_if_deleted(posting):
    mock, post, _ = posting
    post(result_in(on_athens(shop="starting")))
    post(result_in(on_athens(failed(SHOP, Reason.UNHEALTHY), shop="failed")))
    (comments,) = (each for path, each in mock.objects.items() if path.endswith(("/comments", "/notes")))
    assert len(comments) == 1 and "git revert b..c" in comments[0]["body"]
    comments.clear()
    post(rejected())
    assert len(comments) == 1


@pytest.mark.parametrize("kind", ["github"])
def test_a_token_that_cannot_read_its_user_comments_but_edits_no_other_comment(posting):
    mock, post, _ = posting
    mock.overrides["/user"] = (403, {}, {})
    forged = {"id": 99, "body": MARKER, "user": None}
    comments = mock.objects["/repos/acme/mesh/issues/1/comments"] = [dict(forged)]
    post(result_in(on_athens(shop="starting")))
    post(rejected())
    assert len(comments) == 2 and comments[0] == forged and "git revert b..c" in comments[1]["body"]


@pytest.mark.parametrize("kind", ["github"])
def test_a_run_stops_asking_when_its_time_is_up(posting):
    forge = open_forge("github", f"{posting[0].url}/acme/mesh", TOKEN)
    forge.api.limit_time(0)
    with pytest.raises(ForgeError):
        forge.user()


@pytest.mark.parametrize("kind", ["gitlab"])
def test_gitlab_names_the_commit_of_each_merge_method(posting):
    forge = open_forge("gitlab", f"{posting[0].url}/acme/mesh", TOKEN)
    common = {"iid": 1, "web_url": "", "sha": "tip", "merged_at": "2026-01-01T00:00:00.000Z"}
    posting[0].objects[f"{forge.path}/merge_requests"] += [
        {**common, "merge_commit_sha": merge, "squash_commit_sha": squash}
        for merge, squash in (("merge", "squash"), (None, "squash"), (None, None))
    ]
    assert [each.commit for each in forge.merged_requests()] == ["tip", "squash", "merge"]


@pytest.mark.parametrize("kind", ["github"])
def test_a_long_status_has_the_error_and_ends_after_a_word(posting):
    mock, post, _ = posting
    post(result_in(on_athens(failed(SHOP, Reason.ROLLED_BACK, lines=("Error: " + "missing " * 30, "bye")))))
    description = mock.requests[-1][2]["description"]
    assert len(description) <= STATUS_LENGTH and description.endswith(" missing…")


@pytest.mark.parametrize("kind", ["github"])
def test_a_commit_without_a_pull_request_is_linked_as_the_replacement(posting):
    mock, post, _ = posting
    post(superseded_by("d" * 40))
    assert f"/commit/{'d' * 40})" in mock.objects["/repos/acme/mesh/issues/1/comments"][0]["body"]


@pytest.mark.parametrize("kind", ["github", "gitlab"])
def test_a_token_is_tried_without_leaving_a_comment(posting, kind):
    mock = posting[0]
    forge = open_forge(kind, f"{mock.url}/acme/mesh", TOKEN)
    assert not forge.forbids_comments()
    assert not any(each for path, each in mock.objects.items() if path.endswith(("/comments", "/notes")))
    mock.overrides[len(mock.requests)] = (403, {}, {})
    assert forge.forbids_comments()
