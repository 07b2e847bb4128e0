"""The output that is quoted from a unit's journal."""

from types import SimpleNamespace
from unittest.mock import Mock

from gitmesh.app.services import inspect
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Declaration
from gitmesh.core.model.error_excerpt import OMITTED
from gitmesh.host.fill.redact import MASK, redact_lines
from gitmesh.host.runtimes import last_run
from gitmesh.host.runtimes.podman.health_prober import HealthProber
from gitmesh.trust.secret import Secret
from tests.host.runtimes.journal_entries import journal_of, writes
from tests.host.runtimes.test_restart_log import START, exits


def test_a_secret_that_spans_two_entries_is_masked():
    parts = [writes("no login with open-", CONTAINER_PARTIAL_MESSAGE="true"), writes("sesame\n")]
    lines = last_run.health_from_journal([START, *parts, exits(1)], "a.service").lines
    assert redact_lines(lines, [Secret(b"open-sesame")]) == (f"no login with {MASK}",)


def test_a_long_line_is_cut_after_its_secrets_are_masked():
    secret = "open sesame " * 1000
    entries = journal_of([f"SQLError: login {secret}failed in {'row ' * 5000}"])
    (line,) = redact_lines(last_run.health_from_journal(entries, "a.service").run.excerpt, [Secret(secret)])
    assert line.startswith(f"SQLError: login {MASK} failed in row")


def test_the_failed_run_is_quoted_although_the_next_one_has_logged_a_lot(monkeypatch):
    entries = [START, writes("no database"), exits(1), START, *[writes("GET /")] * 500]
    monkeypatch.setattr(last_run, "run", lambda *_: None)
    monkeypatch.setattr(last_run, "query_journal", lambda count, *_: entries[-count:])
    assert last_run.last_run("a.service").lines == ("no database",)


def test_a_huge_output_is_read_only_at_its_ends_and_no_line_is_quoted_in_part(monkeypatch):
    entries, counts = journal_of(["booting", *["x" * 140_000] * 3000, "sesame", *["bye"] * 198]), []
    entries[-201]["CONTAINER_PARTIAL_MESSAGE"] = "true"
    entries[-200]["MESSAGE"] = "sesame, the cause of the error"

    def query(count, *matches):
        counts.append(count)
        if matches[0].startswith("--cursor"):
            return entries[:count]
        return entries[:1] if matches[0] == "_PID=1" else entries[-count:]

    monkeypatch.setattr(last_run, "run", lambda *_: None)
    monkeypatch.setattr(last_run, "query_journal", query)
    excerpt = last_run.last_run("a.service").run.excerpt
    assert excerpt[0] == "booting" and set(excerpt) == {"booting", OMITTED, "bye"} and sum(counts) < 300


def test_a_container_that_never_becomes_healthy_has_an_excerpt_but_no_summary(monkeypatch):
    entries = [START, writes("earlier"), exits(1), *journal_of(["waiting for the database"])[:-1]]
    monkeypatch.setattr(last_run, "_read_journal", lambda _: entries)
    owner = Mock(service=lambda *_: "hellas.shop.web.service")
    containers = Mock(find_running=lambda *_: Mock(since=0, tried="unhealthy"))
    filled = Mock(containers={"web": SimpleNamespace(spec=ContainerSpec("shop"))}, jobs={})
    health = HealthProber(Mock(), owner, Mock(restarts=lambda _: 0), containers).health(filled, "web")
    assert (health.lines, health.run.container) == ((), "web")
    assert health.run.excerpt == ("waiting for the database",)


def test_logs_selects_one_slot_of_a_start_first_container(monkeypatch):
    spec = AssignmentSpec("shop", containers={"web": ContainerSpec("shop", plain={"update": "start-first"})})
    declaration = Declaration("id", "hellas", "athens", "", "", assignments={"shop@athens": spec})
    monkeypatch.setattr(inspect, "local_assignment", lambda *_: (declaration, "shop@athens"))
    matches = inspect.service_journal_matches(None, "shop", "web_b")
    assert matches == last_run.journal_matches(["hellas.shop.web_b"])
