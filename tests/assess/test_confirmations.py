"""A change is done only if each confirmation is present. These reports list no problem at all."""

from types import SimpleNamespace

import pytest
from markdown_it import MarkdownIt
from msgspec.structs import replace

from gitmesh.assess.confirmations import with_secret_conditions
from gitmesh.assess.expectation import Evidence, Expectation
from gitmesh.assess.from_format1 import conditions_of
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.history import HistoryEvent
from gitmesh.assess.merge_result import MergeScope, expect_merge, judge_merge
from gitmesh.assess.overview import Overview
from gitmesh.assess.verdict import ChangeState, judge
from gitmesh.core.model.condition import MAIN, Reason, Severity
from gitmesh.core.model.confirmation import Confirmations, CopyConfirmation, CopyState
from gitmesh.core.model.failed_run import FailedRun
from gitmesh.core.model.revision import RevisionPart
from gitmesh.core.model.transfer import TransferPhase
from gitmesh.report.status.merge_comment import CommentFacts, render_comment
from gitmesh.report.status.merge_facts import LIVE, label_service
from gitmesh.report.status.mesh import render
from gitmesh.trust.vault_index import OUTDATED, IndexSecret, RejectedSecret
from tests.app.waiting.scripted_nodes import APPROVED, failed, waiting, without_confirmations
from tests.app.waiting.shop_mesh import EDGE, GITEA, HOST, SHOP, reports

SECRET, FILE = f"{SHOP}.licence", "f" * 64
SCOPE = MergeScope(
    time=APPROVED, services={SHOP: HistoryEvent.CHANGED}, parts={SHOP: frozenset([RevisionPart.CONFIG])}
)
ROUTES = {f"{SHOP}.web": "r"}


def confirmed(state=CopyState.ANSWERED, routes=ROUTES, of_edge=(), **athens):
    copies = {SHOP: CopyConfirmation("r", state, {SECRET: 2})} if state else {}
    delphi = {"confirmed": Confirmations(routes=routes), "conditions": of_edge}
    return reports(athens={"confirmed": Confirmations(copies), **athens}, delphi=delphi)


def result_in(status, **scope):
    scope = replace(SCOPE, **scope)
    return judge_merge(scope, replace(expect_merge(scope, status), tolerates_earlier=True), status)


def with_vault(status, entry, rejected=None):
    asked = SimpleNamespace(assignment=SHOP, role="own", handed="licence", generation=0, handed_sha256=FILE)
    index = SimpleNamespace(
        issued=APPROVED, secrets={SECRET: entry}, rejected=rejected and {SECRET: rejected}
    )
    approved, (athens, *others) = SimpleNamespace(secrets={SECRET: asked}), status.nodes
    athens = with_secret_conditions(athens, approved, index, since=APPROVED, now=status.now)
    return replace(status, nodes=[athens, *others])


def test_all_confirmations_make_a_service_live():
    status = with_vault(confirmed(), IndexSecret("a", 2, "current", accepted=FILE[:16]))
    assert (result_in(status).state, label_service(status, SHOP)) == (ChangeState.DONE, LIVE)


@pytest.mark.parametrize(
    ("status", "scope", "gap"),
    [
        (confirmed(None), {}, GapKind.NOT_RUNNING),
        (confirmed(CopyState.TRIED), {}, GapKind.NOT_RUNNING),
        (confirmed(CopyState.UNANSWERED), {}, GapKind.NOT_RUNNING),
        (confirmed(routes={}), {}, GapKind.EDGE_DOWN),
        (confirmed(lists_copies=False), {"copies": ["old@athens"]}, GapKind.NOT_REMOVED),
    ],
)
def test_a_missing_confirmation_means_waiting(status, scope, gap):
    result = result_in(status, **scope)
    assert (result.state, [each.kind for each in result.verdict.gaps]) == (ChangeState.WAITING, [gap])


@pytest.mark.parametrize(("version", "accepted"), [(2, OUTDATED), (2, "e" * 16), (3, FILE[:16])])
def test_a_secret_must_be_accepted_and_delivered_before_it_can_be_blamed(version, accepted):
    crashed = confirmed(conditions=[failed(SHOP, Reason.CONTAINER_ENDED)])
    for status in (confirmed(), crashed):
        pending = with_vault(status, IndexSecret("a", version, "current", accepted=accepted))
        assert result_in(pending).state is ChangeState.WAITING


@pytest.mark.parametrize(
    ("version", "since", "state"),
    [
        (FILE[:16], APPROVED, ChangeState.FAILED),
        (FILE[:16], APPROVED - 600, ChangeState.DONE),
        ("e" * 16, APPROVED, ChangeState.WAITING),
    ],
)
def test_a_rejected_secret_fails_the_change_that_supplied_it(version, since, state):
    entry = IndexSecret("a", 2, "current", accepted=OUTDATED)
    status = with_vault(confirmed(), entry, RejectedSecret(version, "handed/x.yaml: too old", since))
    assert result_in(status).state is state
    assert Overview.of(status).about([SHOP]).wrong == (state is not ChangeState.WAITING)


def test_a_change_on_a_node_without_confirmations_is_never_done():
    result = result_in(without_confirmations(reports(), "athens"))
    assert (result.state, result.verdict.is_blocked) == (ChangeState.WAITING, True)
    assert "gitmesh upgrade" in render_comment(result, CommentFacts())
    assert result_in(without_confirmations(reports(), "sparta")).state is ChangeState.DONE


def test_the_status_of_an_old_mesh_names_the_upgrade_once():
    status = without_confirmations(reports(is_old=True), "athens", "delphi", "sparta")
    held = waiting(MAIN, Reason.AWAITS_DEPLOY, "is held back: gitmesh upgrade")
    for each in (status, replace(status, conditions=[held])):
        assert render(Overview.of(each)).count("gitmesh upgrade") == 1
    assert not Overview.of(status).wrong


@pytest.mark.parametrize(
    ("owner", "age", "part", "state", "is_suspect"),
    [
        (SHOP, 0, RevisionPart.HOSTS, ChangeState.FAILED, True),
        (SHOP, 0, RevisionPart.CONFIG, ChangeState.FAILED, False),
        (SHOP, 600, RevisionPart.CONFIG, ChangeState.DONE, False),
        (GITEA, 0, RevisionPart.HOSTS, ChangeState.DONE, False),
    ],
)
def test_a_certificate_belongs_to_its_service(owner, age, part, state, is_suspect):
    wait = waiting(EDGE, Reason.AWAITS_CERTIFICATE, f"is waiting for the certificate of {HOST}", on=owner)
    wait = replace(wait, severity=Severity.OVERDUE, since=APPROVED - age)
    status = replace(confirmed(routes={} if owner == SHOP else ROUTES, of_edge=[wait]), now=APPROVED + 60)
    result = result_in(status, parts={SHOP: frozenset([part])})
    assert (result.state, result.is_suspect) == (state, is_suspect)
    assert (label_service(status, SHOP) == LIVE) == (owner != SHOP)
    assert Overview.of(status).about([SHOP]).wrong == (owner == SHOP)


@pytest.mark.parametrize(
    ("failure", "is_suspect"),
    [
        (failed(SHOP, Reason.SITE_FAILING), True),
        (failed(SHOP, Reason.SITE_FAILING, since=APPROVED - 600), False),
        (failed("athens", Reason.DISK_FULL), False),
    ],
)
def test_a_revert_is_advised_only_if_the_change_may_be_the_cause(failure, is_suspect):
    result = result_in(confirmed(conditions=[failure]))
    facts = CommentFacts(revert_command="git revert c")
    assert result.state is ChangeState.FAILED
    assert ("git revert" in render_comment(result, facts)) == is_suspect
    assert "git revert" not in render_comment(replace(result, can_be_reverted=False), facts)


def test_a_comment_starts_with_the_impact_and_the_error_and_folds_the_rest():
    output = ("TypeError: boom", *(f"    at frame{number} (server.js:1:1)" for number in range(30)))
    failure = failed(SHOP, Reason.SITE_FAILING, run=FailedRun("web", 1, 2, output))
    comment = render_comment(result_in(confirmed(conditions=[failure])), CommentFacts(shows_output=True))
    visible, _, folded = comment.partition("<details>")
    heading = next(each.content for each in MarkdownIt().parse(comment) if each.type == "inline")
    assert "is down" in heading and "boom" in visible
    assert "frame29" in folded.partition("</details>")[0] and "frame" not in visible


@pytest.mark.parametrize("phase", [None, TransferPhase.PREPARING, TransferPhase.DONE])
def test_a_restore_must_be_confirmed_as_ended(phase):
    status = replace(confirmed(transfers={"r1": phase} if phase else {}), open_transfers=["r1"])
    expected = Expectation(services=[SHOP], names=[SHOP], restores={SHOP: "r1"})
    assert judge(expected, Evidence(status)).is_done == (phase is TransferPhase.DONE)


def test_an_older_edges_certificate_belongs_to_each_service_on_its_host_name():
    on = f"the certificate of {HOST}"
    waits = [SimpleNamespace(on=on, requirement=f"{each}.web") for each in (SHOP, GITEA)]
    condition = waiting(EDGE, Reason.AWAITS_CERTIFICATE, f"is waiting for {on}")
    report = SimpleNamespace(waiting=waits, conditions=[condition], stands=())
    assert [each.on for each in conditions_of(report, "")] == [SHOP, GITEA]


def test_the_certificate_of_a_former_name_does_not_count():
    overdue = replace(waiting(EDGE, Reason.AWAITS_CERTIFICATE, on=SHOP), severity=Severity.OVERDUE)
    athens, delphi, sparta = (status := confirmed(of_edge=[overdue])).nodes
    behind = replace(status, nodes=[athens, replace(delphi, seq=status.seq - 1), sparta], now=APPROVED + 60)
    assert result_in(behind, deploy=status.seq).state is ChangeState.WAITING
