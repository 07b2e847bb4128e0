"""A configuration is reported healthy only once its site has answered a real request."""

import json
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.assess.expectation import Evidence, Expectation, SiteAnswer, SiteProbe
from gitmesh.assess.gaps import Gap, GapKind
from gitmesh.assess.overview import Overview
from gitmesh.assess.verdict import judge
from gitmesh.core.model.failed_run import FailedRun, RunOutput
from gitmesh.core.model.health import HttpCheck
from gitmesh.host.pull.steps import apply
from gitmesh.host.runtimes.container_probe import probe_site
from gitmesh.host.runtimes.files import FilesRuntime
from gitmesh.host.runtimes.podman.health_prober import HealthProber
from tests.cli.mesh_setup import gitmesh
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
MODULE = """\
module: web
requires:
  http: {host: port, listens: 80}
  web: {module: route, upstream: '${http:address}'}
containers:
  web: {image: 'docker.io/library/web:1@sha256:%s', publish: [http], env: {VERSION: %s}}
"""
REPLICABLE = MODULE.replace(
    "publish:", "update: start-first, health: {http: {port: http, path: /up}}, publish:"
)


@pytest.fixture
def site():
    """Yield a local server that responds with `status` and `headers`, and lists its `requests`."""
    state = SimpleNamespace(status=200, headers={}, requests=[], seconds=0)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            state.requests.append((self.headers["Host"], self.path))
            time.sleep(state.seconds)
            self.send_response_only(state.status)
            for each in state.headers.items():
                self.send_header(*each)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        state.port, state.server = server.server_port, server
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield state
        server.shutdown()


@pytest.fixture
def world(tmp_path, monkeypatch, site):
    class LocalSiteRuntime(FilesRuntime):
        def request_site(self, filled, spec, limit):
            prober = HealthProber(Mock(), Mock(), Mock(), Mock())
            prober._probe_address = lambda *_: "127.0.0.1"
            return prober.request_site(filled, replace(spec, port=site.port), limit)

    monkeypatch.setattr(apply, "create_runtime", lambda root, *_: LocalSiteRuntime(root))
    made = World.begin(tmp_path)
    monkeypatch.setattr("time.time", lambda: made.now)
    made.write("assignments/athens/web.yaml", "values: {web.name: web.example.org}\n")
    return made


def release(world, version, module=MODULE):
    world.write("modules/web/module.yaml", module % ("a" * 64, version))
    commit = world.commit_push()
    assert world.deploy().refusals == ()
    world.pull("athens", world.pass_time(60))
    return commit


def pull_fully(world, seconds=60):
    world.edit("assignments/athens/gitea.yaml", ["values", "env.A"], str(world.now))
    world.commit_push()
    world.deploy()
    world.pull("athens", world.pass_time(seconds))


def athens(world):
    return next(each for each in collect_status(world.mesh).nodes if each.node == "athens")


def results(world):
    return [each.result for each in athens(world).outcomes["web@athens"]]


def run(world, *words):
    return json.loads(gitmesh(*words, "--repo", str(world.mesh), "--format", "json").stdout)


def test_rollback_skips_configurations_that_never_served(world, site):
    served = release(world, "good")
    site.status = 502
    release(world, "broken")
    release(world, "still-broken")

    assert results(world) == ["healthy", "unknown", "unknown"]
    assert [each["outcome"] for each in run(world, "history", "web")["history"]].count("healthy") == 1
    assert run(world, "rollback", "web", "--yes")["rollback"]["to"] == served


def test_a_site_fails_after_its_grace_period_and_until_its_first_success(world, site):
    def pull_after(seconds):
        site.requests.clear()
        assert not [
            each for each in world.pull("athens", world.pass_time(seconds)).failed if "web" in str(each)
        ]
        overview = Overview.of(collect_status(world.mesh))
        return overview, [each for each in overview.causes if each.condition.subject == "web@athens"]

    site.status = 502
    release(world, "slow")
    assert pull_after(20)[0].states["web@athens"] == "waiting"
    overview, (cause,) = pull_after(700)
    assert site.requests == [("web.example.org", "/")]
    assert (cause.condition.reason, overview.states["web@athens"]) == ("site-failing", "failed")
    assert [each.command.split()[1] for each in overview.commands_for(cause)] == ["logs", "rollback"]
    assert gitmesh("status", "web", "--repo", str(world.mesh)).exit_code == 1
    (entry,) = run(world, "history", "web")["history"]
    assert (entry["outcome"], entry["reason"]) == ("failed", "site-failing")

    site.status = 200
    assert (pull_after(60)[1], results(world)) == ([], ["healthy"])
    pull_after(3600)
    assert site.requests == []


def test_a_500_fails_only_if_the_page_has_worked(world, site):
    def outcome_of(version, status):
        site.status = status
        release(world, version)
        if status == 500:
            world.pull("athens", world.pass_time(70))
        last = athens(world).outcomes["web@athens"][-1]
        return last.result, last.reason, last.site_status

    site.headers = {"Content-Type": "text/html"}
    assert outcome_of("api", 500) == outcome_of("same-api", 500) == ("healthy", None, 500)
    assert outcome_of("site", 200) == ("healthy", None, None)
    assert outcome_of("maintenance", 503) == ("healthy", None, 503)
    assert outcome_of("broken", 500) == ("failed", "site-failing", None)
    assert gitmesh("status", "web", "--repo", str(world.mesh)).exit_code == 1


def test_a_broken_page_stays_broken_after_its_working_configuration_is_forgotten(world, site, monkeypatch):
    monkeypatch.setattr("gitmesh.host.apply.outcome_log.MAX_OUTCOMES", 2)
    release(world, "working")
    site.status = 500
    for attempt in ("first", "second"):
        release(world, attempt)
    world.pull("athens", world.pass_time(70))
    assert results(world) == ["unknown", "failed"]
    site.status = 200
    world.pull("athens", world.pass_time(60))
    assert results(world) == ["unknown", "healthy"]


def test_a_page_that_recovers_from_its_first_500_has_worked(world, site):
    site.status = 500
    release(world, "warming-up")
    site.status = 200
    pull_fully(world)
    assert [each.site_status for each in athens(world).outcomes["web@athens"]] == [None]
    assert collect_status(world.mesh).has_served("web@athens")
    site.status = 500
    release(world, "broken")
    assert results(world) == ["healthy", "unknown"]


def test_a_failing_site_is_quoted_without_secrets_and_without_a_report_per_request(world, site, monkeypatch):
    def running_output(_, filled, container):
        lines = (
            "booting",
            "password=canary",
            *(f"request {each} failed" for each in range(len(site.requests))),
        )
        return RunOutput(lines, FailedRun(container, 1, world.now, lines))

    def reported_after(seconds):
        world.pull("athens", world.pass_time(seconds))
        return next(each for each in athens(world).conditions if each.reason == "site-failing")

    monkeypatch.delenv("CI", raising=False)
    monkeypatch.setattr(FilesRuntime, "running_output", running_output)
    site.status = 502
    world.edit("mesh.yaml", ["error-excerpts"], True)
    release(world, "broken")
    failed = reported_after(700)
    assert failed.excerpt[-1] == f"request {len(site.requests) - 1} failed"
    assert failed.lines == () and "canary" not in str(failed)  # alerts would quote the lines
    assert reported_after(60) == failed
    assert "booting" in gitmesh("status", "web", "--repo", str(world.mesh)).stdout

    probes = {"web@athens": SiteProbe(SiteAnswer.ERROR, "502")}
    verdict = judge(Expectation(), Evidence(collect_status(world.mesh), probes=probes))
    probed = replace(verdict, gaps=[Gap(GapKind.SITE_ERROR, "web@athens", "502")])
    assert [e.condition.run for e in probed.overview.causes if e.condition.reason == "site-failing"] == [
        failed.run
    ]

    world.edit("mesh.yaml", ["error-excerpts"], False)
    release(world, "broken")
    assert reported_after(60).excerpt == ()


def test_a_slow_site_neither_fails_nor_counts_as_served_without_an_answer(world, site, monkeypatch):
    def pull_after(seconds):
        site.requests.clear()
        pull_fully(world, seconds)
        return [each.reason for each in athens(world).conditions if each.subject == "web@athens"]

    site.status = 502
    release(world, "slow")
    monkeypatch.setattr("gitmesh.host.apply.health.SLOW_SITE_SECONDS", 0.05)
    site.status, site.seconds = 200, 0.3
    assert (pull_after(70), results(world)) == ([], ["unknown"])
    assert (pull_after(70), results(world), site.requests) == ([], ["unknown"], [])
    site.seconds = 0
    assert (pull_after(600), results(world)) == ([], ["healthy"])


def spread(world, how):
    """Run the service on sparta too, as a replica or in a later stage than athens."""
    if how == "replica":
        world.edit("assignments/athens/web.yaml", ["replicas"], ["sparta"])
    else:
        world.write("assignments/sparta/web.yaml", "values: {web.name: other.example.org}\n")
        world.edit("nodes/athens.yaml", ["labels"], ["early"])
        world.edit("mesh.yaml", ["rollout"], {"first": "early", "healthy": "1m"})


def roll_out(world, version):
    """Release a version, and return whether sparta may follow two minutes later."""
    release(world, version, REPLICABLE)
    return rolls_on(world)


def rolls_on(world):
    world.pull("athens", world.pass_time(120))
    has_ended = world.deploy().rollout is None
    world.pull("sparta", world.now)
    return has_ended


@pytest.mark.rule("G16", "G20")
@pytest.mark.parametrize("how", ["replica", "stage"])
@pytest.mark.parametrize("ending", ["recovery", "rollback"])
@pytest.mark.system(except_for=["recovery-replica", "rollback-stage"])
def test_a_failing_page_stops_a_rollout(world, site, how, ending):
    spread(world, how)
    assert roll_out(world, "good")
    site.status = 500
    release(world, "broken", REPLICABLE)
    assert world.deploy().rollout  # even while the page has time to warm up
    assert not rolls_on(world)
    assert "good" in (world.root("sparta") / "var/lib/gitmesh/files/web@sparta/web.environment").read_text()
    (progress,) = collect_status(world.mesh).rollouts
    assert progress.as_json()["stopped-by"] == {"athens": "site-failing"}
    logs, undo = (each.command.split() for each in progress.hints)
    assert (logs[1:], undo[1:]) == (["logs", "web@athens"], ["rollback", "web@athens", "--sync"])

    site.status = 200
    if ending == "rollback":
        run(world, *undo[1:3], "--yes")
        world.deploy()
    assert rolls_on(world)


@pytest.mark.parametrize(("before", "after"), [(200, 302), (200, 401), (200, 503), (500, 500), (502, 502)])
@pytest.mark.system(except_for=["200-302", "500-500"])
def test_a_page_that_answers_or_has_never_worked_holds_no_replica(world, site, before, after):
    spread(world, "replica")
    site.status, site.headers = before, {"Content-Type": "text/html"}
    assert roll_out(world, "first")
    site.status = after
    assert roll_out(world, "second")


def test_a_page_that_starts_to_hang_holds_the_replicas(world, site, monkeypatch):
    spread(world, "replica")
    assert roll_out(world, "first")
    monkeypatch.setattr("gitmesh.host.apply.health.SLOW_SITE_SECONDS", 0.05)
    site.seconds = 0.3
    assert not roll_out(world, "second")
    site.seconds = 0
    monkeypatch.setattr("gitmesh.host.apply.health.SLOW_SITE_SECONDS", 30)
    world.pass_time(600)
    assert rolls_on(world)


def test_a_lead_that_cannot_record_its_page_proves_nothing(world, monkeypatch):
    spread(world, "replica")
    assert roll_out(world, "first")
    monkeypatch.setattr("gitmesh.host.pull.steps.report.record_outcomes", Mock(side_effect=OSError))
    assert not roll_out(world, "second")


def test_an_upgrade_keeps_earlier_outcomes(world, site, monkeypatch):
    site.status = 502
    with monkeypatch.context() as before_0_6_0:
        before_0_6_0.setattr("gitmesh.core.declare.assignment_spec.site_spec", lambda *_: None)
        before_0_6_0.setattr("gitmesh.host.pull.steps.report.declares_sites", lambda _: False)
        release(world, "old")
    world.edit("assignments/sparta/postgres.yaml", ["values", "env.A"], "1")
    release(world, "old")
    assert results(world) == ["healthy"]
    assert "site-failing" not in [each.reason for each in athens(world).conditions]
    site.status = 500
    pull_fully(world)
    assert results(world) == ["healthy"] and not collect_status(world.mesh).has_served("web@athens")
    site.status = 502
    release(world, "new")
    assert results(world) == ["healthy", "unknown"]


@pytest.mark.parametrize(
    ("status", "headers", "serves"),
    [
        (302, {"Location": "/login"}, True),
        (404, {}, True),
        (500, {}, True),
        (501, {}, True),
        (502, {}, False),
        (503, {}, False),
        (503, {"Content-Type": "text/html"}, True),
        (504, {}, False),
    ],
)
def test_which_responses_count_as_served(site, status, headers, serves):
    site.status, site.headers = status, headers
    page = HttpCheck(site.port, "/", host="web.example.org")
    assert (probe_site(page, "127.0.0.1", 5).problem == "") is serves


def test_a_closed_port_has_not_served(site):
    site.server.shutdown()
    site.server.server_close()
    page = HttpCheck(site.port, "/", host="web.example.org")
    assert probe_site(page, "127.0.0.1", 5).problem
