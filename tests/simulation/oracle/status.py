"""The claims of `status` and `history`, taken from their JSON. An unknown state or outcome is an error."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import pairwise

from tests.simulation.oracle.copies import Copy, Statement
from tests.simulation.oracle.effects import (
    failures_since,
    has_failed,
    has_reverted_secret,
    has_values,
    lacks_certificate,
    served_since,
    unmet_intent,
    was_off,
    why_not_run,
)
from tests.simulation.oracle.intent import SERVICES, Commit
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.outages import names_outage
from tests.simulation.oracle.status_fields import unlisted_fields

SILENT_SECONDS = 2 * 3600
"""A node reports every hour, so nobody may vouch for one that has been silent this long."""


def _is_failing(copy: Copy) -> Iterator[Falsehood]:
    """A node keeps reporting a configuration that it has given up, but only while that is asked for."""
    given_up = (each for each in failures_since(copy.ledger, 0) if has_values(each, copy.new))
    broken = (each for each in copy.ledger.truth.started_since(copy.since) if each.is_broken)
    if all(each.copy != copy.id for each in (*given_up, *broken)):
        yield Falsehood("nothing-failed", f"{copy.id} has not failed with {dict(copy.new)}")


_STATES: dict[str, Statement] = {
    "applied": Copy.runs_change,
    "stopped": Copy.is_gone,
    **dict.fromkeys(("failed", "rolled-back"), _is_failing),
    **dict.fromkeys(
        ("starting", "held", "waiting", "paused", "stale", "behind", "unknown"), Copy.is_unconfirmed
    ),
}


def check_status(ledger: Ledger, status: dict) -> None:
    """Judge the status of the whole mesh, which has just been read."""
    check_status_facts(ledger, status, ledger.truth.reported)
    if not (status["causes"] or status["wrong"] or status["warning"]):
        truth, tip = ledger.truth, ledger.main.tip
        unmet = [each for service in SERVICES for each in unmet_intent(ledger, tip, service, truth.reported)]
        silent = [node for node, seconds in truth.silence.items() if seconds > SILENT_SECONDS]
        unmet += [Falsehood("stale", f"{each} has not reported for hours") for each in silent]
        ledger.judge(Check.STATUS_HEALTHY, f"status says {status['summary']!r}", unmet)


def check_status_facts(ledger: Ledger, status: dict, reported: Mapping[str, int]) -> None:
    """Judge what a status, or a selection from it, says about single copies.

    Each node's report is at least as new as its moment in `reported`.
    """
    ledger.judge(Check.STATUS_FACTS, "status has a new field", unlisted_fields(status))
    deployed = ledger.main.find(status["commit"])
    for node in status["nodes"]:
        for id_, entry in node["assignments"].items():
            if node["deploy"] == status["deploy"] and id_.partition("@")[0] in SERVICES:
                copy = as_deployed(ledger, deployed, id_)
                since = max(copy.since, reported[node["node"]])
                falsehoods = _STATES[entry["state"]](replace(copy, since=since))
                ledger.judge(Check.STATUS_FACTS, f"status calls {id_} {entry['state']}", falsehoods)
    for id_ in (id_ for each in status.get("replicated", ()) for id_ in each["serving"]):
        ledger.judge(Check.STATUS_FACTS, f"status counts {id_} as serving", _never_started(ledger, id_))
    for cause in status["causes"]:
        if cause["severity"] == "failed":
            ledger.judge(
                Check.STATUS_FAILURE, f"status says {cause['text']!r}", _false_failure(ledger, cause)
            )


def as_deployed(ledger: Ledger, deployed: Commit, id_: str) -> Copy:
    """Return the copy since it was first asked to be as `deployed`. A node may skip the commits between."""
    service = id_.partition("@")[0]

    def asked(commit: Commit) -> tuple:
        return commit.services[service].settings.public, commit.services[service].is_stopped

    first = next(each for each in ledger.main.commits if asked(each) == asked(deployed))
    return Copy(ledger, id_, first.moment, deployed.services[service].settings.public)


def _never_started(ledger: Ledger, id_: str) -> Iterator[Falsehood]:
    """A paused node looks at no containers, so its confirmation may be older than its report."""
    if not any(each.is_alive for each in served_since(ledger, 0, id_)):
        yield Falsehood("never-served", "it has never run")


def _false_failure(ledger: Ledger, cause: dict) -> Iterator[Falsehood]:
    """A report may be old, so any failure of its subject, or any outage that it names, counts."""
    subject, commits = cause["subject"].partition("@")[0], ledger.main.commits
    failed = {each.service for each in failures_since(ledger, 0)}
    if any(lacks_certificate(intent) for each in commits for intent in each.services.values()):
        failed.add("caddy")
    if any(each.is_refused for each in commits):
        failed.add("main")
    if cause["reason"] == "site-failing" and was_off(ledger, 0, cause["subject"]):
        failed.add(subject)
    if cause["reason"] == "secret-rejected" and has_reverted_secret(ledger, subject):
        failed.add(subject)
    if subject not in failed and not names_outage(ledger, json.dumps(cause), 0, or_idle_node=True):
        yield Falsehood("nothing-failed", f"{cause['subject']} has never failed")


def check_history(ledger: Ledger, entries: list[dict], *, is_settled: bool) -> None:
    """Each outcome is true, and each deployment that changed a service is listed."""
    listed = set()
    for entry in entries:
        id_, commit = entry["service"], ledger.main.find(entry["commit"])
        if (service := id_.partition("@")[0]) in SERVICES:
            is_due = is_settled and all(name != service for name, _ in listed)  # the newest comes first
            listed.add((service, commit.number))
            claim = f"history calls {id_} {entry['outcome']} at commit {commit.number}"
            ledger.judge(Check.HISTORY_OUTCOME, claim, _false_outcome(ledger, commit, entry, is_due=is_due))
    for old, new in pairwise(ledger.main.deployed()):
        for service in SERVICES:
            # A provider's value changes how its consumers run, and not the provider itself.
            if parts := {*new.services[service].changed_parts(old.services[service])} - {"serves"}:
                omitted = () if (service, new.number) in listed else sorted(parts)
                falsehoods = (Falsehood(each, f"commit {new.number} changed its {each}") for each in omitted)
                ledger.judge(Check.HISTORY_COMPLETE, f"history has no entry for {service}", falsehoods)


def _false_outcome(ledger: Ledger, commit: Commit, entry: dict, *, is_due: bool) -> Iterator[Falsehood]:
    id_, outcome = entry["service"], entry["outcome"]
    service, _, node = id_.partition("@")
    intent, since = commit.services[service], ledger.main.last_change(service, commit).moment
    asked = "removed" if node not in intent.nodes else "stopped" if intent.is_stopped else ""
    if asked or outcome in ("removed", "stopped"):
        yield from [Falsehood("wrong-state", f"that commit has it {asked or 'running'}")] * (outcome != asked)
        return
    if entry["version"] != intent.settings.version:
        yield Falsehood("wrong-version", f"that commit has version {intent.settings.version}")
    if outcome == "healthy":
        values = vars(intent.settings) if entry["event"] == "secret" else intent.settings.public
        yield from why_not_run(ledger, since, id_, values)
    elif outcome == "failed":
        has_broken = any(each.service == service for each in failures_since(ledger, since))
        has_broken |= entry["reason"] == "secret-rejected" and has_reverted_secret(ledger, service, commit)
        if not (has_broken or has_failed(ledger, commit, service, since=since)):
            yield Falsehood("nothing-failed", "it has not failed since")
    else:
        assert outcome == "unknown", f"the oracle cannot read the outcome {outcome}"
        yield from [Falsehood("unknown", "the mesh has settled with it")] * is_due
