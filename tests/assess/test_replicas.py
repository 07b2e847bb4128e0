"""Status, list, alerts and waits tell a degraded service from one that is down."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gitmesh.app.alerts.probes import Approach, _ways_to
from gitmesh.assess import findings
from gitmesh.assess.blocked import blocked_remarks
from gitmesh.assess.expectation import Evidence, Expectation
from gitmesh.assess.overview import Overview, suggested_commands
from gitmesh.assess.replicas import Redundancy
from gitmesh.assess.report_summary import with_neighbour_reports
from gitmesh.assess.rollouts import RolloutProgress
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.services import services_of, with_merged_copies
from gitmesh.assess.single_points import site_exposures
from gitmesh.assess.status import MeshStatus, NodeStatus, RotationProgress
from gitmesh.assess.uses import Use, replicated_copies
from gitmesh.assess.verdict import Outcome, judge
from gitmesh.assess.watchlist import WatchedSite, Watchlist, _dependents, sites_of
from gitmesh.assess.what_if import losses_of, move_steps
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.isolation import BlockedConnection
from gitmesh.core.model.record import AssignmentRecord, Record, Resource
from gitmesh.core.model.rollout import LEAD_STAGE, ModuleRollout, Stage
from gitmesh.core.model.rotation import Phase
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.report.status.mesh import render
from tests.app.waiting.scripted_nodes import with_confirmations
from tests.core.replicated import accepted, shop_mesh

pytestmark = pytest.mark.rule("B26")
NOW = 1_800_000_000
LEAD, ATHENS, SPARTA = SHOP = ("shop@delphi", "shop@athens", "shop@sparta")
EDGE, OTHER_EDGE, DATABASE, WIKI = "caddy@delphi", "caddy@athens", "postgres@thebes", "wiki@thebes"
URL = "https://shop.example.org"
NODES = {
    "athens": (OTHER_EDGE, ATHENS),
    "delphi": (EDGE, LEAD),
    "sparta": (SPARTA,),
    "thebes": (DATABASE, WIKI),
}
RECORD = Record(
    {
        LEAD: AssignmentRecord(
            "shop",
            providers={"database": DATABASE, "web": EDGE},
            resources={"database": Resource("postgres-database", "shop")},
            replicas={"athens": {}, "sparta": {}},
        ),
        EDGE: AssignmentRecord("caddy", places={"data": "/var/lib/caddy"}, replicas={"athens": {}}),
        DATABASE: AssignmentRecord("postgres"),
        WIKI: AssignmentRecord("wiki", providers={"web": EDGE}),
    }
)
USES = [
    *(Use(each, "database", DATABASE, needed=True) for each in SHOP),
    *(Use(each, "web", EDGE, route=True) for each in (*SHOP, WIKI)),
]
HOSTED = [replace(each, hosted=each.provider == DATABASE) for each in USES]


def failed(subject, reason=Reason.UNHEALTHY, on=""):
    return Condition(subject, reason, "fails", Severity.FAILED, NOW - 90, on=on)


def cut(source, target, severity=Severity.FAILED):
    return replace(failed(source, Reason.NODE_UNREACHABLE, target), severity=severity)


def silent(node):
    return failed(node, Reason.NODE_SILENT)


def status_with(*conditions, old=(), uses=USES, idle=None):
    """Return the status in which each condition's node reports it. The `old` nodes reported before that.

    The `idle` assignments have no healthy containers. By default, these are the unhealthy or starting ones.
    """
    if idle is None:
        idle = [each.subject for each in conditions if each.reason in (Reason.UNHEALTHY, Reason.STARTING)]
    nodes = []
    for name, ids in NODES.items():
        own = [each for each in conditions if each.subject in (name, *ids)]
        state = "stale" if silent(name) in own else "applied"
        age = 120 if name in old else 5
        states, serving = dict.fromkeys(ids, state), set(ids).difference(idle)
        nodes.append(NodeStatus(name, 1, age, assignments=states, conditions=own, serving=serving))
    services = {id_: ServiceFacts() for ids in NODES.values() for id_ in ids} | {LEAD: ServiceFacts((URL,))}
    nodes = with_neighbour_reports(nodes, NOW)
    copies = replicated_copies(RECORD)
    return with_confirmations(
        MeshStatus("hellas", 1, "c" * 40, nodes, now=NOW, uses=uses, services=services, copies=copies)
    )


def listed(overview):
    return {each.module: each for each in with_merged_copies(services_of(overview), overview.replicated)}


def shop_of(overview):
    return next(each for each in overview.replicated if each.lead == LEAD)


JUST_LOST = status_with(*(cut(each, SPARTA, Severity.WAITING) for each in (EDGE, OTHER_EDGE)), old=["sparta"])
NO_DATABASE = [silent("thebes"), *(cut(each, DATABASE) for each in SHOP)]
RESTORING = [Condition(each, Reason.TRANSFERRING, "") for each in (LEAD, ATHENS)]
JUST_STOPPED = replace(failed(DATABASE, Reason.BACKEND_DOWN), severity=Severity.WAITING)


@pytest.mark.parametrize(
    ("status", "missing", "shop", "caddy"),
    [
        (status_with(), (), "healthy", "healthy"),
        (status_with(failed(LEAD, Reason.BACKUP_FAILED)), (), "healthy", "healthy"),
        (status_with(failed(LEAD, Reason.JOB_FAILED)), (), "failed", "healthy"),
        (status_with(failed(SPARTA)), (SPARTA,), "degraded", "healthy"),
        (status_with(*map(failed, SHOP), idle=()), (), "failed", "healthy"),  # only their workers
        (
            status_with(failed(SPARTA, Reason.IMAGE_UNAVAILABLE), idle=[SPARTA]),
            (SPARTA,),
            "degraded",
            "healthy",
        ),
        (status_with(failed(LEAD, Reason.START_FAILED), idle=SHOP), (LEAD,), "down", "healthy"),
        (status_with(silent("sparta"), *RESTORING, idle=SHOP), (SPARTA,), "down", "healthy"),
        (JUST_LOST, (SPARTA,), "degraded", "healthy"),
        (status_with(silent("delphi"), cut(OTHER_EDGE, LEAD)), (LEAD,), "degraded", "degraded"),
        (status_with(cut(EDGE, ATHENS), cut(OTHER_EDGE, LEAD)), (), "degraded", "healthy"),
        (status_with(cut(EDGE, OTHER_EDGE), old=["athens"]), (ATHENS,), "degraded", "degraded"),
        (status_with(*map(failed, SHOP)), SHOP, "down", "healthy"),
        (status_with(*NO_DATABASE), SHOP, "down", "healthy"),
        (status_with(JUST_STOPPED), SHOP, "down", "healthy"),
        (status_with(JUST_STOPPED, uses=HOSTED), (), "healthy", "healthy"),
        (status_with(JUST_STOPPED, *map(failed, SHOP), uses=HOSTED), SHOP, "down", "healthy"),
        (status_with(silent("thebes"), cut(EDGE, WIKI), uses=HOSTED), (), "healthy", "healthy"),
        (status_with(silent("delphi"), failed(OTHER_EDGE)), SHOP, "down", "down"),
    ],
)
def test_every_view_has_the_same_state(status, missing, shop, caddy):
    overview = Overview.of(status)
    rows = listed(overview)
    assert shop_of(overview).missing == missing
    assert (rows["shop"].state, rows["caddy"].state) == (shop, caddy)
    assert (rows["wiki"].state == "down") >= (caddy == "down")
    assert [each["id"] for each in rows["shop"].as_json()["copies"]] == list(SHOP)
    if shop in ("degraded", "down"):
        assert overview.wrong and overview.about(["shop"]).wrong and overview.about([LEAD]).wrong
        assert any(str(shop_of(overview)) in each.effects for each in overview.causes)
    assert (URL in render(overview)) <= (shop == "down")


@pytest.mark.parametrize(
    ("outcomes", "serving"),
    [
        ([], ()),
        ([ConfigOutcome(1, 1, ConfigResult.UNKNOWN, NOW)], ()),
        ([ConfigOutcome(1, 1, ConfigResult.FAILED, NOW)], ()),
        ([ConfigOutcome(1, 1, ConfigResult.FAILED, NOW, serving=("1.0",))], (SPARTA,)),
        ([ConfigOutcome(1, 1, ConfigResult.HEALTHY, NOW)], (SPARTA,)),
    ],
)
def test_a_copy_on_a_paused_node_serves_only_if_it_did_before_the_pause(outcomes, serving):
    status = status_with(failed(LEAD), failed(ATHENS))
    pause = Condition("sparta", Reason.NODE_PAUSED, "is paused", Severity.PAUSED)
    paused = NodeStatus(
        "sparta", 1, 5, assignments={SPARTA: "paused"}, conditions=[pause], outcomes={SPARTA: outcomes}
    )
    nodes = [paused if each.node == "sparta" else each for each in status.nodes]
    shop = shop_of(Overview.of(replace(status, nodes=nodes)))
    assert (shop.serving, shop.state) == (serving, Redundancy.DEGRADED if serving else Redundancy.DOWN)
    assert not replace(paused, not_installed={SPARTA}).confirms_serving(SPARTA)


def test_losing_one_edge_takes_no_site_down():
    overview = Overview.of(status_with(silent("delphi"), cut(OTHER_EDGE, LEAD)))
    assert overview.down == [LEAD] and overview.states[WIKI] == "healthy"
    assert shop_of(overview).is_lead_lost and not shop_of(Overview.of(JUST_LOST)).is_lead_lost


def test_a_starting_replica_is_only_a_wait():
    probes = (Condition(each, Reason.PORT_UNREACHABLE, "", on=SPARTA) for each in (EDGE, OTHER_EDGE))
    overview = Overview.of(status_with(Condition(SPARTA, Reason.STARTING, ""), *probes))
    assert not overview.wrong and shop_of(overview).state is Redundancy.UP
    assert listed(overview)["shop"].state == "waiting" and not overview.down


def test_only_services_without_replicas_share_their_providers_grace_period():
    assert Overview.of(status_with(JUST_STOPPED)).about([DATABASE]).wrong
    single = Overview.of(status_with(JUST_STOPPED, uses=[Use(WIKI, "database", DATABASE, needed=True)]))
    assert single.down == [WIKI] and not single.wrong


def stopped_by(blocker):
    rollout = ModuleRollout((Stage(LEAD_STAGE, ("delphi",)),))
    return RolloutProgress("shop", rollout, 0, ("delphi",), {"delphi": blocker})


def test_wrong_settings_of_a_hosted_server_take_no_service_down():
    withheld = [failed(each, Reason.VALUE_WITHHELD, DATABASE) for each in SHOP]
    uses = [*HOSTED, Use(WIKI, "database", DATABASE, needed=True, hosted=True)]
    overview = Overview.of(status_with(failed(DATABASE, Reason.BACKEND_DOWN), *withheld, uses=uses))
    assert overview.wrong and shop_of(overview).serving == SHOP and not overview.down
    assert stopped_by(withheld[0]).hints[-1].command == f"gitmesh rollback {DATABASE} --sync"


def test_a_node_that_left_is_not_treated_as_stolen():
    hints = suggested_commands(failed("sparta", Reason.NODE_LEFT), status_with())
    assert hints[-1].command == "gitmesh node revoke sparta --lost"


def test_a_healthy_copy_or_node_is_not_blamed():
    overview = Overview.of(JUST_LOST)
    assert not overview.about([ATHENS]).wrong and not overview.about(["delphi"]).wrong


def test_a_rollback_is_suggested_for_the_assignment():
    first = suggested_commands(failed(SPARTA, Reason.ROLLED_BACK), status_with())[0]
    assert first.command.split()[:3] == ["gitmesh", "rollback", LEAD]


# --- alerts --------------------------------------------------------------------------------------------


def watchlist(status):
    dependents = _dependents(status, accepted(shop_mesh()).mesh)
    return Watchlist(dict.fromkeys(NODES, ""), dependents=dependents, copies=status.copies)


@pytest.mark.parametrize(
    ("dead", "uses", "is_down"),
    [
        (["delphi"], USES, False),
        (["delphi", "sparta"], USES, False),
        (["delphi", "athens"], USES, True),
        (["thebes"], USES, True),
        (["thebes"], HOSTED, False),
    ],
)
def test_a_dead_node_explains_a_site_only_with_its_last_copy(dead, uses, is_down):
    watched = watchlist(status_with(uses=uses))
    shop = next(each for each in findings._replicated_without(watched, dead) if each.lead == LEAD)
    first = next(findings.dead_node_findings(watched, dead, "sparta"))
    assert (sites_of(LEAD) in watched.failing_with(dead)) == is_down == (shop.state is Redundancy.DOWN)
    assert (str(shop) in first.text) == (uses is USES)


def test_an_alert_about_one_copy_does_not_hide_the_failure_of_the_site():
    status = status_with(silent("delphi"), cut(OTHER_EDGE, LEAD))
    (finding,) = findings.reported_findings(Overview.of(status), watchlist(status), "sparta")
    assert sites_of(LEAD) not in finding.explains | finding.may_explain


def test_a_site_is_probed_through_every_edge():
    site = WatchedSite(URL, LEAD, EDGE, "first", replica_addresses=("second",))
    assert [host for approach, host in _ways_to(site) if approach is Approach.EDGE] == ["first", "second"]


# --- sync ----------------------------------------------------------------------------------------------


def outcome(status, *names):
    return judge(Expectation(names=names, healthy=True, awaits_timers=False), Evidence(status)).outcome


@pytest.mark.parametrize("names", [(), ("shop",), (LEAD,)])
@pytest.mark.parametrize(
    ("conditions", "expected"),
    [
        ([], Outcome.HEALTHY),
        ([Condition("sparta", Reason.AWAITS_PULL, "")], Outcome.TIMED_OUT),
        ([Condition("sparta", Reason.AWAITS_PULL, "", Severity.OVERDUE)], Outcome.INCOMPLETE),
        ([silent("sparta"), cut(EDGE, SPARTA)], Outcome.INCOMPLETE),
        ([silent("athens")], Outcome.INCOMPLETE),
        ([silent("sparta"), Condition(ATHENS, Reason.STARTING, "")], Outcome.TIMED_OUT),
        ([silent("sparta"), failed(LEAD, Reason.ROLLED_BACK)], Outcome.FAILED),
        ([failed(SPARTA)], Outcome.FAILED),
        ([silent("delphi")], Outcome.FAILED),
        (NO_DATABASE, Outcome.FAILED),
    ],
)
def test_sync_awaits_every_copy_but_an_absent_replica(conditions, expected, names):
    assert outcome(status_with(*conditions), *names) is expected


def test_sync_awaits_the_stage_of_replicas_that_have_not_reported():
    rollout = RolloutProgress("shop", ModuleRollout(stages=(), current=0, since=1), 0, (), {})
    assert outcome(replace(status_with(silent("sparta")), rollouts=[rollout]), LEAD) is Outcome.TIMED_OUT


@pytest.mark.parametrize("names", [(), (LEAD,)])
def test_sync_awaits_no_replica_that_a_stopped_rollout_never_started(names):
    blocker, held = failed(LEAD, Reason.START_FAILED), Condition(SPARTA, Reason.AWAITS_ROLLOUT, "")
    probe = Condition(EDGE, Reason.PORT_UNREACHABLE, "", on=SPARTA)
    status = status_with(blocker, held, probe, idle=[LEAD, SPARTA])
    assert outcome(replace(status, rollouts=[stopped_by(blocker)]), *names) is Outcome.FAILED


def test_only_a_held_replica_that_runs_must_answer_its_edges():
    held = Condition(SPARTA, Reason.AWAITS_ROLLOUT, "")
    probes = [failed(each, Reason.PORT_UNREACHABLE, SPARTA) for each in (EDGE, OTHER_EDGE)]
    assert Overview.of(status_with(held, *probes)).wrong
    assert not Overview.of(status_with(held, *probes, idle=[SPARTA])).wrong


@pytest.mark.parametrize(("node", "expected"), [("sparta", Outcome.INCOMPLETE), ("thebes", Outcome.FAILED)])
def test_a_rotation_that_awaits_a_dead_replica_fails_no_sync(node, expected):
    overdue = Condition(f"{LEAD}.database", Reason.ROTATING, "", Severity.OVERDUE)
    rotation = RotationProgress(overdue.subject, Phase.MOVE, 0, {node: ""})
    status = replace(status_with(silent("sparta")), conditions=[overdue], rotations=[rotation])
    assert outcome(status, "shop") is expected


# --- what-if -------------------------------------------------------------------------------------------


def exposure(uses, lost=None, record=RECORD):
    site = next(each for each in site_exposures(record, uses, lost) if each.service == LEAD)
    return site.serves, [each.copies[0] for each in site.single_points]


def test_single_points_of_failure():
    assert exposure(USES) == (True, [DATABASE])
    assert exposure(USES, "delphi") == (True, [DATABASE, OTHER_EDGE])
    assert exposure(USES, "thebes") == (False, [])
    assert exposure(HOSTED) == exposure(HOSTED, "thebes") == (True, [])


def test_single_points_include_what_the_sign_on_needs():
    uses = [
        *HOSTED,
        Use(LEAD, "web-sign-in", "sso@sparta", sign_in=True),
        Use(LEAD, "mail", "smtp@athens"),
        Use("sso@sparta", "sessions", "redis@thebes", needed=True),
        Use("sso@sparta", "mail", "postfix@athens"),
    ]
    assert exposure(uses) == (True, ["sso@sparta", "redis@thebes", "smtp@athens"])
    assert [exposure(uses, node)[0] for node in ("athens", "sparta", "thebes")] == [True, False, False]


def test_a_lost_lead_stops_nothing_and_is_replaced_by_a_replica():
    loss = losses_of(["delphi"], list(NODES), RECORD, USES)["delphi"]
    assert (loss.stop, loss.lack, loss.kept) == ([], [], [])
    assert [
        each for each in move_steps(replace(loss, is_restorable=False)) if each.startswith("gitmesh")
    ] == [
        "gitmesh node revoke delphi --lost",
        "gitmesh move caddy@delphi athens",
        "gitmesh set caddy@athens replicas=",
        "gitmesh move shop@delphi athens",
        "gitmesh set shop@athens replicas=sparta",
        "gitmesh sync --commit",
    ]


def test_a_node_without_data_is_removed_by_one_command_even_without_backups():
    stateless, with_data = losses_of(["delphi", "thebes"], list(NODES), RECORD, USES).values()
    assert move_steps(stateless) == ["gitmesh node remove delphi --to athens --lost"]
    assert with_data.kept and not with_data.is_restorable


def test_a_hosted_database_outlives_its_node():
    own, hosted = (losses_of(["thebes"], list(NODES), RECORD, each)["thebes"] for each in (USES, HOSTED))
    assert own.lack and own.kept and not hosted.lack and not hosted.kept


def test_advice_on_a_blocked_connection_names_the_assignments():
    record = Record(
        {**RECORD.assignments, EDGE: AssignmentRecord("caddy", replicas={"athens": {"http": 80}})}
    )
    blocked = BlockedConnection(
        assignment=SPARTA, address="10.7.0.11", port=80, protocol="tcp", node="athens", enforced=True
    )
    (remark,) = blocked_remarks(SimpleNamespace(blocked=[blocked]), [SPARTA], record)
    assert remark.endswith(f"gitmesh set {LEAD} connects+={EDGE}:http")
