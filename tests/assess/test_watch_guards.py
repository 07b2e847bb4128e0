"""What the alerts job watches and excuses, and whose reports of backups count."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.assess import findings
from gitmesh.assess.backups import RemovedApplication, backups_are_off, backups_of, removed_applications
from gitmesh.assess.incidents import THREE_RUNS_SECONDS, AlertFinding, open_incidents, track
from gitmesh.assess.overview import Overview
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.uses import Use
from gitmesh.assess.watchlist import GIT, WatchedSite, Watchlist, build_watchlist, sites_of
from gitmesh.core.model.backup import (
    REMOVAL,
    BackupProgress,
    BackupReport,
    BackupSettings,
    BackupStatus,
    FinalStatus,
    Point,
)
from gitmesh.core.model.condition import Condition, Reason, Severity
from tests.app.waiting.scripted_nodes import failed, node, runs, status, waiting

SHOP, COPY, EDGE, VAULT = "shop@athens", "shop@sparta", "caddy@delphi", "vault@delphi"
SITE = sites_of(SHOP)
OLD, FINAL = Point(generation=1, time=1, id="old"), Point(generation=1, time=2, id="final", reason=REMOVAL)


def watchlist(*nodes, uses=(), forge=None, **fields):
    """Return what delphi watches in a mesh whose shop is also its git host."""
    mesh = SimpleNamespace(
        nodes={name: Mock(address=name) for name in ("athens", "sparta", "delphi")},
        assignments={SHOP: Mock(id=SHOP, node="athens", holds=["mesh-git"])},
        name="hellas",
        modules={},
        vault=None,
        backup=BackupSettings("s3:https://s3.example.org/hellas", max_pause="2m"),
        forge=forge,
        request_log=False,
    )
    current = status(
        node("delphi", **runs(EDGE)),
        *nodes,
        uses=[Use(SHOP, "route", EDGE, route=True), *uses],
        services={SHOP: ServiceFacts(urls=("https://shop.example.org",))},
        **fields,
    )
    return build_watchlist(current, mesh, "delphi")


@pytest.mark.parametrize(
    ("athens", "is_node_watched", "is_site_watched"),
    [
        (node("athens", **runs(SHOP)), True, True),
        (node("athens", failed(SHOP, Reason.ROLLED_BACK), **runs(SHOP, state="held")), True, True),
        (node("athens", **runs(SHOP, state="stopped")), True, False),
        (node("athens", paused="by ada", **runs(SHOP)), False, False),
        (node("athens", approved=False, **runs(SHOP)), False, False),
        (node("athens", failed("athens", Reason.NODE_LEFT), **runs(SHOP)), False, False),
    ],
)
def test_only_an_operators_decision_ends_the_watch(athens, is_node_watched, is_site_watched):
    watched = watchlist(athens, node("sparta"), node("removed"))
    assert watched.nodes.keys() == {"sparta", *["athens"] * is_node_watched}
    assert (len(watched.sites), watched.max_pause) == (is_site_watched, 120)


@pytest.mark.parametrize(
    ("kind", "explains"),
    [
        ({"needed": True}, True),
        ({"sign_in": True}, True),
        ({"needed": True, "hosted": True}, False),
        ({}, False),
    ],
)
def test_a_provider_explains_only_the_sites_that_need_it(kind, explains):
    nodes = node("athens", **runs(SHOP)), node("sparta", **runs("other@sparta"))
    watched = watchlist(*nodes, uses=[Use(SHOP, "other", "other@sparta", **kind)])
    assert (SITE in watched.failing_with(["sparta"])) == explains


@pytest.mark.parametrize("forge", [None, Mock()])
def test_a_node_explains_a_git_outage_only_if_it_hosts_git(forge):
    watched = watchlist(node("athens", **runs(SHOP)), forge=forge)
    assert (GIT in watched.failing_with(["athens"])) == (forge is None)


def test_alerts_about_the_git_host_have_whole_commands():
    watched = watchlist(node("athens", **runs(SHOP)), node("sparta"))
    watched = replace(watched, seq=24, issued=86400)
    athens, sparta = (next(findings.dead_node_findings(watched, [e], "delphi")) for e in ("athens", "sparta"))
    recover = "gitmesh recover s3:https://s3.example.org/hellas root@NEW_SERVER --lost athens --key "
    for finding in (athens, findings.git_finding(watched, "no route", "delphi")):
        assert "deploy 24 of 1970-01-02 " in finding.text
        assert finding.commands[-1].startswith(recover)
        assert finding.commands[-2].startswith("gitmesh node add athens --on root@NEW_ADDRESS --public ")
    assert not any("recover" in each for each in sparta.commands)


def test_one_dead_copy_does_not_explain_the_outage_of_a_replicated_site():
    nodes = node("athens", **runs(SHOP)), node("sparta", **runs(COPY))
    watched = watchlist(*nodes, copies={SHOP: (SHOP, COPY)})
    for dead in ("athens", "sparta"):
        (finding,) = findings.dead_node_findings(watched, [dead], "delphi")
        assert finding.subject == dead and SITE not in finding.explains
    assert SITE in watched.failing_with(["athens", "sparta"])


def test_a_replicated_site_stays_watched_while_one_node_is_paused():
    nodes = node("athens", paused="by ada", **runs(SHOP)), node("sparta", **runs(COPY))
    assert watchlist(*nodes, copies={SHOP: (SHOP, COPY)}).sites


@pytest.mark.parametrize(
    ("responses", "blames_edge"),
    [({"a": False, "b": False}, True), ({"a": False, "b": True}, False), ({"a": False, "c": False}, False)],
)
def test_an_edge_is_blamed_only_if_none_of_its_own_sites_responds(responses, blames_edge):
    edges = {"a": EDGE, "b": EDGE, "c": "caddy@sparta"}
    sites = {name: WatchedSite(f"https://{name}", name, edge, "") for name, edge in edges.items()}
    failures = {sites[name]: findings.SiteFailure("failed", each) for name, each in responses.items()}
    found = findings.site_findings(Watchlist(sites=tuple(sites.values())), failures, (), ())
    assert [each.subject for each in found] == [EDGE] * blames_edge + list(map(sites_of, responses))


@pytest.mark.parametrize(
    ("condition", "excused"),
    [
        (waiting(SHOP, Reason.TRANSFERRING), {SHOP, COPY}),
        (waiting(SHOP, Reason.STARTING), {SHOP}),
        (Condition(SHOP, Reason.STARTING, "starts", Severity.OVERDUE), set()),
        (waiting(SHOP, Reason.BACKEND_DOWN), set()),
    ],
)
def test_only_a_timely_step_of_a_deployment_excuses_a_service(condition, excused):
    assert findings.deploying(status(node("athens", condition), copies={SHOP: (SHOP, COPY)})) == excused


@pytest.mark.parametrize(
    ("backup", "may_pause"),
    [
        (BackupStatus(due=1), True),
        (BackupStatus(due=2**40), False),
        (BackupStatus(due=0), False),
        (BackupStatus(due=2**40, progress=BackupProgress("backup", 1, 2)), True),
    ],
)
def test_only_a_due_or_running_backup_excuses_a_site(backup, may_pause):
    current = status(node("athens", backups=BackupReport({SHOP: backup}), **runs(SHOP)))
    assert findings.backing_up(current) == ({SHOP} if may_pause else set())


@pytest.mark.parametrize(
    ("severity", "patiences"),
    [
        (Severity.FAILED, [THREE_RUNS_SECONDS]),
        (Severity.OVERDUE, [THREE_RUNS_SECONDS]),
        (Severity.WAITING, [None]),
        (Severity.PAUSED, []),
    ],
)
def test_a_reported_condition_is_alerted_only_if_it_needs_attention(severity, patiences):
    current = status(node("athens", Condition(SHOP, Reason.BACKEND_DOWN, "down", severity), **runs(SHOP)))
    found = findings.reported_findings(Overview.of(current), Watchlist(), "delphi")
    assert [each.patience for each in found] == patiences


@pytest.mark.parametrize("is_cause_current", [True, False])
def test_a_symptom_has_its_own_alert_once_its_possible_cause_is_gone(is_cause_current):
    cause = AlertFinding(subject="db", kind="outage", text="", patience=None, may_explain=frozenset({SITE}))
    symptom = AlertFinding(subject=SITE, kind="outage", text="")
    sightings = track({}, [cause, symptom], 0, 1000)
    sightings = track(sightings, [cause] * is_cause_current + [symptom], 1000, 1120)
    assert [*open_incidents(sightings, 1120).causes] == [(cause if is_cause_current else symptom).key]


def test_an_incident_that_has_just_ended_does_not_absorb_a_failure_that_it_only_may_explain():
    cause = AlertFinding(subject="db", kind="outage", text="", patience=0, may_explain=frozenset({SITE}))
    symptom = AlertFinding(subject=SITE, kind="outage", text="", patience=0)
    sightings = track(track({}, [cause], 0, 1000), [symptom], 1000, 1060)
    assert [*open_incidents(sightings, 1060).causes] == [symptom.key]


def test_a_node_reports_only_the_backups_of_its_own_services():
    own = BackupReport({SHOP: BackupStatus(points=(OLD,))}, {f"{SHOP}.cache": "excluded"})
    stale = BackupReport(dict.fromkeys((SHOP, "mesh"), BackupStatus()), {f"{SHOP}.data": "excluded"})
    current = status(node("athens", backups=own, **runs(SHOP)), node("sparta", backups=stale), vault=VAULT)
    assert backups_of(current) == own


@pytest.mark.parametrize(
    ("lacks_settings", "due", "is_off"), [(True, 0, True), (True, 1, False), (False, 0, False)]
)
def test_backups_are_off_only_if_neither_the_clone_nor_a_node_has_them(lacks_settings, due, is_off):
    athens = node("athens", backups=BackupReport({SHOP: BackupStatus(due=due)}), **runs(SHOP))
    assert backups_are_off(status(athens, lacks_backup_settings=lacks_settings)) == is_off


@pytest.mark.parametrize(
    ("reporter", "final", "points", "has_last_writes"),
    [
        ("athens", FinalStatus(SHOP, "request", False, FINAL), (OLD, FINAL), True),
        ("athens", FinalStatus(SHOP, "request", True), (OLD,), False),
        ("athens", FinalStatus(SHOP, "request", False), (OLD,), False),
        ("sparta", FinalStatus(SHOP, "request", False, FINAL), (OLD,), False),
    ],
)
def test_only_the_former_node_vouches_for_a_removed_services_last_writes(
    reporter, final, points, has_last_writes
):
    listed = {"shop": BackupStatus(points=(OLD,), removed=SHOP, awaits_final=True)}
    vault = node("delphi", backups=BackupReport(listed), **runs(VAULT))
    other = node(reporter, backups=BackupReport(listed, final={"shop": final}))
    (found,) = removed_applications(status(vault, other, vault=VAULT))
    assert (found.node, found.points, found.has_last_writes) == ("delphi", points, has_last_writes)


@pytest.mark.parametrize(("points", "is_awaited"), [((), False), ((FINAL,), True)])
def test_the_final_point_of_an_earlier_removal_lacks_the_last_writes(points, is_awaited):
    assert not RemovedApplication("shop", SHOP, "delphi", points, is_awaited).has_last_writes
