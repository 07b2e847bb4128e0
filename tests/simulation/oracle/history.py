"""The claims of `history`, taken from its JSON. An unknown outcome is an error."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from tests.simulation.oracle.copies import Copy
from tests.simulation.oracle.effects import has_reverted_secret, lacks_certificate, why_not_run
from tests.simulation.oracle.intent import SERVICES, Commit
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.truth import EDGE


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
            if parts := new.parts_changed_since(old, service):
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
        # Excuse "secret entry": the vault delivers a secret apart, so only its own entry vouches for it.
        values = vars(intent.settings) if entry["event"] == "secret" else intent.settings.public
        yield from why_not_run(ledger, since, id_, values)
        if lacks_certificate(intent) and _was_routed(ledger, intent.host, commit.moment):
            yield Falsehood("no-certificate", f"{intent.host} has no certificate")
    elif outcome == "failed":
        yield from _false_failure(ledger, commit, id_, entry["reason"])
    else:
        assert outcome == "unknown", f"the oracle cannot read the outcome {outcome}"
        # Excuse "unknown outcome": only the newest entry of a settled mesh must have one.
        yield from [Falsehood("unknown", "the mesh has settled with it")] * is_due


def _was_routed(ledger: Ledger, host: str, since: int) -> bool:
    """Return whether the edge has reported while it served the name."""
    moments = (at for node, at in ledger.truth.reports if EDGE.endswith(node) and at >= since)
    return any(host in ledger.truth.moments[at].routes for at in moments)


def _false_failure(ledger: Ledger, commit: Commit, id_: str, reason: str) -> Iterator[Falsehood]:
    service = id_.partition("@")[0]
    if reason == "awaits-certificate":
        if not lacks_certificate(commit.services[service]):
            yield Falsehood("has-certificate", "its name gets a certificate")
    elif reason != "secret-rejected":
        yield from Copy(
            ledger, id_, ledger.truth.now + 1, commit.services[service].settings.public
        ).has_failed()
    elif not has_reverted_secret(ledger, service, commit):
        yield Falsehood("nothing-rejected", "no commit has brought back a secret")
