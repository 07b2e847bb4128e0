"""The branches of the verdict that tests/app/waiting/test_every_command.py does not reach."""

import pytest
from msgspec.structs import replace

from gitmesh.assess.expectation import Evidence, Expectation, ExpectedSite, SiteAnswer, SiteProbe
from gitmesh.assess.gaps import GapKind
from gitmesh.assess.overview import Overview, suggested_commands
from gitmesh.assess.rollouts import RolloutProgress
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.serving import serving_versions
from gitmesh.assess.status import Use
from gitmesh.assess.verdict import ChangeState, Outcome, judge
from gitmesh.cli.output.sync import delay_hints
from gitmesh.core.model.backup import BackupReport, BackupStatus
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity, with_start_times
from gitmesh.core.model.frozen_text import format_failed_job
from gitmesh.core.model.rollout import ModuleRollout
from gitmesh.report.status.mesh import render
from gitmesh.report.status.verdict import closing_lines, stage_lines
from tests.app.waiting.scripted_nodes import APPROVED, SEQ, failed, node, runs, status, waiting
from tests.app.waiting.shop_mesh import EDGE, GITEA, HOST, NEW, SAVED, SHOP, THEIRS, reports

SYNC = Expectation(healthy=True, awaits_timers=False)
NO_SSH = {"sparta": "timeout"}
STARTING, HELD = waiting("web@athens", Reason.STARTING), waiting("web@thebes", Reason.AWAITS_ROLLOUT)
ROLLED_BACK, BEHIND = failed("web@delphi", Reason.ROLLED_BACK), waiting("sparta", Reason.AWAITS_PULL)
PAUSED = Condition("delphi", Reason.NODE_PAUSED, "", Severity.PAUSED)
ROTATING = waiting("web@athens.key", Reason.ROTATING)
STUCK = failed("web@athens", Reason.TRANSFER_FAILED)


def outcome(expected, reported, **evidence):
    return judge(expected, Evidence(reported, **evidence)).outcome


def with_conditions(*conditions):
    return status(node("delphi", *conditions))


# --- Waiting or failing ---


@pytest.mark.parametrize(
    ("conditions", "awaited", "expected"),
    [
        ([ROLLED_BACK], {"delphi"}, Outcome.TIMED_OUT),
        ([ROLLED_BACK, STARTING], (), Outcome.TIMED_OUT),
        ([ROLLED_BACK, HELD], (), Outcome.FAILED),
        ([ROLLED_BACK, ROTATING], (), Outcome.FAILED),
        ([STUCK, waiting("web@athens", Reason.TRANSFERRING)], (), Outcome.FAILED),
        ([STUCK, waiting("shop@athens", Reason.TRANSFERRING)], (), Outcome.TIMED_OUT),
        ([HELD], (), Outcome.TIMED_OUT),
        ([PAUSED, BEHIND, waiting("web", Reason.AWAITS_ROLLOUT)], (), Outcome.TIMED_OUT),
        ([PAUSED, HELD], (), Outcome.INCOMPLETE),
        ([BEHIND, STARTING], (), Outcome.TIMED_OUT),
        ([BEHIND], (), Outcome.INCOMPLETE),
        ([waiting("web@athens", Reason.AWAITS_TAKE_OVER)], (), Outcome.INCOMPLETE),
        ([replace(STARTING, severity=Severity.OVERDUE)], (), Outcome.FAILED),
    ],
)
def test_sync_waits_while_a_node_can_make_progress(conditions, awaited, expected):
    assert outcome(SYNC, with_conditions(*conditions), awaited=awaited, unreachable=NO_SSH) is expected


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        (BEHIND, Outcome.TIMED_OUT),
        (replace(BEHIND, severity=Severity.OVERDUE), Outcome.FAILED),
        (Condition("athens", Reason.AWAITS_PULL, "", Severity.OVERDUE), Outcome.TIMED_OUT),
        (Condition("sparta", Reason.AWAITS_IMAGE, "", Severity.OVERDUE), Outcome.TIMED_OUT),
        (waiting("web@athens", Reason.AWAITS_TAKE_OVER), Outcome.TIMED_OUT),
        (PAUSED, Outcome.FAILED),
    ],
)
def test_a_step_is_awaited_while_timers_can_finish_it(condition, expected):
    step, reported = Expectation(steps={"a": "", "b": ""}), with_conditions(condition)
    assert outcome(step, reported, unreachable=NO_SSH, confirmed=["a"]) is expected
    assert outcome(step, reported, unreachable=NO_SSH, confirmed=["a", "b"]) is Outcome.HEALTHY


def test_an_unreachable_nodes_wait_delays_a_failure_only_if_its_timer_is_awaited():
    reported = with_conditions(ROLLED_BACK, BEHIND)
    assert outcome(SYNC, reported, unreachable=NO_SSH) is Outcome.FAILED
    assert outcome(replace(SYNC, awaits_timers=True), reported, unreachable=NO_SSH) is Outcome.TIMED_OUT


@pytest.mark.parametrize(
    ("restored", "expected", "serving"),
    [
        ([], Outcome.FAILED, "previous"),
        ([waiting("web@delphi", Reason.STARTING)], Outcome.TIMED_OUT, "none"),
        ([failed("web@delphi", Reason.START_FAILED)], Outcome.FAILED, "none"),
    ],
)
def test_rollback_ends_with_the_restored_version(restored, expected, serving):
    reported = status(node("delphi", ROLLED_BACK, *restored, **runs("web@delphi", state="rolled-back")))
    assert outcome(SYNC, reported) is expected and serving_versions(reported) == {"web@delphi": serving}
    assert outcome(Expectation(), reported) is (
        expected if expected is Outcome.TIMED_OUT else Outcome.HEALTHY
    )
    assert outcome(Expectation(), reported, unreachable={"delphi": ""}) is Outcome.HEALTHY


def test_service_must_leave_its_old_node():
    def leaving(*names):
        reported = status(*(node(each, leaving=[f"web@{each}"]) for each in names))
        return outcome(SYNC, reported, unreachable=NO_SSH)

    assert (leaving("athens", "sparta"), leaving("sparta")) == (Outcome.TIMED_OUT, Outcome.INCOMPLETE)


def test_failed_deploy_ends_the_wait_once_the_job_has_run_again():
    job = failed("gitmesh-controller@delphi", Reason.JOB_FAILED)
    undeployed = [waiting(MAIN, Reason.AWAITS_DEPLOY)]
    reported = status(
        node("delphi", job), node("sparta", BEHIND), conditions=undeployed, controller=job.subject
    )
    assert outcome(SYNC, reported) is outcome(Expectation(concerning=()), reported) is Outcome.FAILED
    assert outcome(SYNC, reported, awaited={"delphi"}) is Outcome.TIMED_OUT
    assert outcome(SYNC, reported, unreachable={"delphi": ""}) is Outcome.TIMED_OUT
    other = replace(reported, nodes=[node("delphi", failed(SHOP, Reason.JOB_FAILED))])
    assert outcome(SYNC, other) is Outcome.TIMED_OUT


@pytest.mark.parametrize(
    ("paused", "offline", "expected"),
    [
        ("delphi", {}, Outcome.PAUSED),
        ("delphi", {"delphi": ""}, Outcome.INCOMPLETE),
        ("sparta", {}, Outcome.INCOMPLETE),
    ],
)
def test_a_pause_is_done_only_on_the_reached_node(paused, offline, expected):
    reported = status(node("delphi", PAUSED, paused="paused"), node("sparta"))
    assert outcome(replace(SYNC, paused=paused), reported, unreachable=offline) is expected


# --- The commit ---

RELEASE = Expectation(commit="ours", images={SHOP: {"shop": NEW}})
ROLLOUT = RolloutProgress("shop", ModuleRollout(stages=(), current=0, since=1), 0, (), {})


@pytest.mark.parametrize(
    ("reported", "evidence", "expected"),
    [
        (replace(reports(THEIRS), commit="ours"), {}, ChangeState.DONE),  # a later stage of our own rollout
        (replace(reports(THEIRS), rollouts=[ROLLOUT]), {"is_descendant": True}, ChangeState.DONE),
        (
            replace(reports(THEIRS), rollouts=[replace(ROLLOUT, module="other")]),
            {"is_descendant": True},
            ChangeState.SUPERSEDED,
        ),
        (reports(NEW.replace(":b@", ":retagged@")), {"is_descendant": True}, ChangeState.DONE),
        (
            replace(reports(), services={SHOP: ServiceFacts(images={"cache": THEIRS})}),
            {"is_descendant": True},
            ChangeState.DONE,
        ),
        (replace(reports(), services={}), {"is_descendant": True}, ChangeState.SUPERSEDED),
        (reports(), {}, ChangeState.DONE),  # the commit changes no declaration
        (reports(THEIRS), {}, ChangeState.WAITING),
        (reports(THEIRS), {"replaced": ["image"]}, ChangeState.SUPERSEDED),  # reverted before any deployment
        (reports(), {"is_descendant": True, "replaced": None}, ChangeState.WAITING),
    ],
)
def test_a_commit_needs_its_images_in_any_other_commits_deployment(reported, evidence, expected):
    assert judge(RELEASE, Evidence(reported, **evidence)).state is expected


def test_a_deployed_commit_does_not_wait_for_later_ones():
    reported = replace(reports(), commit="ours", conditions=[waiting(MAIN, Reason.AWAITS_APPROVAL), ROTATING])
    verdict = judge(RELEASE, Evidence(reported))
    assert verdict.is_done and verdict.is_deployed and verdict.status.conditions == [ROTATING]
    assert not judge(Expectation(), Evidence(replace(reported, commit=""))).is_deployed


# --- Services and backups ---


@pytest.mark.parametrize(
    ("sparta", "offline", "is_done"),
    [
        (node("sparta", **runs("web@sparta")), {}, True),
        (node("sparta", seq=SEQ - 1, **runs("web@sparta")), {}, False),
        (node("sparta", seq=SEQ - 1, unchanged=True, **runs("web@sparta")), {}, True),
        (node("sparta"), {}, False),
        (node("sparta"), NO_SSH, True),
        (node("sparta", paused="paused"), {}, True),
        (node("sparta", note="has not reported"), {}, True),
        (node("sparta", approved=False), {}, True),
        (node("sparta", failed("sparta", Reason.NODE_SILENT)), {}, True),
        (node("thebes"), {}, True),
    ],
)
def test_only_replicas_that_can_start_are_awaited(sparta, offline, is_done):
    evidence = Evidence(status(sparta), unreachable=offline)
    assert judge(Expectation(replicas=["web@sparta"]), evidence).is_done is is_done
    assert judge(Expectation(services=["web@sparta"]), evidence).is_done is (
        is_done and bool(sparta.assignments)
    )


@pytest.mark.parametrize(
    ("state", "reason", "is_done"),
    [
        ("failed", Reason.BACKUP_FAILED, True),
        ("held", Reason.BACKUP_FAILED, False),
        ("failed", Reason.UNHEALTHY, False),
    ],
)
def test_an_ignored_condition_hides_no_other_version(state, reason, is_done):
    reported = status(node("athens", failed(SHOP, reason), **runs(SHOP, state=state)))
    assert judge(Expectation(services=[SHOP], ignored=[reason]), Evidence(reported)).is_done is is_done


def test_an_old_backup_failure_counts_once_the_new_credential_should_work():
    def state(now, backups):
        reported = replace(status(node("athens", failure, backups=backups, **runs(SHOP))), now=now)
        return judge(
            Expectation(first_backups=True, known_failures=[failure], fixed_by=100), Evidence(reported)
        ).state

    failure = failed(SHOP, Reason.BACKUP_FAILED)
    unsaved = BackupReport({SHOP: BackupStatus(due=1)})
    assert (state(100, unsaved), state(101, unsaved)) == (ChangeState.WAITING, ChangeState.FAILED)
    assert state(101, SAVED) is state(101, BackupReport({SHOP: BackupStatus()})) is ChangeState.DONE
    assert judge(
        Expectation(first_backups=True), Evidence(status(node("new", seq=None, approved=False)))
    ).is_done


# --- Sites ---

SITE = Expectation(sites={SHOP: ExpectedSite(f"https://{HOST}", EDGE)})
OTHER_EDGE = "caddy@sparta"


def gaps(reported, answer, expected=SITE):
    return [each.kind for each in judge(expected, Evidence(reported, {SHOP: SiteProbe(answer)})).gaps]


@pytest.mark.parametrize(
    ("delphi", "is_confirmed"),
    [
        ({"seq": SEQ - 1}, False),
        ({"seq": SEQ - 1, "paused": "paused"}, True),
        ({"age": 10**6}, False),
        ({"assignments": runs(EDGE, state="unknown")}, False),
        ({"assignments": runs(EDGE, state="stopped")}, True),
        ({"conditions": [Condition(EDGE, Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED)]}, False),
        ({"conditions": [Condition("other@delphi", Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED)]}, True),
        ({"assignments": {}}, True),  # a later commit has moved it
    ],
)
def test_an_edge_that_has_not_answered_needs_a_current_report(delphi, is_confirmed):
    assert gaps(reports(delphi=delphi), SiteAnswer.ANONYMOUS) == [GapKind.EDGE_DOWN] * (not is_confirmed)
    assert not gaps(reports(delphi=delphi), SiteAnswer.VERIFIED)


def test_a_stopped_edge_serves_no_new_service():
    reported = reports(delphi={"assignments": runs(EDGE, state="stopped")})
    assert gaps(reported, SiteAnswer.ANONYMOUS, replace(SITE, must_serve=True)) == [GapKind.EDGE_DOWN]


def test_one_copy_of_the_edge_is_enough():
    reported = reports(
        delphi={"conditions": [failed(EDGE, Reason.CONTAINER_ENDED)]},
        sparta={"assignments": runs(OTHER_EDGE)},
    )
    assert gaps(reported, SiteAnswer.VERIFIED) == [GapKind.EDGE_DOWN]
    assert not gaps(replace(reported, copies={EDGE: (EDGE, OTHER_EDGE)}), SiteAnswer.VERIFIED)


def test_a_restarting_edge_is_awaited():
    reported = reports(delphi={"conditions": [waiting(EDGE, Reason.STARTING)]})
    assert (
        outcome(replace(SITE, names=[SHOP]), reported, probes={SHOP: SiteProbe(SiteAnswer.ERROR)})
        is Outcome.TIMED_OUT
    )


@pytest.mark.parametrize("assignments", [runs(SHOP, state="stopped"), {}])
def test_a_stopped_or_removed_service_has_no_site(assignments):
    assert not gaps(reports(athens={"assignments": assignments}), SiteAnswer.ERROR)


def test_a_site_is_probed_only_after_the_reports_and_before_any_failure():
    starting = reports(athens={"assignments": runs(SHOP, state="starting")})
    assert gaps(starting, SiteAnswer.ERROR, replace(SITE, services=[SHOP])) == [GapKind.NOT_RUNNING]
    assert (
        outcome(SITE, reports(athens={"conditions": [failed("athens", Reason.DISK_FULL)]}))
        is Outcome.TIMED_OUT
    )


# --- Which problems count ---


def counted(expected, reported):
    return [each.condition for each in judge(expected, Evidence(reported)).selection.causes]


def job(name, since):
    return failed(SHOP, Reason.JOB_FAILED, since, format_failed_job(name, "the job failed"))


@pytest.mark.parametrize(
    ("conditions", "is_tolerated"),
    [
        ([job("nightly", APPROVED - 6)], True),
        ([job("nightly", APPROVED - 5)], False),
        ([job("nightly", 0)], False),
        ([replace(job("nightly", 1), severity=Severity.WAITING)], False),
        ([failed(SHOP, Reason.UNHEALTHY, 1, job("nightly", 1).message)], False),
        ([job("seed", 1)], False),
        ([failed(SHOP, Reason.JOB_FAILED, 1, "of a release job")], False),
        ([failed("athens", Reason.IPV6_UNAVAILABLE, APPROVED - 121)], True),
        ([failed("athens", Reason.DISK_FULL, APPROVED - 120)], False),
        ([failed("athens", Reason.DISK_FULL, 1), failed("athens", Reason.DEPLOY_REFUSED)], False),
        ([job("nightly", 1), failed(SHOP, Reason.ROLLED_BACK, 1)], False),
    ],
)
def test_only_unrelated_earlier_failures_are_tolerated(conditions, is_tolerated):
    expected = replace(SYNC, names=[SHOP], tolerates_earlier=True, scheduled_jobs=[(SHOP, "nightly")])
    verdict = judge(expected, Evidence(status(node("athens", *conditions, **runs(SHOP)))))
    assert verdict.is_done is is_tolerated and conditions[0] in {
        one for each in verdict.overview.causes for one in (each.condition, *each.follow)
    }


@pytest.mark.parametrize(("names", "is_tolerated"), [([SHOP], True), (["athens"], False), ([], False)])
def test_a_machines_earlier_failure_counts_if_the_change_concerns_it(names, is_tolerated):
    reported = status(node("athens", failed("athens", Reason.DISK_FULL, 1), **runs(SHOP)))
    assert (
        judge(replace(SYNC, names=names, tolerates_earlier=True), Evidence(reported)).is_done is is_tolerated
    )


def test_a_provider_counts_only_while_it_has_not_pulled():
    uses = [Use(SHOP, "database", "postgres@sparta", needed=True)]
    reported = status(node("athens", **runs(SHOP, GITEA)), node("sparta", BEHIND), uses=uses)
    assert [counted(Expectation(names=[each]), reported) for each in (SHOP, GITEA)] == [[BEHIND], []]


def test_only_a_sync_waits_for_the_certificates_of_other_sites():
    own, other = (waiting(EDGE, Reason.AWAITS_CERTIFICATE, on=each) for each in (SHOP, GITEA))
    assert counted(SITE, with_conditions(own, other)) == [own]
    assert counted(SYNC, with_conditions(own, other)) == [own, other]


@pytest.mark.parametrize("of_peer", [[], [BEHIND]])
@pytest.mark.parametrize(
    ("name", "uses", "counts"),
    [
        ("web", [], False),
        ("web", [Use("web@delphi", "database", "other@sparta")], True),
        ("web", [Use("other@sparta", "api", "web@delphi")], True),
        ("delphi", [], True),
    ],
)
def test_silent_tunnel_counts_unless_the_service_has_no_use_for_the_peer(of_peer, name, uses, counts):
    tunnel = waiting("delphi", Reason.TUNNEL_SILENT, on="sparta")
    nodes = (node("delphi", tunnel, **runs("web@delphi")), node("sparta", *of_peer, **runs("other@sparta")))
    assert bool(counted(Expectation(names=[name]), status(*nodes, uses=uses))) is counts


def test_each_job_has_its_own_start_time():
    found = with_start_times([job("nightly", 0), job("other", 0)], [job("nightly", 1)], APPROVED)
    assert [each.since for each in found] == [1, APPROVED]


# --- Output ---


def test_normal_steps_do_not_read_as_errors():
    reasons = (
        Reason.TRANSFER_FAILED,
        Reason.CONTAINER_ENDED,
        Reason.BACKEND_DOWN,
        Reason.ROTATING,
        Reason.ROTATING,
    )
    steps = [waiting(f"app{index}@athens", each, "ERROR") for index, each in enumerate(reasons)]
    exposed, lost = (
        failed(f"{SHOP}.key", Reason.CREDENTIAL_EXPOSED, message="ERROR"),
        failed(SHOP, Reason.DATA_MISSING, message="ERROR"),
    )
    verdict = judge(SYNC, Evidence(with_conditions(*steps, exposed, lost)))
    lines = set(stage_lines(verdict, ()))
    assert len(lines) == 4 and not any("ERROR" in each for each in lines)
    lasting = set(stage_lines(verdict, verdict.selection.causes)) - lines
    assert {each.split()[-2] for each in lasting} == {SHOP, "app1@athens", "app2@athens"}


def test_an_overdue_step_and_a_transfers_progress_keep_their_messages():
    overdue = Condition(SHOP, Reason.AWAITS_VAULT, "FIRST", Severity.OVERDUE)
    reported = status(
        node("athens", overdue, waiting(GITEA, Reason.TRANSFERRING, "SECOND"), notes=[f"{SHOP}.key: THIRD"])
    )
    text = " ".join(stage_lines(judge(SYNC, Evidence(reported)), ()))
    assert all(each in text for each in ("FIRST", "SECOND", "THIRD"))


def test_the_closing_lines_name_broken_and_unverified_sites():
    def lines(answer):
        return closing_lines(judge(SITE, Evidence(reports(), {SHOP: SiteProbe(answer, "WHY")})))

    assert (lines(SiteAnswer.VERIFIED), lines(SiteAnswer.ERROR)) == ([], ["WHY"])
    assert lines(SiteAnswer.ANONYMOUS) == ["unverified: WHY"]


def test_failed_job_can_be_run_again():
    hints = suggested_commands(job("nightly", 1), status())
    assert any(str(each).startswith(f"gitmesh exec {SHOP} --job nightly") for each in hints)


def test_outcome_of_a_removal_claims_nothing_about_other_services():
    reported = status(node("delphi", ROLLED_BACK, **runs("web@delphi", state="rolled-back")))
    text = render(Overview.of(reported).about(["removed@delphi"]))
    assert "selected" in text.splitlines()[0] and "no node" not in text


def test_verdict_suggests_a_command_for_the_delaying_service():
    paused = Condition("db@athens", Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED)
    assert delay_hints(Outcome.TIMED_OUT, [paused, STARTING])[0].endswith("gitmesh logs web@athens")
    assert delay_hints(Outcome.INCOMPLETE, [STARTING, paused])[0].endswith("gitmesh resume db@athens")
    node_paused = Condition("athens", Reason.NODE_PAUSED, "is paused")
    assert delay_hints(Outcome.INCOMPLETE, [node_paused])[0].endswith("gitmesh node resume athens")
