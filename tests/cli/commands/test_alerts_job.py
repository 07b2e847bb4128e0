"""The alerts job sends one alert and one resolution for each cause, and none for planned interruptions."""

from __future__ import annotations

import errno
import json
import os
import ssl
import subprocess
import tempfile
import threading
from dataclasses import dataclass
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from gitmesh.app.alerts import job, probes
from gitmesh.app.errors import CommandError
from gitmesh.assess.notices import NOTICE_TIMING
from gitmesh.assess.watchlist import WatchedSite, Watchlist
from gitmesh.core.model.backup import BackupReport, BackupStatus
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.declaration import ConsumerSpec, ProvisionSpec
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult
from gitmesh.host.providers.full_servers import describe_reached_limit
from gitmesh.repo.git.run import run_git
from tests.cli.commands.alert_setup import Network, job_environment, simulated_network
from tests.cli.commands.test_status import ReportMailbox
from tests.cli.mesh_setup import gitmesh
from tests.host.servers import free_port
from tests.host.settled_mesh import origin_offline
from tests.small_disk import fill, mount_small_disk, with_private_mounts
from tests.template import bundled_module
from tests.webhook import Webhook, serving_webhook
from tests.world import NODES, World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

SPARTA, DELPHI, SITE = "127.0.0.12", "127.0.0.13", "https://git.example.org"
SITE_FAILS, SPARTA_DOWN = "incident: sites:gitea@athens (outage)", "incident: sparta (down)"
DISK_FULL = "incident: athens (disk-full)"
MAIL = "{email: ops@example.org, server: localhost}"
GIT_HOST = "holds: [mesh-git]\nplace: {repo: /srv/git/hellas.git, ssh: /srv/git/.ssh}\n"


@dataclass
class Watch:
    """The job on athens, which runs gitea. sparta has its database, and delphi its edge."""

    world: World
    network: Network
    hook: Webhook
    heartbeat: Webhook
    environment: dict[str, str]
    history: str = "alerts/sent.json"

    def run(self, later=60):
        self.world.now += later
        return job.run_alerts(self.world.root("athens"), self.world.folder / self.history, self.environment)

    def minutes(self, count):
        """Run the job each minute, and return the keys of each message's new and resolved notices."""
        for _ in range(count):
            self.run()
        return self.messages()

    def messages(self):
        heard, self.hook.heard = self.hook.heard, []
        self.texts = [each["message"] for each in heard]
        keys = [
            {kind: [e["cause"] for e in each[kind]] for kind in ("new", "again", "over")} for each in heard
        ]
        return [(each["new"] + [("again", key) for key in each["again"]], each["over"]) for each in keys]

    def commands(self):
        """Return the commands that the last message suggests."""
        lines = (each.partition("| try: ")[2] for each in self.texts[-1].splitlines())
        return [each.partition("  #")[0] for each in lines if each]

    def resolution(self):
        self.run()
        self.run(NOTICE_TIMING.over)
        return self.messages()

    def report(self, node, *conditions, **more):
        mail = ReportMailbox(self.world)
        report = replace(mail.report(node), conditions=conditions, waiting=(), issued=self.world.now, **more)
        mail.send(node, report)

    def deploy(self):
        self.world.commit_push()
        self.world.deploy()
        self.world.round()
        for node in NODES:  # no container runs here
            self.report(node)


@pytest.fixture
def watch(world, tmp_path, monkeypatch):
    monkeypatch.setattr("time.time", lambda: float(world.now))
    for path, blob in bundled_module("alerts").items():
        world.write(path, blob.decode())
    world.write("assignments/athens/alerts.yaml", f"grants: [host-job]\nvalues: {MAIL}\n")
    for key in ("origin", "mailbox"):
        world.edit("mesh.yaml", [key], world.origin)
    with (
        simulated_network(tmp_path, monkeypatch) as network,
        serving_webhook() as hook,
        serving_webhook() as beat,
    ):
        made = Watch(world, network, hook, beat, {})
        made.deploy()
        made.environment = job_environment(world) | {"ALERTS_EMAIL": ""}
        for name, server in (("WEBHOOK", hook), ("HEARTBEAT", beat)):
            (tmp_path / name).write_text(server.url)
            made.environment[f"ALERTS_{name}_FILE"] = str(tmp_path / name)
        yield made


@pytest.fixture
def started(watch):
    assert watch.run(0).unwatched == [] and watch.messages() == [(["test: "], [])]
    return watch


def test_failing_site_is_one_alert_at_the_third_run(started):
    refs = started.world.refs()
    started.network.site_code = 401
    assert started.minutes(3) == []
    started.network.site_code = 502
    assert started.minutes(2) == []
    assert started.minutes(1) == [([SITE_FAILS], [])]
    assert SITE in started.texts[0] and started.commands() == ["gitmesh logs gitea@athens"]
    assert started.network.agents == {"gitmesh-alerts"} and started.world.refs() == refs

    started.report(
        "sparta", Condition("postgres@sparta", Reason.CONTAINER_ENDED, "has exited", Severity.FAILED)
    )
    assert started.minutes(2) == [], "the cause is reported later"
    started.network.site_code = 200
    started.report("sparta")
    assert started.resolution() == [([], [SITE_FAILS])]


@pytest.mark.parametrize(
    ("subject", "reason"), [("sparta", Reason.AWAITS_PULL), ("gitea@athens", Reason.AWAITS_VAULT)]
)
@pytest.mark.system
def test_wait_that_a_git_outage_prolongs_gets_time_to_end(started, subject, reason):
    node, waiting = subject.rpartition("@")[2], Condition(subject, reason, "waits", since=started.world.now)
    started.report(node, waiting)
    assert started.minutes(1) == []
    started.report(node, replace(waiting, severity=Severity.OVERDUE))
    with origin_offline(started.world):
        assert started.minutes(3) == [(["incident: git: (outage)"], [])]
    assert started.minutes(3) == []
    (((key,), _),) = started.minutes(1)
    assert subject in key


def test_dead_node_is_one_alert_with_its_sites(started):
    started.network.site_code = 500
    started.minutes(1)
    started.network.dead.add(SPARTA)
    assert started.minutes(2) == []
    assert started.minutes(1) == [([SPARTA_DOWN], [])] and SITE in started.texts[0]
    cut_off = Condition(
        "gitea@athens", Reason.NODE_UNREACHABLE, "x", Severity.FAILED, started.world.now, "postgres@sparta"
    )
    started.report("athens", cut_off)
    assert started.minutes(3) == []
    started.network.dead.clear()
    started.network.site_code = 200
    started.report("athens")
    assert started.resolution() == [([], [SPARTA_DOWN])]


@pytest.mark.system
def test_symptoms_a_minute_apart_join_their_cause(started):
    started.network.site_code = 502
    started.minutes(1)
    started.network.other_code = 502
    started.report("sparta", Condition("postgres@sparta", Reason.UNHEALTHY, "is unhealthy"))
    assert started.minutes(3) == [(["incident: postgres@sparta (outage)"], [])]


def failure(reason, subject="gitea@athens", since=1):
    return Condition(subject, reason, "has failed: details; to fix it: a command", Severity.FAILED, since)


def test_each_failure_after_a_crash_loop_has_its_own_alert(started):
    for each in (
        failure(Reason.CONTAINER_ENDED),
        failure(Reason.ROLLED_BACK),
        failure(Reason.RELEASE_FAILED),
        failure(Reason.ROLLED_BACK, since=2),
    ):
        started.report("athens", each)
        assert [len(new) for new, _ in started.minutes(1)] == [1], each
    started.network.site_code = 500
    assert started.minutes(3) == [([SITE_FAILS], [])], "the old version no longer serves"


@pytest.mark.system
def test_failing_site_suggests_the_request_log(watch):
    watch.world.edit("mesh.yaml", ["request-log"], True)
    watch.deploy()
    watch.minutes(1)
    watch.network.site_code = 500
    assert watch.minutes(3) == [([SITE_FAILS], [])]
    assert "gitmesh logs gitea@athens --requests --errors" in watch.commands()


@pytest.mark.system
def test_leak_has_its_fix_as_commands_and_its_return_is_reported(started):
    consumer = ConsumerSpec("gitea@athens.database", "gitea_athens", "athens", "", connections=123)
    message = describe_reached_limit(None, ProvisionSpec("other"), consumer)
    leak = Condition("gitea@athens", Reason.PROVIDER_REFUSED, message, Severity.FAILED)
    key = "incident: gitea@athens (refused)"
    for expected in (key, ("again", key)):
        started.report("sparta", leak)
        assert started.minutes(2) == [([expected], [])]
        headline = started.texts[0].splitlines()[1]
        assert "123" in headline and "gitmesh" not in headline
        assert started.commands() == [
            "gitmesh restart gitea@athens --stop-first",
            "gitmesh set gitea@athens database.connections=NUMBER --sync",
            "gitmesh logs gitea@athens",
        ]
        started.report("sparta")
        assert started.minutes(1) == []
    assert started.resolution() == [([], [key])]


@pytest.mark.system
def test_rejected_release_is_one_alert_however_often_it_is_tried(started):
    def reject(approval):
        now, lines = started.world.now, ("KeyError: 'STRIPE_KEY'", "shutting down")
        message = "failed (still on version v17): exited"
        rollback = Condition("gitea@athens", Reason.ROLLED_BACK, message, Severity.FAILED, now, lines=lines)
        outcome = ConfigOutcome(approval, approval, ConfigResult.FAILED, now, Reason.ROLLED_BACK)
        started.report("athens", rollback, outcomes={"gitea@athens": (outcome,)})
        return started.minutes(1)

    (((first,), _),) = reject(1)
    assert "STRIPE_KEY" in started.texts[0]
    started.report("athens", Condition("gitea@athens", Reason.STARTING, "is starting"))
    assert started.minutes(1) == reject(1) == []
    (((second,), _),) = reject(2)
    started.report("athens")
    assert started.resolution() == [([], [first, second])] and "v17" not in started.texts[0]


@pytest.mark.system
def test_late_symptom_does_not_bring_its_cause_back(started):
    started.network.dead.add(SPARTA)
    assert started.minutes(3) == [([SPARTA_DOWN], [])]
    started.network.dead.clear()
    started.minutes(1)
    started.report("sparta", failure(Reason.CONTAINER_ENDED, "postgres@sparta"))
    assert started.minutes(1) == []


@pytest.mark.system
def test_deployments_neither_prolong_an_incident_nor_hide_the_next(started):
    crash = "incident: gitea@athens (outage)"
    for expected in ([([crash], [])], [([("again", crash)], [])]):
        started.report("athens", failure(Reason.CONTAINER_ENDED))
        assert started.minutes(1) == expected
        started.report("athens", Condition("gitea@athens", Reason.UPDATING, "is updating"))
        assert started.minutes(1) == []
    started.run(NOTICE_TIMING.over - 120)
    started.report("athens")
    started.report("sparta", failure(Reason.PROVIDER_REFUSED, "postgres@sparta"))
    started.network.site_code = 500
    assert started.minutes(3) == [(["incident: postgres@sparta (refused)"], []), ([], [crash])]
    assert started.texts[1] == "hellas:\nresolved: gitea@athens has failed"


def test_site_that_outlasts_its_cause_has_its_own_alert(started):
    started.network.site_code = 500
    started.report("sparta", failure(Reason.CONTAINER_ENDED, "postgres@sparta"))
    assert len(started.minutes(3)) == 1
    started.report("sparta")
    assert started.minutes(4) == [([SITE_FAILS], [])]


@pytest.mark.system
def test_site_that_fails_long_after_a_container_has_its_own_alert(started):
    started.report("athens", failure(Reason.CONTAINER_ENDED))
    started.run()
    started.run(300)
    assert len(started.messages()) == 1
    started.network.site_code = 500
    assert started.minutes(3) == [([SITE_FAILS], [])]


def test_failing_destination_is_reported_through_the_other(started):
    started.environment |= {"ALERTS_EMAIL": "ops@example.org", "ALERTS_PORT": str(free_port())}
    assert started.minutes(2) == [(["undelivered: "], [])]
    started.environment["ALERTS_EMAIL"] = ""
    assert started.resolution() == [([], ["undelivered: "])]


def test_unsaved_memory_stops_the_heartbeat_but_no_alert(watch, monkeypatch):
    """Without its memory, the job cannot count failed probes, so it would never report an outage."""

    def write_unless_memory(file, content):
        if file.path.name == job.MEMORY:
            raise PermissionError(errno.EACCES, "Permission denied")
        write(file, content)

    write = job.StateFile.write
    monkeypatch.setattr(job.StateFile, "write", write_unless_memory)
    (error,) = watch.run(0).errors
    assert job.MEMORY in error and watch.heartbeat.requests == 0
    assert watch.messages() == [(["test: "], [])]


def test_dead_git_host_is_one_alert(watch):
    watch.world.write("assignments/delphi/gitmesh-git.yaml", GIT_HOST)
    watch.deploy()
    watch.minutes(1)
    watch.network.dead.add(DELPHI)
    with origin_offline(watch.world):
        assert watch.minutes(5) == [(["incident: delphi (down)"], [])]
    watch.network.dead.clear()
    assert watch.resolution() == [([], ["incident: delphi (down)"])]


@pytest.mark.system
def test_reboot_and_slow_start_send_nothing(started):
    started.network.site_code = 502
    started.network.dead.add(SPARTA)
    started.minutes(1)
    started.network.dead.clear()
    assert started.minutes(3) == []
    started.report("athens", Condition("gitea@athens", Reason.STARTING, "is starting"))
    assert started.minutes(2) == []
    started.report("athens")
    assert started.minutes(1) == [([SITE_FAILS], [])], "the site still fails after its start"


@pytest.mark.system
def test_stopped_service_sends_nothing(started):
    started.world.edit("assignments/athens/gitea.yaml", ["stopped"], True)
    started.deploy()
    started.network.site_code = 503
    assert started.minutes(3) == []


def test_probes_continue_without_git(started, monkeypatch):
    with origin_offline(started.world):
        assert started.minutes(3) == [(["incident: git: (outage)"], [])]
    released = threading.Event()
    monkeypatch.setattr(job, "GIT_SECONDS", 0.05)
    monkeypatch.setattr(job, "_read_git", lambda *_: released.wait())
    started.network.dead.add(SPARTA)
    assert started.minutes(3) == [([SPARTA_DOWN], [])]
    released.set()


def test_lost_network_stops_the_heartbeat_and_sends_no_storm(started):
    started.network.dead |= {SPARTA, DELPHI}
    started.hook.code = 503
    with origin_offline(started.world):
        started.minutes(2)
        beats = started.heartbeat.requests
        assert started.run().errors and started.run().errors
    assert started.heartbeat.requests == beats == 3
    started.network.dead.clear()
    started.hook.code = 200
    started.report(
        "delphi",
        Condition(
            "caddy@delphi", Reason.NODE_UNREACHABLE, "x", Severity.FAILED, started.world.now, "gitea@athens"
        ),
    )
    assert started.minutes(1) == []
    started.report("delphi")
    assert started.resolution() == [] and started.heartbeat.requests > beats


@pytest.mark.system
def test_hidden_targets_are_named_instead_of_alerted(watch):
    watch.network.dead.add(SPARTA)
    watch.network.names.remove("git.example.org")  # a router without hairpin NAT
    (note,) = watch.run().unwatched
    assert "sparta" in note and watch.minutes(3) == [(["test: "], [])]
    watch.network.site_code = 502
    assert watch.minutes(3) == [([SITE_FAILS], [])]


def test_targets_that_never_respond_are_reported_once(watch):
    watch.network.dead.add(SPARTA)
    watch.network.names.clear()
    assert watch.minutes(1) == [(["test: "], [])]
    watch.run(300)
    assert watch.messages() == []
    watch.run(300)
    ((keys, _),) = watch.messages()
    assert {"unwatched: sparta", "unwatched: sites:gitea@athens"} <= set(keys)
    history = json.loads((watch.world.folder / "alerts/sent.json").read_text())
    assert all(key.startswith(NOTICE_TIMING.once) for sent in history.values() for key in sent)
    watch.network.dead.clear()
    assert watch.resolution() == [([], ["unwatched: sparta"])]


@pytest.mark.parametrize(("due_in", "quiet_minutes"), [(0, 4), (3600, 2)])
@pytest.mark.system
def test_due_backup_may_pause_a_site(started, monkeypatch, due_in, quiet_minutes):
    build = job.build_watchlist
    monkeypatch.setattr(job, "build_watchlist", lambda *given: replace(build(*given), max_pause=180))
    mail, now = ReportMailbox(started.world), started.world.now
    backups = BackupReport({"gitea@athens": BackupStatus(due=now + due_in)})
    mail.send("athens", replace(mail.report("athens"), backups=backups))
    started.network.site_code = 503
    assert started.minutes(quiet_minutes) == []
    assert started.minutes(1) == [([SITE_FAILS], [])]


def test_router_that_answers_for_the_name_hides_no_outage(monkeypatch):
    def request_page(host, _name, _path, context, *_, **__):
        if host == DELPHI:
            return SimpleNamespace(status=502)
        if context.check_hostname:
            error = ssl.SSLCertVerificationError()
            error.verify_message = "self-signed certificate"
            raise error
        return SimpleNamespace(status=200)

    monkeypatch.setattr(probes, "request_page", request_page)
    site = WatchedSite(SITE, "gitea@athens", "caddy@delphi", DELPHI)
    assert probes.probe(Watchlist(sites=(site,)), {}).sites[site].failure.has_response


@pytest.mark.system
def test_first_clone_may_be_slow(watch, monkeypatch):
    monkeypatch.setattr(job, "GIT_SECONDS", 0)
    watch.run()
    assert watch.network.agents, "the job has learned the sites"


def test_name_that_stops_working_is_an_outage(started):
    started.network.names.remove("git.example.org")
    assert started.minutes(3) == [([SITE_FAILS], [])]


def test_only_a_failed_delivery_fails_the_command(started, monkeypatch):
    history, run = started.world.folder / "alerts/sent.json", job.run_alerts
    monkeypatch.setattr(
        job, "run_alerts", lambda _, file, __: run(started.world.root("athens"), file, started.environment)
    )
    started.report("athens", Condition("gitea@athens", Reason.CONTAINER_ENDED, "has exited", Severity.FAILED))
    started.hook.code = 404
    assert gitmesh("status", "--as-node", "--notify", history).exit_code == 1
    started.hook.code, started.world.now = 200, started.world.now + 60
    done = gitmesh("status", "--as-node", "--notify", history)
    assert (done.exit_code, done.output, len(started.messages())) == (0, "", 1)
    assert gitmesh("status", "--as-node").exit_code == 2
    with pytest.raises(CommandError):
        run(started.world.root("athens"), history, {})


@pytest.fixture
def real_git(watch, monkeypatch):
    monkeypatch.setattr("gitmesh.repo.git.transport.run_git", run_git)


def use_small_disk(watch, monkeypatch):
    """Put the job's state, its clone and the temporary files on one disk, as on a server. Return it."""
    disk = watch.world.root("athens") / "var"
    mount_small_disk(disk)
    watch.history = str(disk / "lib/gitmesh/alerts/sent.json")
    monkeypatch.setattr(tempfile, "tempdir", str(disk))
    return disk


@with_private_mounts
def test_full_disk_is_one_alert_and_hides_no_other(watch, real_git, monkeypatch):
    disk = use_small_disk(watch, monkeypatch)
    watch.minutes(1)
    ballast = fill(disk)
    watch.network.site_code = 502
    assert watch.minutes(1) == [([DISK_FULL], [])] and "full disk" in watch.texts[0]
    watch.report("athens", Condition("athens", Reason.DISK_FULL, "has a full disk at /", Severity.FAILED))
    assert watch.minutes(3) == []
    watch.report("delphi", failure(Reason.RELEASE_FAILED, "caddy@delphi"))
    (((other,), _),) = watch.minutes(1)
    assert "caddy@delphi" in other and watch.heartbeat.requests == 6

    ballast.unlink()
    watch.network.site_code = 200
    for node in ("athens", "delphi"):
        watch.report(node)
    ((new, over),) = watch.resolution()
    assert (new, set(over)) == ([], {DISK_FULL, other})
    assert not list((watch.world.root("athens") / "run/gitmesh/alerts").iterdir())


@with_private_mounts
def test_clone_that_fits_nowhere_is_no_git_outage(watch, real_git, monkeypatch):
    disk = use_small_disk(watch, monkeypatch)
    mount_small_disk(watch.world.root("athens") / "run", "4m")
    watch.minutes(1)
    watch.world.write("README.md", "A commit to fetch\n")
    watch.world.commit_push()
    fill(disk)
    assert watch.minutes(4) == [([DISK_FULL], [])]
    watch.network.dead.add(SPARTA)
    assert watch.minutes(3) == [([SPARTA_DOWN], [])]


@with_private_mounts
def test_without_any_space_the_alert_is_hourly_and_the_heartbeat_stops(watch, real_git, monkeypatch):
    disk, run = use_small_disk(watch, monkeypatch), watch.world.root("athens") / "run"
    mount_small_disk(run, "4m")
    watch.minutes(1)
    fill(disk)
    fill(run)
    assert watch.minutes(3) == [([DISK_FULL], [])]
    assert watch.run(3600).errors and watch.messages() == [([DISK_FULL], [])]
    assert watch.heartbeat.requests == 1


@with_private_mounts
def test_first_run_on_a_disk_without_inodes(watch, real_git, monkeypatch):
    disk = use_small_disk(watch, monkeypatch)
    inodes = os.statvfs(disk)
    used = inodes.f_files - inodes.f_ffree
    subprocess.run(["mount", "-o", f"remount,nr_inodes={used}", disk], check=True)
    assert watch.minutes(2) == [(["test: ", DISK_FULL], [])] and watch.network.agents


@pytest.mark.system
def test_damaged_clone_is_recreated(started, real_git):
    git_dir = started.world.root("athens") / "var/lib/gitmesh/alerts/clone/.git"
    for pattern in ("index", "HEAD", "config", "refs/remotes/origin/main", "objects/*/*"):
        damaged = list(git_dir.glob(pattern))
        assert damaged, pattern
        for file in damaged:
            file.unlink()
            file.write_bytes(b"\0" * 8 if pattern == "config" else b"")
        assert started.minutes(1) == []
        assert b"git: (outage)" not in (started.world.folder / "alerts/watch.json").read_bytes(), pattern
    (git_dir / "kept").touch()
    with origin_offline(started.world):
        started.run()
    assert (git_dir / "kept").exists(), "an outage is no damage"
