"""The job excuses a failing site only while it has a reason, and then sends the alert."""

import time
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.alerts import job, probes
from gitmesh.assess import findings, watcher
from gitmesh.assess.incidents import SETTLING_SECONDS, open_incidents
from gitmesh.assess.overview import Overview
from gitmesh.assess.watchlist import GIT, WatchedSite, Watchlist, sites_of
from gitmesh.core.model.condition import Reason, Severity
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.host.node.port_probe import Reply
from tests.app.waiting.scripted_nodes import failed, node, runs, status, waiting

SHOP, NAME, EDGE = "shop@athens", "shop.example.org", "10.7.0.13"
SITE, DATABASE = sites_of(SHOP), "postgres@athens"


class Job:
    """The job on athens. `codes` has the site's response at each host that can be reached."""

    def __init__(self):
        self.codes, self.uptime, self.now = {NAME: 200, EDGE: 200}, 10**6, 60_000
        self.memory, self.error, self.is_cloned = job._Memory(), "", True
        self.report()

    def report(self, *conditions, **fields):
        self.status = status(node("athens", *conditions, **runs(SHOP), **fields))

    def read_git(self, *_):
        site = WatchedSite(f"https://{NAME}", SHOP, "caddy@delphi", EDGE)
        dependents = {"athens": [SHOP], DATABASE: [SHOP], SHOP: [SITE]}
        watched = Watchlist(sites=(site,), dependents=dependents, max_pause=180)
        return job._Reading(watched, None if self.error else Overview.of(self.status), self.error)

    def request_page(self, host, *_, **__):
        if host not in self.codes:
            raise TimeoutError
        return Mock(status=self.codes[host])

    def minutes(self, count):
        """Run once a minute, and return the subjects of the incidents that are open at the end."""
        for _ in range(count):
            self.now += 60
            self.memory = job._observe(Path(), "athens", self.memory, relearn=False)
        self.keys = set(open_incidents(self.memory.sightings, self.now).causes)
        return {key.split()[1] for key in self.keys}


@pytest.fixture
def alerts(monkeypatch):
    made = Job()
    monkeypatch.setattr(job, "time", Mock(time=lambda: made.now, monotonic=time.monotonic))
    monkeypatch.setattr(job, "_uptime", lambda: made.uptime)
    monkeypatch.setattr(job, "choose_clone_home", lambda _: "")
    monkeypatch.setattr(job, "is_cloned", lambda *_: made.is_cloned)
    monkeypatch.setattr(job, "_with_disk_problem", lambda reading, *_: reading)
    monkeypatch.setattr(job, "_read_git", made.read_git)
    monkeypatch.setattr(probes, "request_page", made.request_page)
    monkeypatch.setattr(probes, "_context", Mock())
    return made


@pytest.mark.parametrize("reaches_another", [True, False])
def test_watcher_doubts_its_own_network_if_it_reaches_no_node(alerts, monkeypatch, reaches_another):
    watched = Watchlist(nodes={"delphi": "10.7.0.1", "sparta": "10.7.0.2"})
    monkeypatch.setattr(job, "_read_git", lambda *_: job._Reading(watched))
    for nodes in ({"delphi": True, "sparta": True}, {"delphi": False, "sparta": reaches_another}):
        monkeypatch.setattr(job, "probe", Mock(return_value=probes.ProbeResults(nodes, {})))
        alerts.now += 60
        alerts.memory = job._observe(Path(), "athens", alerts.memory, relearn=False, lead="delphi")
    (sighting,) = alerts.memory.sightings.values()
    assert (watcher._ISOLATED.format("athens") in sighting.finding.text) is not reaches_another


@pytest.mark.parametrize("excuse", ["start", "reboot"])
def test_site_that_still_fails_after_its_start_is_alerted(alerts, excuse):
    assert not alerts.minutes(1)
    alerts.codes[NAME] = 502
    if excuse == "start":
        alerts.report(waiting(SHOP, Reason.STARTING))
    else:
        alerts.uptime = SETTLING_SECONDS - 1
    assert not alerts.minutes(4)
    alerts.report()
    alerts.uptime = SETTLING_SECONDS
    assert alerts.minutes(1) == {SITE}


@pytest.mark.parametrize(("backing_up", "quiet_minutes"), [({SHOP}, 4), ({"wiki@athens"}, 2)])
def test_backup_excuses_its_site_for_the_longest_pause(alerts, monkeypatch, backing_up, quiet_minutes):
    monkeypatch.setattr(findings, "backing_up", lambda _: backing_up)
    alerts.codes[NAME] = 503
    assert not alerts.minutes(quiet_minutes)
    assert alerts.minutes(1) == {SITE}


def test_site_whose_name_never_works_is_watched_at_its_edge(alerts):
    del alerts.codes[NAME]
    assert not alerts.minutes(3)
    alerts.codes[EDGE] = 502
    assert alerts.minutes(3) == {SITE}


def test_wait_that_a_git_outage_prolongs_is_alerted_if_it_does_not_end(alerts):
    alerts.report(replace(waiting(SHOP, Reason.AWAITS_VAULT), severity=Severity.OVERDUE))
    alerts.error = "no route"
    assert alerts.minutes(3) == {GIT}
    alerts.error = ""
    assert not alerts.minutes(3)
    assert alerts.minutes(1) == {SHOP}


def test_next_rejected_release_is_a_new_incident_but_a_retry_is_not(alerts):
    def reject(*approvals):
        outcomes = tuple(ConfigOutcome(n, n, ConfigResult.FAILED, 1, Reason.ROLLED_BACK) for n in approvals)
        alerts.report(failed(SHOP, Reason.ROLLED_BACK, alerts.now), outcomes={SHOP: outcomes})
        assert alerts.minutes(1) == {SHOP}
        return alerts.keys

    assert reject(1) == reject(1) != reject(1, 2)


@pytest.mark.parametrize(("is_requested", "quiet_minutes"), [(True, 12), (False, 10)])
def test_revoked_password_is_alerted_only_if_its_rotation_does_not_end(alerts, is_requested, quiet_minutes):
    secret = f"{SHOP}.database"
    exposed = failed(secret, Reason.CREDENTIAL_EXPOSED, since=alerts.status.now * is_requested)
    alerts.status = replace(alerts.status, conditions=[exposed])
    assert not alerts.minutes(quiet_minutes)
    alerts.status = replace(alerts.status, now=alerts.status.now + 3600)
    assert alerts.minutes(1) == {secret}


def test_restore_may_retry_until_its_server_has_started(alerts):
    alerts.minutes(1)
    alerts.codes[NAME] = 502
    alerts.report(waiting(SHOP, Reason.TRANSFER_FAILED))
    assert not alerts.minutes(3)
    alerts.report(failed(SHOP, Reason.TRANSFER_FAILED), waiting(DATABASE, Reason.AWAITS_IMAGE))
    assert not alerts.minutes(3)
    alerts.report(failed(SHOP, Reason.TRANSFER_FAILED))
    assert alerts.minutes(1) == {SHOP}


def test_manual_stop_is_alerted_only_if_it_takes_a_site_down(alerts):
    alerts.report(replace(waiting(SHOP, Reason.ASSIGNMENT_PAUSED), severity=Severity.PAUSED))
    assert not alerts.minutes(3)
    alerts.codes[NAME] = 502
    assert alerts.minutes(3) == {SHOP}


def test_watcher_keeps_its_alert_open_after_the_alerts_have_left_the_dead_node(alerts, monkeypatch):
    watched, dead = Watchlist({"sparta": "10.7.0.12", "delphi": EDGE}), set()
    monkeypatch.setattr(job, "_read_git", lambda *_: job._Reading(watched))
    monkeypatch.setattr(
        probes,
        "probe_ports",
        lambda targets: {e: Reply.NONE if e[0] in dead else Reply.OPEN for e in targets},
    )
    for lead, count in (("sparta", 0), ("sparta", 0), ("sparta", 0), ("sparta", 1), ("delphi", 1)):
        alerts.now += 60
        alerts.memory = job._observe(Path(), "athens", alerts.memory, relearn=False, lead=lead)
        assert [*job._watcher_problems(alerts.memory, lead).causes] == ["incident: sparta (down)"] * count
        dead.add("10.7.0.12")


def test_slow_first_clone_is_awaited_so_that_the_sites_become_known(alerts, monkeypatch):
    monkeypatch.setattr(job, "GIT_SECONDS", 0)
    monkeypatch.setattr(job, "_read_git", lambda *_: time.sleep(0.1) or alerts.read_git())
    alerts.is_cloned = False
    alerts.minutes(1)
    assert alerts.memory.watched.sites
