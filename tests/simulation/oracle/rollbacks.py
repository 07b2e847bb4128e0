"""`rollback` undoes a service's last change and nothing else, or refuses and says what to do."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tests.simulation.oracle.effects import has_failed, served_since
from tests.simulation.oracle.intent import Commit
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.outages import names_outage

_NOT_CHANGES = ("is_stopped", "rotations")
"""A stopped service stays stopped, and a rotation changes no configuration."""
_REPAIR = re.compile(r"\bgit |\bgitmesh (?!explain|history|list|logs|show|status)| --to ")


def check_rollback(ledger: Ledger, service: str, base: Commit, result: Commit, document: dict) -> None:
    """Judge the commit `result` of a rollback that was drafted when main was at `base`."""
    if ledger.main.parent_of(result).services[service] == base.services[service]:  # or a teammate was faster
        claim = f"rollback of {service} made commit {result.number}"
        ledger.judge(Check.ROLLBACK, claim, _falsehoods(ledger, service, result, document["rollback"]))


def check_refusal(ledger: Ledger, service: str, base: Commit, document: dict, errors: str) -> None:
    """Judge a rollback that has changed nothing. It needs no advice if there is nothing to undo."""
    error, last = document.get("error") or {}, _last_change(ledger, service, base)
    text = " ".join(
        [error.get("message", ""), error.get("command") or "", *document.get("notes", ()), errors]
    )
    is_new = not (last.number and ledger.main.parent_of(last).services[service].lead)
    has_advice = document.get("refusals") or _REPAIR.search(text)
    is_excused = is_new or has_advice or names_outage(ledger, text, base.moment)
    falsehoods = [] if is_excused else [Falsehood("no-advice", f"it only says {text!r}")]
    ledger.judge(
        Check.ROLLBACK_REFUSAL, f"rollback did not undo commit {last.number} of {service}", falsehoods
    )


def _last_change(ledger: Ledger, service: str, until: Commit) -> Commit:
    while until.number and not _changed_parts(ledger, service, until):
        until = ledger.main.parent_of(until)
    return until


def _changed_parts(ledger: Ledger, service: str, commit: Commit) -> set[str]:
    old = ledger.main.parent_of(commit).services[service]
    return {*commit.services[service].changed_parts(old)} - {*_NOT_CHANGES}


def _falsehoods(ledger: Ledger, service: str, result: Commit, stated: dict) -> Iterator[Falsehood]:
    main, current = ledger.main, ledger.main.parent_of(result)
    before, after = current.services[service], result.services[service]
    last, target = _last_change(ledger, service, current), main.find(stated["to"]).services[service]
    due, undone = _changed_parts(ledger, service, last), {*after.changed_parts(before)}
    if "provider" in due | undone:  # it gets that provider's present value
        due, undone = due - {"api"}, undone - {"api"}
    yield from _false_statements(ledger, service, result, stated)
    for part in sorted(undone):
        if part in _NOT_CHANGES or after.parts[part] != target.parts[part]:
            yield Falsehood("invented", f"the commit that it names has another {part}")
    # It may go further back if the previous configuration is not known to work, and it may not know.
    previous = main.parent_of(last)
    may_skip = stated["skipped"] or stated["unconfirmed"] or not _has_served(ledger, service, previous)
    goal = target if may_skip else previous.services[service]
    kept = sorted(part for part in due if after.parts[part] != goal.parts[part])
    yield from (Falsehood(f"keeps-{part}", f"the {part} of commit {last.number} stays") for part in kept)
    if undone - due and not (kept or may_skip):
        yield Falsehood("too-far", f"it also undoes the earlier {sorted(undone - due)}")


def _false_statements(ledger: Ledger, service: str, result: Commit, stated: dict) -> Iterator[Falsehood]:
    others = {each.partition("@")[0] for each in stated["others"]}
    for other in sorted({*ledger.main.changed_services(result)} - {service, *others}):
        yield Falsehood("other-service", f"it also changes {other}, without saying so")
    for commit in (ledger.main.find(each["commit"]) for each in stated["skipped"]):
        since = ledger.main.last_change(service, commit).moment
        if not has_failed(ledger, commit, service, since=since):
            yield Falsehood("nothing-failed", f"it skips commit {commit.number}, which has not failed")


def _has_served(ledger: Ledger, service: str, commit: Commit) -> bool:
    intent, since = commit.services[service], ledger.main.last_change(service, commit).moment
    was_deployed = any(each.services[service] == intent for each in ledger.main.deployed())
    served = served_since(ledger, since, f"{service}@{intent.lead}")
    return was_deployed and any(each.answers and each.settings == intent.settings for each in served)
