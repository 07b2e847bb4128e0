"""Status reduces node reports to root causes and does not blame affected services (G10)."""

from __future__ import annotations

import re

import pytest
from msgspec.structs import replace

from gitmesh import explain
from gitmesh.assess.causes import Cause, fold_causes, subject_node
from gitmesh.assess.notices import problems_in
from gitmesh.assess.overview import Overview, describe_cause, suggested_commands
from gitmesh.assess.report_summary import read_report, with_neighbour_reports
from gitmesh.assess.reported_facts import with_facts
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.status import MeshStatus
from gitmesh.assess.uses import Use
from gitmesh.core.data.command_guard import guarded_by
from gitmesh.core.model.condition import TRAITS, Condition, Reason, Severity, reasons_with, waiting_condition
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.trait import Trait
from gitmesh.report.status.mesh import render
from gitmesh.report.status.node_details import node_lines
from gitmesh.trust.documents import ApplyReport, Report, ReportedPause
from tests.trust import world
from tests.trust.world import MESH

pytestmark = pytest.mark.rule("G10")
NOW = 1_800_000_000 + 4 * 3600 + 40 * 60
"""12:40 UTC"""
DATABASE, EDGE, VAULT = "postgres@sparta", "caddy@delphi", "gitmesh-vault@delphi"
APPS = ("gitea@athens", "miniflux@athens", "umami@athens")
NODES = {"athens": APPS, "delphi": (EDGE, VAULT), "sparta": (DATABASE,)}
USES = [
    use
    for app in APPS
    for use in (Use(app, "database", DATABASE, needed=True), Use(app, "web", EDGE, route=True))
]
RECORD = Record({app: AssignmentRecord(app, providers={"database": DATABASE, "web": EDGE}) for app in APPS})
NO_DATABASE = "gitea@athens, miniflux@athens and umami@athens have no database"


def failed(subject: str, reason: Reason, message: str = "is broken", **more) -> Condition:
    return with_facts(Condition(subject, reason, message, Severity.FAILED, NOW - 90, **more))


def unreachable_conditions(reason: Reason, who=APPS, whom: str = DATABASE) -> list[Condition]:
    return [failed(each, reason, f"can't reach {whom}: no answer at 10.7.0.12:5432", on=whom) for each in who]


def build_overview(nodes=NODES, ages=None, paused=(), uses=USES, **conditions) -> Overview:
    """Return the overview for nodes that report `conditions`.

    Unless `ages` overrides it, those nodes reported just now and the others at 12:38.
    """
    found, approved = [], world.slice_of("athens")
    for name, ids in nodes.items():
        age = (ages or {}).get(name, 5 if name in conditions else 120)
        report = Report(
            MESH, NOW - age, name, 1, 1, 1, "a" * 64, (), (), (), (), "0.2.0",
            applied=ApplyReport(approved.declaration_sha256, "applied"),
            conditions=tuple(conditions.get(name, ())),
            paused=ReportedPause("repair", NOW + 600) if name in paused else None,
        )  # fmt: skip
        found.append(read_report(report, approved, ids, record=RECORD, now=NOW))
    nodes = with_neighbour_reports(found, NOW)
    return Overview.of(
        MeshStatus("hellas", 1, "c" * 40, nodes, now=NOW, approved=NOW - 600, uses=uses, vault=VAULT)
    )


def sentences(overview: Overview) -> list[str]:
    return [f"{each.condition.severity} {describe_cause(each)}" for each in overview.causes]


@pytest.mark.parametrize("reason", [Reason.ROLLED_BACK, Reason.RELEASE_FAILED])
def test_failed_release_leads_with_a_rollback(reason: Reason) -> None:
    first = suggested_commands(failed(APPS[0], reason), build_overview().status)[0]
    assert first.command.split()[:3] == ["gitmesh", "rollback", APPS[0]]


def test_rejected_release_hides_no_refusal_by_its_database() -> None:
    back, refused = failed(APPS[0], Reason.ROLLED_BACK), failed(APPS[0], Reason.PROVIDER_REFUSED)
    status = build_overview(athens=[back], sparta=[refused]).status
    athens = replace(
        status.nodes[0], assignments={APPS[0]: "rolled-back"}, why={APPS[0]: ["failed in deploy 2"]}
    )
    overview = Overview.of(replace(status, nodes=[athens, *status.nodes[1:]]))
    assert {back, refused} <= {each.condition for each in overview.causes}
    assert list(node_lines(overview.status, overview.states))[1].split()[:2] == [APPS[0], "rolled-back:"]


def test_every_view_shows_that_a_service_with_a_rejected_release_serves() -> None:
    status = build_overview(athens=[failed(APPS[0], Reason.ROLLED_BACK)]).status
    athens = replace(status.nodes[0], assignments={APPS[0]: "rolled-back"})
    whole = Overview.of(replace(status, nodes=[athens, *status.nodes[1:]]))
    for overview in (whole, whole.about(["gitea"])):
        (line,) = (each for each in render(overview).splitlines() if status.commit[:12] in each)
        assert APPS[0] in line and "no node" not in line


def test_commands_that_end_a_message_are_the_first_suggestions() -> None:
    fixes = ["gitmesh restart gitea@athens --stop-first", "gitmesh set gitea@athens database.connections=9"]
    leak = failed(APPS[0], Reason.PROVIDER_REFUSED, f"is full; first close: {fixes[0]}; then: {fixes[1]}")
    overview = build_overview(sparta=[leak])
    lines = [each.strip().partition("  #")[0] for each in render(overview).splitlines()]
    assert [each for each in lines if "gitea@athens" in each and "gitmesh " in each] == [
        f"try: {each}" for each in (*fixes, "gitmesh logs gitea@athens")
    ]
    assert fixes[0] in describe_cause(overview.causes[0]), "`sync` and `--notify` print no suggestions"


def test_full_server_is_the_only_cause_of_its_unhealthy_consumers() -> None:
    full = failed(DATABASE, Reason.PROVIDER_REFUSED)
    server = [full, Condition(DATABASE, Reason.AWAITS_BACKEND, "is not accepting requests")]
    overview = build_overview(sparta=server, athens=[failed(each, Reason.UNHEALTHY) for each in APPS])
    assert [each.condition for each in overview.causes] == [full]


@pytest.mark.parametrize(
    "root", [failed(DATABASE, Reason.PROVIDER_REFUSED), failed("athens", Reason.DISK_FULL)]
)
def test_a_cause_names_its_unhealthy_services_and_their_sites(root) -> None:
    reports = {"athens": [failed(each, Reason.UNHEALTHY) for each in APPS[:2]], "sparta": []}
    reports[subject_node(root.subject)].append(root)
    if root.subject == DATABASE:
        reports["sparta"].append(Condition(DATABASE, Reason.AWAITS_BACKEND, "is not accepting requests"))
    sites = {each: f"https://{each.partition('@')[0]}.example.org" for each in APPS}
    services = {each: ServiceFacts((url,)) for each, url in sites.items()}
    overview = Overview.of(replace(build_overview(**reports).status, services=services))
    (cause,) = overview.causes
    assert [each in describe_cause(cause) for each in APPS] == [True, True, False]
    assert [url in render(overview) for url in sites.values()] == [True, True, False]


@pytest.mark.parametrize(
    ("probed", "pull_began", "approved", "is_wrong"),
    [
        (5, 35, 95, False),  # the pull that started the service began before the second probe
        (60, 150, 160, False),
        (5, 150, 160, True),  # probed after any pull would have ended
        (170, 200, 210, True),  # the edge has had time to report a recovery
        (5, 35, 900, True),  # unrelated to the deployment
    ],
)
def test_a_probe_before_the_first_start_is_a_wait(probed, pull_began, approved, is_wrong) -> None:
    refused = unreachable_conditions(Reason.PORT_UNREACHABLE, [EDGE], APPS[0])
    status = build_overview(delphi=refused, ages={"delphi": probed, "athens": pull_began}).status
    overview = Overview.of(replace(status, approved=NOW - approved))
    assert (overview.wrong, overview.under_way) == (is_wrong, not is_wrong)


def test_a_port_that_never_opened_fails_although_its_node_keeps_reporting() -> None:
    (refused,) = unreachable_conditions(Reason.PORT_UNREACHABLE, [EDGE], APPS[0])
    status = build_overview(delphi=[replace(refused, since=NOW - 3590)], ages={"athens": 35}).status
    assert Overview.of(replace(status, approved=NOW - 3600)).wrong


@pytest.mark.parametrize("reason", [Reason.AWAITS_RELEASE, Reason.UPDATING, Reason.AWAITS_IMAGE])
def test_a_probe_during_a_deployment_is_a_wait(reason) -> None:
    refused = unreachable_conditions(Reason.PORT_UNREACHABLE, [EDGE], APPS[0])
    deploying = [Condition(APPS[0], reason, "is being deployed")]
    overview = build_overview(delphi=refused, athens=deploying, ages={"athens": 300})
    assert overview.under_way and not overview.wrong


def test_failed_sign_in_server_affects_only_protected_routes() -> None:
    uses = [*USES, Use(APPS[0], "web-sign-in", "sso@delphi", sign_in=True)]
    nodes = NODES | {"delphi": (EDGE, VAULT, "sso@delphi")}
    (cause,) = build_overview(nodes, uses=uses, delphi=[failed("sso@delphi", Reason.CONTAINER_ENDED)]).causes
    assert (cause.condition.subject, cause.affects) == ("sso@delphi", APPS[:1])


def test_paused_sign_in_server_names_the_protected_routes() -> None:
    uses = [*USES, Use(APPS[0], "web-sign-in", "sso@delphi", sign_in=True)]
    paused = Condition("sso@delphi", Reason.ASSIGNMENT_PAUSED, "is paused", Severity.PAUSED)
    nodes = NODES | {"delphi": (EDGE, VAULT, "sso@delphi")}
    (cause,) = build_overview(nodes, uses=uses, delphi=[paused]).causes
    assert [each for each in APPS if each in describe_cause(cause)] == [APPS[0]]


@pytest.mark.parametrize("reason", [Reason.STARTING, Reason.AWAITS_IMAGE, Reason.UPDATING])
def test_a_wait_that_takes_services_down_suggests_a_command(reason) -> None:
    wait = Condition(DATABASE, reason, "is busy", Severity.WAITING, NOW - 30)
    refused = unreachable_conditions(Reason.PORT_UNREACHABLE)
    overview = build_overview(sparta=[wait], athens=refused)
    (cause,) = overview.causes
    assert overview.down and not overview.wrong
    assert f"try: {overview.commands_for(cause)[0]}" in render(overview)
    harmless = build_overview(sparta=[wait])
    assert not harmless.down and "try: " not in render(harmless)


def test_healthy_status_has_three_lines() -> None:
    assert render(build_overview()) == (
        "hellas: all services are healthy\n\n"
        "deploy 1 of commit cccccccccccc: approved 12:30 UTC, accepted by all nodes, healthy on all nodes\n"
        "healthy: caddy@delphi, gitea@athens, gitmesh-vault@delphi, miniflux@athens, postgres@sparta "
        "and umami@athens\n"
    )


def test_a_dead_machine_is_blamed_and_not_those_that_use_it() -> None:
    sick = [failed(APPS[0], Reason.UNHEALTHY), failed(APPS[1], Reason.CONTAINER_ENDED)]
    found = build_overview(
        athens=[*unreachable_conditions(Reason.NODE_UNREACHABLE), *sick],
        delphi=unreachable_conditions(Reason.PORT_UNREACHABLE, [EDGE], APPS[1]),
    )
    assert render(found) == (
        "hellas: something is wrong with sparta\n\n"
        f"failed   sparta has not reported since 12:38 UTC, and athens cannot reach it: {NO_DATABASE}\n"
        "         since 12:38 UTC; gitmesh explain node-silent\n"
        "         try: gitmesh doctor  # as root on sparta\n"
        "         try: gitmesh what-if sparta\n\n"
        "deploy 1 of commit cccccccccccc: approved 12:30 UTC, accepted by all nodes, healthy on delphi\n"
        "healthy: caddy@delphi and gitmesh-vault@delphi\n"
    )
    assert list(problems_in(found).causes) == ["sparta silent"]
    assert sentences(found.about(["umami"])) == sentences(found), "it is umami's cause too"
    assert not found.about(["gitmesh-vault"]).causes


def test_a_machine_that_reports_is_not_called_silent() -> None:
    (said,) = sentences(
        build_overview(athens=unreachable_conditions(Reason.NODE_UNREACHABLE), sparta=[], ages={"sparta": 30})
    )
    assert (
        said == f"failed sparta cannot be reached from athens: no answer at 10.7.0.12:5432; so {NO_DATABASE}"
    )


def test_two_that_are_cut_off_from_each_other_are_both_alive() -> None:
    nodes = {"athens": APPS, "sparta": (DATABASE, "caddy@sparta")}
    found = build_overview(
        nodes,
        athens=unreachable_conditions(Reason.NODE_UNREACHABLE),
        sparta=unreachable_conditions(Reason.NODE_UNREACHABLE, ["caddy@sparta"], APPS[0]),
        ages={"sparta": 100},
    )
    assert found.wrong and all(each.condition.reason is not Reason.NODE_SILENT for each in found.causes)


def test_one_unreachable_report_covers_all_consumers() -> None:
    (said,) = sentences(build_overview(athens=unreachable_conditions(Reason.NODE_UNREACHABLE, APPS[:1])))
    assert said.endswith(NO_DATABASE)


def test_stale_report_alone_implies_no_outage() -> None:
    assert sentences(build_overview(ages={"sparta": 7200})) == [
        "failed sparta has not reported since 10:40 UTC"
    ]


def test_paused_node_raises_no_alarm() -> None:
    found = build_overview(
        athens=unreachable_conditions(Reason.NODE_UNREACHABLE), paused=["sparta"], ages={"sparta": 9 * 3600}
    )
    assert not found.wrong and not found.under_way and not problems_in(found).causes
    assert sentences(found) == [
        f"paused sparta is paused until 2027-01-15 12:50 UTC: repair; so {NO_DATABASE}"
    ]


def test_exited_database_shows_last_log_line() -> None:
    ended = failed(
        DATABASE, Reason.CONTAINER_ENDED, "ended with status 1", lines=("starting", "FATAL: no space")
    )
    found = build_overview(
        sparta=[failed(DATABASE, Reason.BACKEND_DOWN), ended],
        athens=[*unreachable_conditions(Reason.PORT_UNREACHABLE), failed(APPS[2], Reason.UNHEALTHY)],
    )
    assert sentences(found) == [
        f"failed postgres@sparta ended with status 1: FATAL: no space; so {NO_DATABASE}"
    ]
    assert "         | starting\n         | FATAL: no space\n" in render(found)


def test_job_failure_is_attributed_to_missing_database() -> None:
    jobs = [failed(APPS[0], Reason.START_FAILED), failed(APPS[1], Reason.JOB_FAILED)]
    assert (
        build_overview(athens=[*unreachable_conditions(Reason.NODE_UNREACHABLE), *jobs]).summary
        == "something is wrong with sparta"
    )
    assert build_overview(athens=jobs, sparta=[failed(DATABASE, Reason.DATA_MISSING)]).summary.endswith(
        f"with {DATABASE}"
    )


def test_exit_before_rollback_is_not_a_second_cause() -> None:
    back, ended = failed(APPS[0], Reason.ROLLED_BACK, "was put back"), failed(APPS[0], Reason.CONTAINER_ENDED)
    assert sentences(build_overview(athens=[back, replace(ended, since=NOW - 200)])) == [
        f"failed {APPS[0]} was put back"
    ]
    assert len(build_overview(athens=[back, replace(ended, since=NOW - 10)]).causes) == 2


def test_full_disk_explains_container_exits() -> None:
    theirs = [
        failed("sparta", Reason.DISK_FULL, "has a full disk at /srv"),
        failed(DATABASE, Reason.CONTAINER_ENDED),
    ]
    found = build_overview(sparta=[*theirs, failed(DATABASE, Reason.BACKEND_DOWN)])
    assert sentences(found) == [
        f"failed sparta has a full disk at /srv: {NO_DATABASE}; {DATABASE} is not healthy"
    ]


def test_independent_failures_are_separate_causes() -> None:
    found = build_overview(
        sparta=[failed(DATABASE, Reason.JOB_FAILED)], athens=[failed(APPS[0], Reason.CONTAINER_ENDED)]
    )
    assert found.summary == "something is wrong with gitea@athens and postgres@sparta"


def test_stale_consumer_reports_do_not_mask_recovery() -> None:
    stale = {"athens": unreachable_conditions(Reason.PORT_UNREACHABLE)}
    assert build_overview(**stale, ages={"athens": 40, "sparta": 900}).wrong
    back = build_overview(**stale, ages={"athens": 40, "sparta": 10})
    assert back.under_way and not back.wrong


def test_wait_becomes_failure_when_overdue() -> None:
    wait = waiting_condition(APPS[0], "mesh-vault", f"{APPS[0]}.key")
    soon, late = (build_overview(athens=[replace(wait, since=NOW - each)]) for each in (300, 900))
    assert sentences(soon) == [
        "waiting gitea@athens is waiting for key from the vault"
    ] and "try:" not in render(soon)
    assert late.wrong and sentences(late)[0].endswith(
        "usual: the vault has not sealed the secret for this node"
    )
    assert "try: gitmesh vault status  # as root on delphi" in render(late)
    dead = build_overview(athens=[replace(wait, since=NOW - 900)], ages={"delphi": 7200})
    assert sentences(dead) == [
        "failed delphi has not reported since 10:40 UTC: gitea@athens is waiting for it"
    ]


def test_the_controller_is_blamed_for_its_own_failures_alone() -> None:
    job = failed(VAULT, Reason.JOB_FAILED)
    status = replace(build_overview(delphi=[job]).status, controller=VAULT)
    refused, waits = failed("main", Reason.MAIN_REFUSED), Condition("main", Reason.AWAITS_DEPLOY, "is ahead")
    assert sentences(Overview.of(replace(status, conditions=[refused]))) == ["failed main is broken"]
    (said,) = sentences(Overview.of(replace(status, conditions=[waits])))
    assert said == f"failed {VAULT} is broken: main is not deployed"
    assert not Overview.of(replace(status, issued=NOW - 5)).causes, "a hook has deployed since"


def test_a_node_blames_nobody_that_it_does_not_serve() -> None:
    lies = [failed(APPS[0], Reason.CONTAINER_ENDED), failed(VAULT, Reason.PROVIDER_REFUSED)]
    assert {each.condition.subject for each in build_overview(sparta=lies).causes} == {"sparta"}
    assert "gitmesh logs" not in render(build_overview(sparta=lies))
    assert build_overview(sparta=[failed(APPS[0], Reason.PROVIDER_REFUSED)]).summary.endswith(APPS[0])


def test_same_failure_on_many_nodes_is_folded() -> None:
    nodes = {f"n{number:02}": (f"exporter@n{number:02}", f"agent@n{number:02}") for number in range(40)}
    ended = {
        name: [failed(ids[0], Reason.CONTAINER_ENDED, "ended with status 2")] for name, ids in nodes.items()
    }
    text = render(build_overview(nodes, **ended))
    assert "the same on 39 more nodes: n01, n02, n03, n04, n05 and 34 more" in text
    assert text.endswith("healthy: agent on 40 nodes\n") and len(text.splitlines()) <= 10


def test_node_specific_commands_are_not_folded() -> None:
    nodes = {name: (f"postgres@{name}",) for name in ("athens", "sparta")}
    says = "lacks its data: then say so: gitmesh assign postgres {} --moved data"
    waits = {name: [failed(ids[0], Reason.DATA_MISSING, says.format(name))] for name, ids in nodes.items()}
    text = render(build_overview(nodes, **waits))
    assert all(says.format(name) in text for name in nodes)


def test_every_reason_has_a_row_of_traits() -> None:
    assert list(TRAITS) == list(Reason)


@pytest.mark.parametrize("trait", Trait)
def test_every_trait_is_shared_by_several_reasons(trait: Trait) -> None:
    assert len(reasons_with(trait)) > 1


def test_every_reason_has_page_and_distinct_code() -> None:
    assert list(explain.reasons()) == list(Reason)
    assert not set(Reason) & set(Code)
    assert all(re.match(r"# \S+\n\n[A-Za-z].{60}", each, re.DOTALL) for each in explain.reasons().values())


def test_lost_vault_store_is_one_cause_with_fix() -> None:
    unsigned = "vault-index: no signature of a key that may sign it"
    lost = "it did not run: its store is not there; bring it back: gitmesh vault recover --key RECOVERY.age"
    found = build_overview(
        delphi=[
            *(
                failed(VAULT, Reason.VAULT_FAILED, f"makes and seals no secrets: {e}")
                for e in (unsigned, lost)
            ),
            failed(VAULT, Reason.DATA_MISSING, "lacks its data: make it by hand to start with an empty one"),
        ],
        athens=[failed("athens", Reason.PULL_FAILED, f"has trouble with vault: {unsigned}")],
    )
    assert sentences(found) == [f"failed {VAULT} makes and seals no secrets: {lost}"]
    assert re.findall("try: (.*)", render(found)) == [
        "gitmesh vault recover --key RECOVERY.age  # as root on delphi"
    ]


def test_rejected_admin_login_is_not_reported_as_down() -> None:
    refuses = "has trouble: refuses its administrator; what `gitmesh reveal x` shows has to be its password"
    found = build_overview(
        sparta=[failed(DATABASE, Reason.PROVIDER_REFUSED, refuses), failed(DATABASE, Reason.BACKEND_DOWN)]
    )
    assert sentences(found) == [f"failed {DATABASE} {refuses}; so {NO_DATABASE}"]
    assert "gitmesh restart" not in render(found)


RESTORE = "gitmesh restore gitea@athens.database DUMP"
ANEW = "or let it begin anew: gitmesh assign gitea athens --fresh database"


@pytest.mark.parametrize(
    ("ways", "offered"),
    [
        (f"restore it by {RESTORE}, {ANEW}", [RESTORE]),
        (f"restore it, {ANEW}", []),
        (f"restore it by {RESTORE.replace('gitea', 'umami')}, {ANEW}", []),
        ("the server says no", ["gitmesh logs gitea@athens"]),
    ],
)
def test_lost_provider_data_suggests_recovery_not_logs(ways: str, offered: list[str]) -> None:
    found = build_overview(
        sparta=[failed(APPS[0], Reason.PROVIDER_REFUSED, f"has trouble with its database: {ways}")]
    )
    assert re.findall("try: (.*)", render(found)) == offered


def test_two_directories_of_one_service_each_keep_their_command():
    copies = (guarded_by("athens", f"rsync sparta:/{each}/ /{each}/") for each in ("config", "data"))
    causes = [Cause(failed("gitea@athens", Reason.JOB_FAILED, each)) for each in copies]
    assert fold_causes(causes) == causes


def test_service_behind_a_blocking_firewall_is_not_listed_as_healthy() -> None:
    drops = failed("delphi", Reason.FIREWALL_DROPS, f"blocks incoming connections to {EDGE}: ufw")
    healthy = render(build_overview(delphi=[drops])).splitlines()[-1]
    assert VAULT in healthy and EDGE not in healthy


def test_only_the_same_secret_is_folded_across_nodes() -> None:
    secrets = ("gitea@athens.database", "gitea@athens.sso", "gitea@delphi.sso")
    folded = fold_causes(Cause(failed(each, Reason.CREDENTIAL_EXPOSED)) for each in secrets)
    assert [list(map(subject_node, each.alike)) for each in folded] == [[], ["delphi"]]
