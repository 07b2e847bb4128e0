"""A configuration is reported healthy only once its site has answered a real request."""

import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.assess.expectation import Evidence, Expectation, SiteAnswer, SiteProbe
from gitmesh.assess.gaps import Gap, GapKind
from gitmesh.assess.overview import Overview
from gitmesh.assess.verdict import judge
from gitmesh.core.model.condition import Condition, Reason, Severity
from gitmesh.core.model.failed_run import FailedRun, RunOutput
from gitmesh.core.model.front_page import FrontPage
from gitmesh.core.model.health import HttpCheck
from gitmesh.host.apply import front_pages
from gitmesh.host.pull.reporting.certificates import record_certificates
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

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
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
    assert [each.command.split()[1] for each in overview.commands_for(cause)] == [
        "logs",
        "rollback",
        "explain",
    ]
    assert gitmesh("status", "web", "--repo", str(world.mesh)).exit_code == 1
    (entry,) = run(world, "history", "web")["history"]
    assert (entry["outcome"], entry["reason"]) == ("failed", "site-failing")

    site.status = 200
    assert (pull_after(60)[1], results(world)) == ([], ["healthy"])


def lasting_outcome(world, version, module=MODULE):
    release(world, version, module)
    world.pull("athens", world.pass_time(70))
    last = athens(world).outcomes["web@athens"][-1]
    return last.result, last.reason, last.site_status


@pytest.mark.parametrize("status", [500, 503])
def test_a_server_error_fails_a_first_release_and_its_promotion(world, site, status):
    world.write("assignments/sparta/web.yaml", "values: {web.name: other.example.org}\n")
    site.status, site.headers = status, {"Content-Type": "text/html"}
    assert lasting_outcome(world, "first") == ("failed", "site-failing", None)
    assert gitmesh("status", "web@athens", "--repo", str(world.mesh)).exit_code == 1
    assert Overview.of(collect_status(world.mesh)).states["web@athens"] == "failed"

    promote = ("image", "set", "web@sparta", "--from", "web@athens", "--dry-run", "--repo", str(world.mesh))
    assert gitmesh(*promote).exit_code == 3
    site.status = 200
    world.pull("athens", world.pass_time(60))
    assert gitmesh(*promote).exit_code == 0


def test_a_module_declares_another_status_or_path(world, site):
    site.status = 503
    assert lasting_outcome(world, "a", f"{MODULE}front-page: {{status: 503}}\n") == ("healthy", None, 503)
    site.status = 500
    assert lasting_outcome(world, "b", f"{MODULE}front-page: {{status: 503}}\n")[0] == "failed"
    site.status = 200
    assert lasting_outcome(world, "b", f"{MODULE}front-page: {{path: /v1}}\n") == ("healthy", None, None)
    assert site.requests[-1] == ("web.example.org", "/v1")


def test_an_outage_without_a_change_is_failed_only_while_it_lasts(world, site):
    def shown():
        (entry,) = run(world, "history", "web")["history"]
        return Overview.of(collect_status(world.mesh)).states["web@athens"], entry["outcome"]

    release(world, "good")
    site.status = 500
    pull_fully(world)
    assert athens(world).confirmed.copies["web@athens"].state == "unanswered"
    pull_fully(world)
    assert shown() == ("failed", "failed")
    site.status = 200
    pull_fully(world)
    assert shown() == ("healthy", "healthy")


def test_every_port_that_is_routed_or_can_be_called_is_requested(world, site):
    second = "  admin: {host: port, listens: 81}\n"
    second += "  panel: {module: route, as: panel, upstream: '${admin:address}'}\n"
    world.edit("assignments/athens/web.yaml", ["values", "panel.name"], "panel.example.org")
    release(
        world, "two", MODULE.replace("containers:", f"{second}containers:").replace("[http]", "[http, admin]")
    )
    assert {host for host, _ in site.requests} == {"web.example.org", "panel.example.org"}

    world.write("assignments/athens/web.yaml", "{}\n")
    site.status = 500
    private = MODULE.replace("  web: {module: route, upstream: '${http:address}'}\n", "")
    assert lasting_outcome(world, "private", private)[:2] == ("failed", "site-failing")
    assert site.requests[-1] == (f"localhost:{site.port}", "/")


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


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr("gitmesh.host.apply.front_pages.QUICK_PAGE_SECONDS", 0.02)
    return lambda seconds: monkeypatch.setattr("gitmesh.host.apply.front_pages.SLOW_PAGE_SECONDS", seconds)


def test_a_page_that_hangs_fails_without_delaying_every_pull(world, site, impatient, monkeypatch):
    def pull_after(seconds):
        slow.reset_mock()
        world.pull("athens", world.pass_time(seconds))
        return results(world)[-1], slow.call_count

    slow = Mock(wraps=front_pages.request_slow_page)
    monkeypatch.setattr(front_pages, "request_slow_page", slow)
    impatient(0.05)
    site.seconds = 0.2
    release(world, "hangs")
    assert [pull_after(each) for each in (20, 50, 60)] == [("unknown", 0), ("failed", 1), ("failed", 0)]
    impatient(30)
    assert [pull_after(each) for each in (600, 60)] == [("healthy", 1), ("healthy", 0)]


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


def test_a_first_version_that_fails_holds_its_replicas(world, site):
    spread(world, "replica")
    site.status = 500
    assert not roll_out(world, "first")
    site.status = 401
    assert rolls_on(world)


def test_a_page_that_starts_to_hang_holds_the_replicas(world, site, impatient):
    spread(world, "replica")
    assert roll_out(world, "first")
    impatient(0.05)
    site.seconds = 0.3
    assert not roll_out(world, "second")
    site.seconds = 0
    impatient(30)
    world.pass_time(600)
    assert rolls_on(world)


def test_a_lead_that_cannot_record_its_page_proves_nothing(world, monkeypatch):
    spread(world, "replica")
    assert roll_out(world, "first")
    monkeypatch.setattr("gitmesh.host.pull.steps.report.record_outcomes", Mock(side_effect=OSError))
    assert not roll_out(world, "second")


def test_a_mesh_that_awaits_its_upgrade_judges_only_changes(world, site):
    world.edit("mesh.yaml", ["gitmesh"], "0.7.0")
    release(world, "old")
    site.status = 500
    for _ in range(2):
        pull_fully(world, 70)
    assert results(world) == ["healthy"]
    assert lasting_outcome(world, "new")[0] == "failed"

    world.write("modules/web/module.yaml", MODULE % ("a" * 64, "new") + "front-page: {status: 500}\n")
    assert [each["code"] for each in run(world, "check")["refusals"]] == ["release-needed"]


def test_the_outcomes_of_the_previous_release_are_kept(world):
    release(world, "old")
    path = world.root("athens") / "var/lib/gitmesh/outcomes.json"
    log = json.loads(path.read_text())
    log["services"]["web"][0] |= {"served-path": "/", "site-failing-since": 1, "site-unanswered-at": 1}
    path.write_text(json.dumps(log))
    release(world, "new")
    assert results(world) == ["healthy", "healthy"]


@pytest.mark.parametrize(
    ("status", "is_error"), [(302, False), (404, False), (500, True), (501, False), (502, True), (503, True)]
)
def test_which_responses_are_errors(site, status, is_error):
    site.status = status
    response = probe_site(HttpCheck(site.port, "/", host="web.example.org"), "127.0.0.1", 5)
    assert FrontPage().is_error(response.status) is is_error


def test_a_closed_port_has_not_served(site):
    site.server.shutdown()
    site.server.server_close()
    page = HttpCheck(site.port, "/", host="web.example.org")
    assert probe_site(page, "127.0.0.1", 5).problem


@pytest.mark.parametrize(
    ("is_issued", "outcomes"), [(False, ["healthy", "failed", "healthy"]), (True, ["healthy"] * 3)]
)
def test_a_host_name_without_a_certificate_is_not_healthy(world, monkeypatch, is_issued, outcomes):
    def with_edge(root, declaration, conditions, served, approval):
        edges = (
            each.provides["route"] for each in declaration.assignments.values() if "route" in each.provides
        )
        names = {each.to: each.asks["name"] for edge in edges for each in edge.consumers}
        lacking = [to for to, name in names.items() if name in uncertified]
        wait = Condition("caddy@delphi", Reason.AWAITS_CERTIFICATE, "", Severity.OVERDUE, on="web@athens")
        record_certificates(root, declaration, [wait] if lacking else [], names.keys() - lacking, approval)

    def rename(name):
        world.edit("assignments/athens/web.yaml", ["values", "web.name"], name)
        release(world, "same")
        world.round()

    monkeypatch.setattr("gitmesh.host.pull.steps.report.record_certificates", with_edge)
    uncertified = {"new.example.org"}
    rename("old.example.org")
    rename("new.example.org")
    assert run(world, "history", "web")["history"][0]["reason"] == "awaits-certificate"
    if is_issued:
        uncertified.clear()
        world.pass_time(3600)
        world.round()
    rename("old.example.org")
    assert [each["outcome"] for each in run(world, "history", "web")["history"]] == outcomes


@pytest.mark.parametrize(
    ("health", "result"), [("", "healthy"), ("health: {http: {port: PORT, path: /}}, ", "failed")]
)
def test_a_private_port_must_speak_http_only_if_its_health_check_does(world, site, health, result):
    site.server.shutdown()
    site.server.server_close()
    world.write("assignments/athens/web.yaml", "{}\n")
    private = MODULE.replace("  web: {module: route, upstream: '${http:address}'}\n", "")
    health = health.replace("PORT", str(site.port))
    assert lasting_outcome(world, "grpc", private.replace("publish:", f"{health}publish:"))[0] == result
