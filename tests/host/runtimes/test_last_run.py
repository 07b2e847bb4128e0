"""The output that is quoted from a unit's journal."""

from gitmesh.host.fill.redact import MASK, redact_lines
from gitmesh.host.runtimes import last_run
from gitmesh.trust.secret import Secret
from tests.host.runtimes.test_restart_log import START, exits


def writes(text, **fields):
    return {"CONTAINER_NAME": "a", "MESSAGE": text, **fields}


def test_a_secret_that_spans_two_entries_is_masked():
    parts = [writes("no login with open-", CONTAINER_PARTIAL_MESSAGE="true"), writes("sesame\n")]
    lines = last_run.health_from_journal([START, writes("a" * 9000), *parts, exits(1)], "a.service").lines
    assert redact_lines(lines, [Secret(b"open-sesame")]) == (f"no login with {MASK}",)


def test_the_failed_run_is_quoted_although_the_next_one_has_logged_a_lot(monkeypatch):
    entries = [START, writes("no database"), exits(1), START, *[writes("GET /")] * 500]
    monkeypatch.setattr(last_run, "run", lambda *_: None)
    monkeypatch.setattr(last_run, "query_journal", lambda count, *_: entries[-count:])
    assert last_run.last_run("a.service").lines == ("no database",)
