"""No wait succeeds on an outdated report, another service's health, or a part of its goal."""

import json
from subprocess import CompletedProcess
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.add.alerts import await_test_message
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.nodes.site import Site
from gitmesh.app.remote.access import Route
from gitmesh.app.remote.ssh import SshError
from gitmesh.app.remove_node.waits import RemovalWaits
from gitmesh.app.status.query import StaleError
from gitmesh.app.waiting.after_push import EARLY_PULL
from gitmesh.app.waiting.await_deployment import await_deployment
from gitmesh.app.waiting.await_restore import await_restore
from gitmesh.app.waiting.await_service import await_service
from gitmesh.app.waiting.sync_rounds import Polling
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assess.expectation import Expectation, SiteAnswer, SiteProbe
from gitmesh.assess.expiry import Expiry
from gitmesh.assess.status import Use
from gitmesh.assess.verdict import Outcome
from gitmesh.cli.output.sync import sync_with_progress
from gitmesh.core.model.condition import MAIN, Condition, Reason, Severity
from gitmesh.core.model.frozen_text import format_failed_job
from gitmesh.core.model.identity import identity_of
from gitmesh.core.model.transfer import TransferPhase, restore_id
from gitmesh.repo.git.run import RemoteError
from tests.app.publish.team import Team
from tests.app.waiting.scripted_nodes import APPROVED, SEQ, ScriptedNodes, failed, node, runs, status, waiting
from tests.cli.small_mesh import FILES

pytestmark = pytest.mark.integration

SHOP, GITEA, EDGE, STORE = "shop@athens", "gitea@athens", "caddy@delphi", "postgres@sparta"
WEB, REPLICA, ALERTS, VAULT = "web@athens", "web@sparta", "alerts@athens", "gitmesh-vault@delphi"
CONTAINERS = {"web": {"image": f"a.example/b:1@sha256:{'a' * 64}"}}
JOBS = {"nightly": {"at": "daily", "in": "web", "command": ["true"]}}
MESH = {
    **FILES,
    "modules/shop/module.yaml": json.dumps({"module": "shop", "containers": CONTAINERS, "jobs": JOBS}),
    "modules/web/module.yaml": json.dumps({"module": "web", "containers": CONTAINERS}),
    "modules/alerts/module.yaml": json.dumps({"module": "alerts", "containers": CONTAINERS}),
    "assignments/athens/alerts.yaml": "",
    "assignments/athens/shop.yaml": "",
    "assignments/athens/web.yaml": "replicas: [sparta]\n",
    "assignments/athens/gitea.yaml": FILES["assignments/athens/gitea.yaml"]
    + "restore: {request: 2, point: 4f2a9c1e}\n",
}
LONG_AGO = APPROVED - 9000
HEALTHY = status(node("athens", **runs(SHOP, GITEA)))
(ATHENS,) = HEALTHY.nodes
BEHIND = status(node("athens", waiting("athens", Reason.AWAITS_PULL), seq=SEQ - 1, **runs(SHOP, GITEA)))
ROLLED_BACK = status(
    node("athens", failed(SHOP, Reason.ROLLED_BACK), **runs(GITEA), **runs(SHOP, state="rolled-back"))
)
NIGHTLY = failed(SHOP, Reason.JOB_FAILED, LONG_AGO, format_failed_job("nightly", "the job failed"))


def with_main(reason, severity=Severity.WAITING):
    """Return a status in which the previous deployment is healthy."""
    return status(ATHENS, conditions=[Condition(MAIN, reason, "", severity)])


UNDEPLOYED, UNAPPROVED = with_main(Reason.AWAITS_DEPLOY), with_main(Reason.AWAITS_APPROVAL)
REFUSED = with_main(Reason.MAIN_REFUSED, Severity.FAILED)


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    opened = open_mesh(Team.create(tmp_path_factory.mktemp("team"), MESH).mesh)
    assert not opened.refused
    return opened


@pytest.fixture
def nodes(monkeypatch):
    return ScriptedNodes(monkeypatch)


def outcome(checkout, *names, minutes=2, patience=0, **fields):
    expected = Expectation(names=names, healthy=True, awaits_timers=False, **fields)
    return await_deployment(checkout, expected, minutes, print, Polling(patience=patience)).outcome


# --- Every wait ---


@pytest.mark.parametrize(
    ("reported", "expected"),
    [(UNDEPLOYED, Outcome.TIMED_OUT), (UNAPPROVED, Outcome.AWAITS_APPROVAL), (REFUSED, Outcome.REFUSED)],
)
def test_a_healthy_previous_deployment_is_no_success(checkout, nodes, reported, expected):
    for minutes in (0, 2):
        nodes.report(reported)
        assert outcome(checkout, SHOP, minutes=minutes, concerning=()) is expected
        assert (nodes.readings > 1) is (expected is Outcome.TIMED_OUT and minutes > 0)


def test_a_report_counts_only_after_the_requested_pull(checkout, nodes):
    nodes.report(HEALTHY, stuck={"athens"})
    assert outcome(checkout, SHOP) is Outcome.TIMED_OUT
    nodes.report(HEALTHY, ROLLED_BACK, finished={"athens": (SEQ - 1, False)})
    assert outcome(checkout, SHOP) is Outcome.FAILED
    nodes.report(HEALTHY)
    assert outcome(checkout, SHOP) is Outcome.HEALTHY


def test_a_node_pulls_again_after_the_vault_and_after_new_mail(checkout, nodes):
    both = status(ATHENS, node("delphi", **runs(VAULT)), vault=VAULT)
    nodes.report(both, stuck={"delphi"})
    assert outcome(checkout, SHOP) is Outcome.TIMED_OUT
    for inboxes, tag in (({}, (SEQ, False)), ({"athens": 2}, (SEQ, 1))):
        finished = {"delphi": SEQ, "athens": tag}
        nodes.report(replace(both, inboxes=inboxes), stuck={"athens"}, finished=finished)
        assert outcome(checkout, SHOP) is Outcome.TIMED_OUT


@pytest.mark.parametrize(("seq", "expected"), [(SEQ, Outcome.HEALTHY), (SEQ - 1, Outcome.TIMED_OUT)])
def test_an_early_pull_counts_only_if_it_got_the_deployment(checkout, nodes, seq, expected):
    reported = status(node("athens", seq=seq, **runs(SHOP)))
    nodes.report(reported, stuck={"athens"}, finished={"athens": EARLY_PULL})
    assert outcome(checkout, SHOP) is expected


def test_each_named_service_and_its_provider_count_but_no_other(checkout, nodes):
    nodes.report(ROLLED_BACK)
    assert [outcome(checkout, *each) for each in ([GITEA], [GITEA, SHOP], ["athens"], [])] == [
        Outcome.HEALTHY,
        *[Outcome.FAILED] * 3,
    ]
    sparta = node("sparta", waiting("sparta", Reason.AWAITS_PULL), seq=SEQ - 1, **runs(STORE))
    nodes.report(status(ATHENS, sparta, uses=[Use(GITEA, "database", STORE, needed=True)]))
    assert (outcome(checkout, SHOP), outcome(checkout, GITEA)) == (Outcome.HEALTHY, Outcome.TIMED_OUT)


@pytest.mark.parametrize(
    ("reported", "code"),
    [
        (HEALTHY, 0),
        (BEHIND, 1),
        (ROLLED_BACK, 1),
        (status(node("athens", leaving=[SHOP])), 1),
        (status(node("athens", seq=SEQ - 1, **runs(SHOP))), 1),
    ],
)
def test_a_change_without_time_to_wait_needs_a_current_report(checkout, nodes, reported, code):
    nodes.report(reported)
    assert sync_with_progress(checkout.folder, [SHOP], 0, judges_change=True).exit_code == code
    assert outcome(checkout, SHOP, minutes=0) is not Outcome.HEALTHY


def test_an_unreachable_origin_is_no_success(checkout, nodes):
    nodes.report(BEHIND, RemoteError("origin is unreachable"))
    assert outcome(checkout, SHOP) is Outcome.TIMED_OUT
    nodes.report(RemoteError("origin is unreachable"))
    with pytest.raises(RemoteError):
        outcome(checkout, SHOP)


def test_a_failed_deploy_is_never_ignored(checkout, nodes):
    job = failed("gitmesh-controller@delphi", Reason.JOB_FAILED)
    nodes.report(replace(UNDEPLOYED, nodes=[ATHENS, node("delphi", job)], controller=job.subject))
    assert outcome(checkout, SHOP, concerning=(), ignored=set(Reason)) is Outcome.FAILED
    nodes.report(*nodes.script)
    with pytest.raises(CommandError, match=job.subject):
        RemovalWaits(checkout.folder, 120, print).running([WEB], "delphi")
    assert nodes.readings < 5  # without the patience that services need


def test_patience_outlasts_each_short_failure_but_not_a_long_one(checkout, nodes):
    nodes.report(BEHIND, ROLLED_BACK, *[BEHIND] * 4, ROLLED_BACK, HEALTHY)
    assert outcome(checkout, SHOP, minutes=9, patience=50) is Outcome.HEALTHY
    nodes.report(*[ROLLED_BACK] * 6, HEALTHY)
    assert outcome(checkout, SHOP, minutes=9, patience=50) is Outcome.FAILED
    nodes.report(ROLLED_BACK)
    assert outcome(checkout, SHOP, minutes=1, patience=150) is Outcome.TIMED_OUT


def test_progress_mentions_a_failure_only_once_it_outlasts_the_patience(checkout, nodes):
    def mentions(rounds):
        athens = node(
            "athens", failed(SHOP, Reason.DATA_MISSING, message="LOST"), waiting(GITEA, Reason.TRANSFERRING)
        )
        nodes.report(*[status(athens)] * rounds, HEALTHY)
        await_deployment(checkout, Expectation(healthy=True), 9, (lines := []).append, Polling(patience=50))
        return f"{SHOP} LOST" in lines

    assert (mentions(3), mentions(4)) == (False, True)


# --- sync ---


@pytest.mark.parametrize(
    ("reported", "code"), [(HEALTHY, 0), (ROLLED_BACK, 1), (BEHIND, 1), (UNAPPROVED, 1), (REFUSED, 3)]
)
def test_sync_exits_with_0_only_if_healthy(checkout, nodes, reported, code):
    nodes.report(reported)
    assert sync_with_progress(checkout.folder, [SHOP], 1).exit_code == code


@pytest.mark.parametrize(
    ("reported", "name", "error"),
    [
        (HEALTHY, "shpo", UsageError),
        (status(ATHENS, expiries=[Expiry("the deploy", APPROVED, "gitmesh deploy")]), SHOP, StaleError),
    ],
)
def test_sync_rejects_an_unknown_name_and_an_expired_deployment(checkout, nodes, reported, name, error):
    nodes.report(reported)
    with pytest.raises(error):
        sync_with_progress(checkout.folder, [name], 1)


@pytest.mark.parametrize(
    ("paused", "offline", "code"), [("athens", (), 0), ("athens", {"athens"}, 1), ("sparta", (), 1)]
)
def test_a_pause_succeeds_only_on_the_reached_node(checkout, nodes, paused, offline, code):
    pause = Condition("athens", Reason.NODE_PAUSED, "", Severity.PAUSED)
    nodes.report(status(node("athens", pause, paused="paused"), node("sparta")), offline=offline)
    assert sync_with_progress(checkout.folder, ["athens"], 1, paused).exit_code == code


# --- add ---


@pytest.mark.parametrize(
    "reported",
    [
        BEHIND,
        ROLLED_BACK,
        UNDEPLOYED,
        REFUSED,
        status(node("athens", seq=SEQ - 1, **runs(SHOP))),
        status(node("athens", **runs(GITEA)), node("sparta", **runs("shop@sparta"))),
        status(node("athens", **runs(SHOP, state="starting"))),
        status(node("athens", waiting(SHOP, Reason.UNHEALTHY), **runs(SHOP))),
        status(node("athens", NIGHTLY, **runs(SHOP, state="held"))),
    ],
)
def test_add_needs_the_deployed_version_of_its_own_service(checkout, nodes, reported):
    nodes.report(reported)
    with pytest.raises(CommandError) as raised:
        await_service(checkout, SHOP, None, 1, print)
    assert raised.value.command == "gitmesh add shop --node athens"
    nodes.report(HEALTHY)
    assert await_service(checkout, SHOP, None, 1, print) == SiteProbe()


def test_add_needs_a_response_or_else_a_healthy_edge(checkout, nodes, monkeypatch):
    def wait(reported, probe, minutes=1):
        nodes.report(reported)
        visit.return_value = probe
        return await_service(checkout, SHOP, Site("shop.example.org", EDGE, "10.7.0.13"), minutes, print)

    monkeypatch.setattr(Site, "visit", visit := Mock())
    cut_off = status(node("athens", NIGHTLY, failed(SHOP, Reason.PORT_UNREACHABLE), **runs(SHOP)))
    for reported in (BEHIND, cut_off):
        with pytest.raises(CommandError):
            wait(reported, SiteProbe())
    assert not visit.called  # the previous version would respond
    broken_edge = status(ATHENS, node("delphi", failed(EDGE, Reason.START_FAILED), **runs(EDGE)))
    unforwarded = SiteProbe(SiteAnswer.UNFORWARDED, "no proxy")
    for reported, probe in ((HEALTHY, SiteProbe(SiteAnswer.ERROR, "HTTP 502")), (broken_edge, unforwarded)):
        with pytest.raises(CommandError):
            wait(reported, probe)
    assert wait(HEALTHY, unforwarded) == unforwarded
    assert wait(UNAPPROVED, SiteProbe()) is None
    visit.side_effect = [*[SiteProbe(SiteAnswer.ERROR, "HTTP 503")] * 12, SiteProbe()]
    assert wait(HEALTHY, None, minutes=9) == SiteProbe()  # a slow first start


@pytest.mark.parametrize(
    ("sparta", "is_ready"),
    [
        (node("sparta", **runs(REPLICA)), True),
        (node("sparta", seq=SEQ - 1, **runs(REPLICA)), False),
        (node("sparta", **runs(STORE), **runs(REPLICA, state="starting")), False),
    ],
)
def test_add_waits_for_each_replica_that_can_start(checkout, nodes, sparta, is_ready):
    nodes.report(status(node("athens", **runs(WEB)), sparta, copies={WEB: (WEB, REPLICA)}))
    if is_ready:
        assert await_service(checkout, WEB, None, 1, print) == SiteProbe()
    else:
        with pytest.raises(CommandError):
            await_service(checkout, WEB, None, 1, print)


# --- add alerts ---

WITH_ALERTS = status(node("athens", **runs(ALERTS)), node("delphi", **runs(VAULT)), vault=VAULT)


@pytest.fixture
def job(monkeypatch):
    """The SSH call that runs the alerts job, whose test succeeds."""
    run = Mock(return_value=CompletedProcess([], 0, b'{"errors": [], "unwatched": []}'))
    monkeypatch.setattr("gitmesh.app.add.alerts.route_to", lambda name, _: Route(name))
    monkeypatch.setattr("gitmesh.app.add.alerts.run_as_root", run)
    return run


def test_a_test_message_is_confirmed_only_by_the_jobs_result(checkout, nodes, job):
    def is_confirmed(**options):
        nodes.report(WITH_ALERTS, **options)
        (note,) = await_test_message(checkout, ALERTS, 2, print)
        return not note.startswith("warning:")

    # Without a pull of both nodes, the job would test the previous secret.
    assert not is_confirmed(offline={"delphi"}) and not is_confirmed(offline={"athens"}) and not job.called
    assert is_confirmed() and job.call_args.args[0] == Route("athens")
    for output in (b"", b'{"errors": ["could not notify webhook"], "unwatched": []}'):
        job.return_value = CompletedProcess([], 0, output)
        with pytest.raises(CommandError):
            is_confirmed()
    job.side_effect = SshError("cannot log in", "No route to host", "ssh athens")
    assert not is_confirmed()


@pytest.mark.parametrize(
    ("athens", "stuck"),
    [
        (node("athens", **runs(ALERTS)), {"athens"}),
        (node("athens", seq=SEQ - 1, **runs(ALERTS)), ()),
        (node("athens", **runs(SHOP)), ()),
        (node("athens", waiting(ALERTS, Reason.AWAITS_VAULT), **runs(ALERTS)), ()),
        (node("athens", failed("athens", Reason.DEPLOY_REFUSED), **runs(ALERTS)), ()),
    ],
)
def test_no_test_message_is_sent_before_the_node_has_the_settings(checkout, nodes, job, athens, stuck):
    nodes.report(status(athens), stuck=stuck)
    with pytest.raises(CommandError):
        await_test_message(checkout, ALERTS, 1, print)
    assert not job.called


# --- restore ---


@pytest.mark.parametrize(
    "reported",
    [
        ROLLED_BACK,
        UNDEPLOYED,
        status(node("athens", seq=SEQ - 1, **runs(SHOP, GITEA))),
        status(node("athens", **runs(SHOP), **runs(GITEA, state="waiting"))),
        status(node("athens", waiting(GITEA, Reason.TRANSFERRING), **runs(SHOP, GITEA))),
    ],
)
@pytest.mark.parametrize("minutes", [4, None])
def test_a_restore_needs_all_of_its_services(checkout, nodes, reported, minutes):
    nodes.report(reported)
    with pytest.raises(CommandError):
        await_restore(checkout.folder, [SHOP, GITEA], minutes, print)


@pytest.mark.parametrize("phase", [TransferPhase.CANCELLED, TransferPhase.ABORTED])
def test_a_service_that_runs_on_its_old_data_is_not_restored(checkout, nodes, phase):
    def transfers(request):
        return {restore_id(identity_of(checkout.mesh.assignments[GITEA], None), request): phase}

    nodes.report(status(node("argos"), replace(ATHENS, transfers=transfers(2))))
    with pytest.raises(CommandError):
        await_restore(checkout.folder, [SHOP, GITEA], 1, print)
    assert nodes.readings == 1  # patience would not help
    nodes.report(status(node("argos", transfers=transfers(2)), replace(ATHENS, transfers=transfers(1))))
    assert await_restore(checkout.folder, [SHOP, GITEA], 1, print) is True


def test_a_slow_restore_is_awaited_while_it_makes_progress(checkout, nodes, monkeypatch):
    monkeypatch.setattr("gitmesh.app.waiting.await_restore._STALL_MINUTES", 1)
    steps = (waiting(GITEA, Reason.TRANSFERRING, f"has {size} MB") for size in range(12))
    nodes.report(*(replace(HEALTHY, nodes=[replace(ATHENS, conditions=[each])]) for each in steps), HEALTHY)
    assert await_restore(checkout.folder, [GITEA], None, print) is True


def test_a_restore_that_awaits_approval_is_not_done(checkout, nodes):
    nodes.report(UNAPPROVED)
    assert await_restore(checkout.folder, [GITEA], 1, print) is False
