"""A failed run's output reaches `status` without secrets, and goes nowhere else."""

import json
from urllib.parse import quote, quote_plus

import jsonschema_rs
import pytest
from msgspec.structs import replace

from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.status.published import fetch_with_reports
from gitmesh.assess.findings import reported_findings
from gitmesh.assess.overview import Overview
from gitmesh.assess.watchlist import Watchlist
from gitmesh.assets import asset
from gitmesh.core.model.condition import Condition, Reason, with_start_times
from gitmesh.core.model.error_excerpt import OMITTED
from gitmesh.core.model.failed_run import FailedRun
from gitmesh.core.model.health import Health, HealthState
from gitmesh.host.fill.redact import redact_lines
from gitmesh.host.node.settings import SETTINGS_FILE
from gitmesh.host.pull.reporting.excerpts import MAX_REPORT_BYTES, MAX_SERVICE_BYTES, with_bounded_excerpts
from gitmesh.host.pull.reporting.metrics import write_metrics
from gitmesh.host.pull.reporting.summaries import change_counts
from gitmesh.host.pull.steps import apply
from gitmesh.host.runtimes import last_run
from gitmesh.host.runtimes.files import FilesRuntime
from gitmesh.host.runtimes.last_run import health_from_journal
from gitmesh.report.web.pages import SiteRenderer
from gitmesh.trust.secret import Secret
from tests.cli.mesh_setup import gitmesh
from tests.core.model.recorded_crashes import recorded
from tests.host.runtimes.journal_entries import journal_of
from tests.report.web.conftest import snapshot_of
from tests.world import World

pytestmark = pytest.mark.rule("C10")
PERSONAL = "order of Ann Canary"
WEB = """\
module: web
requires:
  key: {module: secret}
containers:
  web:
    image: docker.io/library/web:1@sha256:%s
    env: {GREETING: %s, KEY: {file: '${key:value}'}}
"""
NIGHTLY = """\
jobs:
  nightly: {at: daily, in: web, command: [export]}
"""


class CrashingRuntime(FilesRuntime):
    """The version with the greeting `bad` prints its secret, and then fails like Rails."""

    secret = ""

    def health(self, filled, container):
        if filled.containers[container].env.get("GREETING") != "bad":
            return Health(HealthState.HEALTHY)
        CrashingRuntime.secret = key = filled.containers[container].files["/run/secrets/key"].blob().decode()
        output = [PERSONAL, f"using {key}", "\x1b[2J\x07", *["loading"] * 99, *recorded("ruby-boot")]
        return health_from_journal(journal_of(output), "hellas.web.web.service")


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(apply, "create_runtime", lambda root, *_: CrashingRuntime(root))
    made = World.begin(tmp_path)
    monkeypatch.setattr("time.time", lambda: made.now)
    made.write("assignments/athens/web.yaml", "")
    return made


def release(world, greeting=None):
    if greeting:
        world.write("modules/web/module.yaml", WEB % ("a" * 64, greeting))
    world.commit_push()
    assert world.deploy().refusals == ()
    world.pull("delphi")  # the vault generates the secret
    world.pull("athens", world.pass_time(150))
    return world.pull("athens", world.pass_time(150))


def roll_back(world, **settings):
    for key, value in settings.items():
        world.edit("mesh.yaml", [key], value)
    release(world, "good")
    return release(world, "bad")


def last_report(world):
    return fetch_with_reports(world.mesh, None).last_report("athens")


def reported_rollback(world):
    return next(each for each in last_report(world).conditions if each.reason is Reason.ROLLED_BACK)


@pytest.mark.integration
@pytest.mark.in_process_git
def test_only_the_status_of_a_service_shows_its_excerpt(world, tmp_path, monkeypatch):
    monkeypatch.delenv("CI", raising=False)
    pulled = roll_back(world, **{"error-excerpts": True})
    report = last_report(world)
    assert PERSONAL in str(report) and CrashingRuntime.secret not in str(report)

    text = gitmesh("status", "web", "--repo", world.mesh).stdout
    assert PERSONAL in text and "(KeyError)" in text and OMITTED in text and "\x1b" not in text
    document = json.loads(gitmesh("status", "web", "--format", "json", "--repo", world.mesh).stdout)
    jsonschema_rs.validate(json.loads((asset("schemas") / "status.json").read_text()), document)
    (cause,) = document["causes"]
    assert cause["run"]["excerpt"][0] == PERSONAL and all(map(str.isprintable, cause["run"]["excerpt"]))
    assert any("--container web --since @1800000000.000000 --until" in each for each in cause["commands"])

    waited = gitmesh("sync", "web", "--repo", world.mesh)
    assert waited.exit_code == 1 and PERSONAL in waited.stdout
    monkeypatch.setenv("CI", "true")
    waited = gitmesh("sync", "web", "--repo", world.mesh)
    assert "KeyError" in waited.stdout and PERSONAL not in waited.output

    alerts = list(reported_findings(Overview.of(collect_status(world.mesh)), Watchlist(), "delphi"))
    write_metrics(tmp_path / "metrics", pulled, 0, world.now)
    page = SiteRenderer(snapshot_of(world)).render("services/web@athens.html").decode()
    whole_mesh = gitmesh("status", "--repo", world.mesh).stdout
    for shown in (str(alerts), page, whole_mesh):
        assert "KeyError" in shown and PERSONAL not in shown
    assert PERSONAL not in (tmp_path / "metrics").read_text()

    world.pull("athens", world.pass_time(60))
    assert last_report(world).seq == report.seq

    world.edit("mesh.yaml", ["error-excerpts"], False)
    release(world)
    assert reported_rollback(world).run and PERSONAL not in str(last_report(world))
    assert "error-excerpts: true" in gitmesh("status", "web", "--repo", world.mesh).stdout

    (world.root("athens") / SETTINGS_FILE).write_text("last-lines: off\n")
    world.pull("athens", world.pass_time(60))
    assert "KeyError" not in str(last_report(world))


@pytest.mark.integration
@pytest.mark.in_process_git
def test_a_scheduled_job_is_quoted_once_the_setting_is_on_which_restarts_nothing(world, monkeypatch):
    unit = "hellas.web.nightly.job.service"
    entries = journal_of([PERSONAL, *["loading"] * 99, *recorded("ruby-boot")])
    monkeypatch.setattr(last_run, "_read_journal", lambda _: entries)
    monkeypatch.setattr(CrashingRuntime, "failed_jobs", lambda _, each: dict.fromkeys(each.jobs, "exited"))
    monkeypatch.setattr(CrashingRuntime, "job_output", lambda *_: last_run.job_output(unit))
    world.write("modules/web/module.yaml", WEB % ("a" * 64, "good") + NIGHTLY)
    release(world)
    assert "KeyError" in str(last_report(world)) and PERSONAL not in str(last_report(world))

    world.edit("mesh.yaml", ["error-excerpts"], True)
    world.commit_push()
    world.deploy()
    pulled = world.pull("athens", world.pass_time(60))
    assert pulled.outcomes and not any(map(change_counts, pulled.outcomes))
    text = gitmesh("status", "web", "--repo", world.mesh).stdout
    assert PERSONAL in text and "--container nightly --since" in text


@pytest.mark.integration
@pytest.mark.in_process_git
def test_a_secret_of_the_previous_deployment_is_masked(world, monkeypatch):
    monkeypatch.setattr("gitmesh.host.fill.redact._mask_likely_secrets", str)  # as for a plain word
    monkeypatch.setattr("gitmesh.credentials.masking.mask_credentials", lambda text, **_: text)
    roll_back(world)
    output = health_from_journal(journal_of([f"refused {CrashingRuntime.secret}"]), "hellas.web.web.service")
    healthy = Health(HealthState.HEALTHY)
    monkeypatch.setattr(CrashingRuntime, "health", lambda _, __, name: output if name == "web" else healthy)
    world.write("modules/web/module.yaml", (WEB % ("a" * 64, "good")).replace("key", "other"))
    world.commit_push()
    world.deploy()
    pulled = world.pull("delphi"), world.pull("athens", world.pass_time(60))
    assert "refused *" in str(pulled[1].conditions) and CrashingRuntime.secret not in str(last_report(world))


def test_secrets_are_masked_in_every_form_and_wherever_a_line_is_cut():
    secret = "can ary/p@ss"
    key = ["-----BEGIN PRIVATE KEY-----", "canaryMIIE", "-----END PRIVATE KEY-----"]
    lines = [
        f"postgres://shop:{quote(secret, safe='')}@db/shop",
        f"/?q={quote_plus(secret)} /{quote(secret)}",
        *("canary one", "canary two", *key, "canary/" * 9),
        "curl -u ann:canary https://example.org",
        "posting to https://hooks.slack.com/services/canary",
        *(f"{'x ' * count}{secret}{' x' * count}" for count in (45, 95, 240, 490)),
        *(f"{'x ' * count}password: {'x ' * count}canary" for count in (600, 6000)),
        f"{'x ' * 40}{secret}{' x' * 6000}",
    ]
    masked = redact_lines(lines, [Secret(secret), Secret("canary one\ncanary two")])
    assert [each for each in masked if "can" in each or "ary" in each] == []


def failure(subject, excerpt, at=0, reason=Reason.JOB_FAILED):
    return Condition(subject, reason, "failed", run=FailedRun("job", at, at + 1, tuple(excerpt)))


def test_excerpts_are_bounded_per_service_and_report_and_keep_their_error():
    output = [f"{number} {'é' * 190}" for number in range(60)]
    output[30] = "FATAL: no space"

    def size(subjects):
        bounded = with_bounded_excerpts([failure(each, output) for each in subjects])
        assert all(output[30] in each.excerpt and OMITTED in each.excerpt for each in bounded)
        return sum(len(line.encode()) for each in bounded for line in each.excerpt)

    assert size(["web@athens"] * 3) <= MAX_SERVICE_BYTES
    assert size(f"web{number}@athens" for number in range(20)) <= MAX_REPORT_BYTES


@pytest.mark.parametrize(
    ("reason", "later", "is_news"),
    [
        (Reason.JOB_FAILED, "12:05 #<Job:0x7fb2> failed", False),
        (Reason.JOB_FAILED, "12:05 no space", True),
        (Reason.UNHEALTHY, "GET /about", False),
        (Reason.RELEASE_FAILED, "12:05 #<Job:0x7fb2> failed", True),
    ],
)
def test_repeated_output_does_not_change_the_report(reason, later, is_news):
    first = failure("web@athens", ["12:00 #<Job:0x7fa1> failed"], 0, reason)
    second = failure("web@athens", [later], 300, reason)
    assert with_start_times([second], [first], 1000)[0].run == (second if is_news else first).run
    switched_off = replace(first, run=replace(first.run, excerpt=()))
    assert with_start_times([second], [switched_off], 1000)[0].run == second.run
