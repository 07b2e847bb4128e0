"""No failure stays silent behind another incident or a deployment, and none is resolved without evidence."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.assess import findings
from gitmesh.assess.findings import SiteFailure
from gitmesh.assess.incidents import DOWN, UNWATCHED, AlertFinding, open_incidents, track
from gitmesh.assess.notices import problems_in
from gitmesh.assess.overview import Overview
from gitmesh.assess.service_facts import ServiceFacts
from gitmesh.assess.status import Use
from gitmesh.assess.watchlist import GIT, build_watchlist, sites_of
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.repo.load.commit import load
from tests.app.waiting.scripted_nodes import failed, node, runs, status, waiting
from tests.cli.small_mesh import FILES

SHOP, WIKI, STORE, EDGE = "shop@athens", "wiki@athens", "postgres@sparta", "caddy@delphi"
MESH = load({path: text.encode() for path, text in FILES.items()})[0]
ASSIGNED = {"athens": runs(SHOP, WIKI), "sparta": runs(STORE), "delphi": runs(EDGE)}
URLS = {SHOP: ("https://shop.example.org", "https://api.example.org"), WIKI: ("https://wiki.example.org",)}


def mesh_with(*conditions, changed=(), **fields):
    """Return a status in which only the shop needs the database. `changed` nodes replace theirs."""
    nodes = {
        name: node(name, *(each for each in conditions if name in each.subject), **ids)
        for name, ids in ASSIGNED.items()
    }
    nodes |= {each.node: each for each in changed}
    routes = [Use(each, "web", EDGE, route=True) for each in URLS]
    services = {id_: ServiceFacts(urls=URLS.get(id_, ())) for ids in ASSIGNED.values() for id_ in ids}
    uses = [*routes, Use(SHOP, "database", STORE, needed=True), Use(WIKI, "statistics", STORE)]
    return status(*nodes.values(), uses=uses, services=services, **fields)


WATCHED = build_watchlist(mesh_with(), MESH, "delphi")


def reported(*conditions, **fields):
    return list(findings.reported_findings(Overview.of(mesh_with(*conditions, **fields)), WATCHED, "delphi"))


def failing_sites(*services, busy=(), pausable=(), has_response=True):
    failures = {each: SiteFailure("no", has_response) for each in WATCHED.sites if each.service in services}
    return list(findings.site_findings(WATCHED, failures, busy, pausable))


def dead(*names):
    return list(findings.dead_node_findings(WATCHED, names, "delphi"))


def last_run(*phases):
    """Return the problems after phases of (minutes, findings), with one run a minute."""
    sightings, now = {}, 60_000
    for minutes, found in phases:
        for _ in range(minutes):
            sightings, now = track(sightings, found, now, now + 60), now + 60
    return open_incidents(sightings, now)


def alerted(*phases):
    return {key.split()[1] for key in last_run(*phases).causes}


# --- What is watched ---


def test_every_url_and_every_other_node_is_watched():
    assert [each.url for each in WATCHED.sites] == [*URLS[SHOP], *URLS[WIKI]]
    assert WATCHED.nodes == {"athens": "10.7.0.11", "sparta": "10.7.0.12"}


@pytest.mark.parametrize(
    ("reading", "services"),
    [
        (mesh_with(previews=[SHOP]), {WIKI}),
        (mesh_with(changed=[node("sparta", **runs(STORE, state="stopped"))]), {WIKI}),
        (mesh_with(changed=[node("sparta", paused="for a day", **runs(STORE))]), {WIKI}),
        (mesh_with(Condition(WIKI, Reason.ASSIGNMENT_PAUSED, "", Severity.PAUSED)), {SHOP, WIKI}),
        (mesh_with(failed(STORE, Reason.UNHEALTHY), waiting(WIKI, Reason.STARTING)), {SHOP, WIKI}),
        (mesh_with(changed=[replace(node("athens", **runs(SHOP, WIKI, state="stale")), age=10**6)]), {*URLS}),
    ],
)
def test_only_what_an_operator_has_stopped_goes_unwatched(reading, services):
    assert {each.service for each in build_watchlist(reading, MESH, "delphi").sites} == services


# --- What needs an alert ---


def test_a_probe_needs_three_runs_in_a_row():
    sites = failing_sites(SHOP, WIKI)
    assert alerted((2, sites)) == alerted((2, sites), (1, []), (2, sites)) == set()
    assert alerted((3, sites)) == {sites_of(SHOP), sites_of(WIKI)}
    assert alerted((3, dead("athens"))) == {"athens"}


def test_a_gap_between_runs_is_no_evidence_of_a_failure():
    sightings = track({}, dead("athens"), 0, 60_000)
    assert not open_incidents(track(sightings, dead("athens"), 60_000, 70_000), 70_000).causes


def test_only_a_backup_that_is_due_may_pause_a_site(monkeypatch):
    reading = mesh_with()
    times = {SHOP: reading.now, WIKI: reading.now + 60, STORE: 0}
    sets = {id_: Mock(progress="", due=due) for id_, due in times.items()}
    monkeypatch.setattr(findings, "backups_of", lambda _: Mock(sets=sets))
    assert findings.backing_up(reading) == {SHOP}


def test_a_deployment_or_a_backup_excuses_only_its_own_sites_and_a_backup_not_for_long():
    assert alerted((30, failing_sites(SHOP, WIKI, busy={sites_of(SHOP)}))) == {sites_of(WIKI)}
    assert alerted((30, failing_sites(SHOP, pausable={sites_of(SHOP)}))) == {sites_of(SHOP)}


@pytest.mark.parametrize("reason", [Reason.AWAITS_VAULT, Reason.AWAITS_IMAGE, Reason.AWAITS_CERTIFICATE])
def test_an_overdue_wait_is_no_deployment(reason):
    wait = waiting(SHOP, reason)
    assert findings.deploying(mesh_with(wait)) == {SHOP} and not reported(wait)
    overdue = replace(wait, severity=Severity.OVERDUE)
    assert not findings.deploying(mesh_with(overdue)) and alerted((3, reported(overdue))) == {SHOP}


@pytest.mark.parametrize("reason", [each for each in Reason if each is not Reason.NODE_REVOKED])
def test_every_failure_is_alerted_unless_it_is_a_previews(reason):
    failure = failed(SHOP, reason, since=1)
    assert last_run((8, reported(failure))).causes and problems_in(Overview.of(mesh_with(failure))).causes
    assert reported(failure, previews=[WIKI]) and not reported(failure, previews=[SHOP])


def test_a_revocation_is_alerted_while_a_credential_is_exposed():
    revoked = failed("sparta", Reason.NODE_REVOKED)
    exposed = failed(f"{SHOP}.database", Reason.CREDENTIAL_EXPOSED, since=1, on="sparta")
    for conditions, is_alerted in (((revoked,), False), ((revoked, exposed), True)):
        problems = problems_in(Overview.of(mesh_with(*conditions)))
        assert bool(reported(*conditions)) == bool(problems.causes) == is_alerted


def test_only_the_jobs_own_failure_is_left_out():
    jobs = {"alerts@delphi": "delphi", "alerts@sparta": "sparta"}
    nodes = [node(name, failed(id_, Reason.JOB_FAILED), **runs(id_)) for id_, name in jobs.items()]
    reading = status(*nodes, services=dict.fromkeys(jobs, ServiceFacts()))
    (finding,) = findings.reported_findings(Overview.of(reading), WATCHED, "delphi")
    assert finding.subject == "alerts@sparta"


def test_a_target_that_never_responds_is_reported():
    node_finding = findings.unwatched_node_finding("athens", "delphi", [22])
    found = [node_finding, *findings.unwatched_site_findings(WATCHED.sites, "delphi", {sites_of(WIKI)})]
    assert {each.kind for each in found} == {UNWATCHED}
    assert alerted((12, found)) == {"athens", sites_of(SHOP)}


# --- What one incident may hide ---


def test_an_incident_covers_only_its_dependents():
    sites = failing_sites(SHOP, WIKI)
    assert alerted((3, dead("sparta") + sites)) == {"sparta", sites_of(WIKI)}
    assert alerted((3, reported(failed(STORE, Reason.UNHEALTHY)) + sites)) == {STORE, sites_of(WIKI)}
    assert alerted((3, [findings.git_finding(WATCHED, "no", "delphi"), *sites])) == {
        GIT,
        *map(sites_of, URLS),
    }


@pytest.mark.parametrize(
    "reason",
    [
        Reason.ROLLED_BACK,
        Reason.IMAGE_UNAVAILABLE,
        Reason.AWAITS_BACKUP,
        Reason.BACKUP_FAILED,
        Reason.BACKUP_GAP,
        Reason.JOB_FAILED,
    ],
)
def test_a_failure_that_leaves_the_service_running_hides_no_outage(reason):
    harmless = reported(failed(SHOP, reason))
    assert alerted((9, harmless + failing_sites(SHOP))) == {SHOP, sites_of(SHOP)}
    assert len(last_run((9, harmless + reported(failed(SHOP, Reason.UNHEALTHY)))).causes) == 2


def test_a_missing_certificate_explains_only_its_own_site():
    missing = reported(failed(EDGE, Reason.AWAITS_CERTIFICATE, message="has none for wiki.example.org"))
    assert alerted((3, missing + failing_sites(SHOP, WIKI))) == {EDGE, sites_of(SHOP)}


def test_an_old_failure_hides_no_new_outage():
    unhealthy, sites = reported(failed(SHOP, Reason.UNHEALTHY)), failing_sites(SHOP)
    assert alerted((1, unhealthy), (3, unhealthy + sites)) == {SHOP}
    assert alerted((9, unhealthy), (3, unhealthy + sites)) == {SHOP, sites_of(SHOP)}
    assert alerted((9, sites), (3, unhealthy + sites)) == {SHOP, sites_of(SHOP)}


def test_a_dead_node_is_news_although_its_site_was_alerted():
    sites = failing_sites(SHOP)
    assert "sparta" in alerted((3, sites), (3, dead("sparta") + sites))


def test_a_symptom_that_outlasts_its_cause_gets_its_own_alert():
    sites = failing_sites(SHOP)
    for minutes in (1, 3):  # a reboot, and an outage
        assert alerted((minutes, dead("athens") + sites), (5, sites)) == {sites_of(SHOP)}
        assert not alerted((minutes, dead("athens") + sites), (1, sites))  # the node is not down again
    silence = reported(failed("athens", Reason.NODE_SILENT))
    without_git = [findings.git_finding(WATCHED, "no", "delphi")]
    assert alerted((3, without_git), (3, silence)) == set()
    assert alerted((3, without_git), (5, silence)) == {"athens"}


def test_the_edge_is_blamed_only_if_no_site_responds():
    assert alerted((3, failing_sites(SHOP, WIKI, has_response=False))) == {EDGE}
    assert alerted((3, failing_sites(SHOP, has_response=False))) == {sites_of(SHOP)}


def test_the_own_network_is_blamed_only_if_no_node_responds():
    own = reported(failed(EDGE, Reason.UNHEALTHY))
    assert alerted((3, dead("athens", "sparta"))) == {"delphi"}
    assert alerted((9, dead("athens", "sparta")), (1, dead("athens", "sparta") + own)) == {"delphi", EDGE}
    more = replace(WATCHED, nodes={**WATCHED.nodes, "thebes": "10.7.0.14"})
    found = list(findings.dead_node_findings(more, ["athens", "sparta"], "delphi"))
    assert {(each.subject, each.kind) for each in found} == {("athens", DOWN), ("sparta", DOWN)}
    assert "athens" in alerted((3, found))


def test_each_rejected_release_is_a_problem_of_its_own():
    first, second = (reported(failed(SHOP, Reason.ROLLED_BACK, since))[0] for since in (1, 2))
    assert first.key != second.key


def test_a_notice_has_each_failure_of_a_service_and_no_control_characters():
    first = failed(SHOP, Reason.ROLLED_BACK, message="was rejected", lines=("error: \x1b[2J",))
    second = failed(SHOP, Reason.BACKUP_FAILED, message="was not saved")
    (text,) = problems_in(Overview.of(mesh_with(first, second))).causes.values()
    assert first.message in text and second.message in text
    (finding,) = reported(first)
    assert "[2J" in finding.text and "\x1b" not in finding.text


# --- What counts as resolved ---


def test_a_failure_stays_open_while_no_report_refutes_it():
    def kept(reading):
        return {each.subject for each in findings.unassessed(earlier, reading)}

    earlier = [*reported(failed(SHOP, Reason.ROLLED_BACK), failed(STORE, Reason.UNHEALTHY)), *dead("athens")]
    assert kept(mesh_with()) == set() and kept(None) == {SHOP, STORE}
    assert kept(mesh_with(failed("sparta", Reason.NODE_SILENT))) == {STORE}
    assert kept(mesh_with(failed("sparta", Reason.DISK_FULL))) == {STORE}
    assert kept(mesh_with(waiting(SHOP, Reason.STARTING), waiting(STORE, Reason.STARTING))) == {SHOP}


def test_an_incident_that_cannot_be_assessed_is_neither_repeated_nor_resolved():
    finding = AlertFinding(subject=SHOP, kind="outage", text="", is_reported=True)
    unassessed = last_run((3, [finding]), (20, list(findings.unassessed([finding], None))))
    assert not unassessed.causes and finding.key in unassessed.unknown
    assert not last_run((3, [finding]), (1, [])).unknown


@pytest.mark.parametrize("later", [waiting(SHOP, Reason.STARTING), failed("athens", Reason.NODE_SILENT)])
def test_cron_resolves_no_failure_that_became_a_wait_or_whose_node_is_silent(later):
    (key,) = problems_in(Overview.of(mesh_with(failed(SHOP, Reason.UNHEALTHY)))).causes
    assert key.startswith(problems_in(Overview.of(mesh_with(later))).unknown)
    assert not key.startswith(problems_in(Overview.of(mesh_with(waiting(WIKI, Reason.STARTING)))).unknown)


@pytest.mark.parametrize("reason", [Reason.ROLLED_BACK, Reason.RELEASE_FAILED, Reason.SITE_FAILING])
def test_an_alert_leaves_the_rollback_to_the_status(reason):
    (finding,) = reported(failed(SHOP, reason))
    commands = [each.split()[:3] for each in finding.commands]
    assert ["gitmesh", "status", SHOP] in commands and ["gitmesh", "rollback", SHOP] not in commands
