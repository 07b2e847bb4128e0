"""`rollback` returns to the last configuration that worked and names what it undoes, or refuses."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from tests.simulation.oracle.effects import has_failed, is_held_up, lacks_certificate
from tests.simulation.oracle.intent import Commit, Intent
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.outages import names_outage, nodes_named_in
from tests.simulation.oracle.truth import Moment

_NOT_CHANGES = ("is_stopped", "rotations")
_REPAIR = re.compile(r"\bgit |\bgitmesh (?!explain|history|list|logs|show|status)| --to ")


def check_rollback(
    ledger: Ledger,
    service: str,
    base: Commit,
    result: Commit,
    document: dict,
    *,
    has_target: bool,
    errors: str = "",
) -> None:
    """Judge the commit `result` of a rollback that was drafted when main was at `base`."""
    # Excuse "faster teammate": after another change of the service, its last change is not the drafted one.
    if ledger.main.parent_of(result).services[service] != base.services[service]:
        return
    stated, last = document["rollback"], _last_change(ledger, service, base)
    before, announced = ledger.main.parent_of(last), set[str]()
    # Excuse "kept secret": with `--to`, it may advise `hand` instead of refusing.
    if has_target and any("gitmesh hand " in each for each in stated["warnings"]):
        announced.add("secret")
    # Excuse "passed move": it may stay if the rollback names the former node, on which nothing worked either.
    if before.services[service].lead in nodes_named_in(errors) and not _has_served(ledger, service, before):
        announced |= {"lead", "replicas"}
    # Excuse "broken consumer": its advice leads `--to` the last values with which it worked.
    is_aimed = has_target and not all(
        _has_served(ledger, each, before) for each in before.consumers_of(service)
    )
    may_skip = is_aimed or _may_skip(ledger, service, last, stated)
    falsehoods = _falsehoods(ledger, service, result, stated, announced, may_skip=may_skip)
    ledger.judge(Check.ROLLBACK, f"rollback of {service} made commit {result.number}", falsehoods)


def check_refusal(ledger: Ledger, service: str, base: Commit, document: dict, errors: str) -> None:
    """Judge a rollback that has changed nothing."""
    error, last = document.get("error") or {}, _last_change(ledger, service, base)
    text = " ".join(
        [error.get("message", ""), error.get("command") or "", *document.get("notes", ()), errors]
    )
    # Excuse "nothing to undo": a new service needs no advice.
    is_new = not (last.number and ledger.main.parent_of(last).services[service].lead)
    has_advice = document.get("refusals") or _REPAIR.search(text)
    # Excuse "outage": then the advice is to try again.
    is_excused = is_new or has_advice or names_outage(ledger, text, base.moment)
    falsehoods = [] if is_excused else [Falsehood("no-advice", f"it only says {text!r}")]
    ledger.judge(
        Check.ROLLBACK_REFUSAL, f"rollback did not undo commit {last.number} of {service}", falsehoods
    )


def _last_change(ledger: Ledger, service: str, until: Commit) -> Commit:
    # Excuse "void change": a change and its reversal are none if no deployment had them.
    while until.number and not _changed_parts(ledger, service, until):
        until = ledger.main.parent_of(until)
    earlier = [each for each in ledger.main.deployed() if each.number < until.number]
    is_void = earlier and earlier[-1].services[service] == until.services[service]
    return _last_change(ledger, service, earlier[-1]) if is_void else until


def _changed_parts(ledger: Ledger, service: str, commit: Commit) -> set[str]:
    # Excuse "stop": a stopped service stays stopped, and a rotation changes no configuration.
    return commit.parts_changed_since(ledger.main.parent_of(commit), service) - {*_NOT_CHANGES}


def _falsehoods(
    ledger: Ledger, service: str, result: Commit, stated: dict, announced: set[str], *, may_skip: bool
) -> Iterator[Falsehood]:
    main, current = ledger.main, ledger.main.parent_of(result)
    after = result.services[service]
    last, target = _last_change(ledger, service, current), main.find(stated["to"]).services[service]
    # Excuse "swapped lead": a move to a replica's node swaps the two, and stays.
    if after.lead in target.replicas:
        target = replace(target, replicas=tuple(sorted({*target.nodes} - {after.lead})))
    due, undone = _changed_parts(ledger, service, last), result.parts_changed_since(current, service)
    # Excuse "other provider": the service gets that provider's present value.
    if "provider" in due | undone:
        due, undone = due - {"api"}, undone - {"api"}
    yield from _false_statements(ledger, service, result, stated)
    for part in sorted(undone):
        if part in _NOT_CHANGES or after.parts[part] != target.parts[part]:
            yield Falsehood("invented", f"the commit that it names has another {part}")
    goal = target if may_skip else main.parent_of(last).services[service]
    kept = sorted(part for part in due - announced if after.parts[part] != goal.parts[part])
    yield from (Falsehood(f"keeps-{part}", f"the {part} of commit {last.number} stays") for part in kept)
    if (earlier := undone - due) and not (kept or may_skip):
        yield Falsehood("too-far", f"it also undoes the earlier {sorted(earlier)}")
    yield from _unnamed_changes(ledger, service, result, stated)


def _may_skip(ledger: Ledger, service: str, last: Commit, stated: dict) -> bool:
    previous = ledger.main.parent_of(last)
    # Excuse "unconfirmed": the history shows a configuration as healthy only after a report.
    is_unknown = stated["unconfirmed"] and not _was_reported(ledger, service, previous, until=last.moment)
    # Excuse "never served": nor does it show one as healthy that has not worked.
    return bool(is_unknown or not _has_served(ledger, service, previous))


def _was_reported(ledger: Ledger, service: str, commit: Commit, *, until: int) -> bool:
    """A node needs one pull to see that a container is healthy, and at most one more to request its page."""
    intent, since = commit.services[service], ledger.main.last_change(service, commit).moment
    moments = (at for node, at in ledger.truth.reports if node == intent.lead and since < at <= until)
    return sum(_works_as_asked(ledger.truth.moments[at], service, intent) for at in moments) >= 2


def _unnamed_changes(ledger: Ledger, service: str, result: Commit, stated: dict) -> Iterator[Falsehood]:
    """The plan names the commit that set each of the service's own values that it replaces."""
    main, named = ledger.main, {each["id"] for each in stated["undone"]}
    since = main.commits[main.find(stated["to"]).number + 1 : result.number]
    for part in sorted(
        _changed_parts(ledger, service, result) & {"title", "version", "host", "serves", "template"}
    ):
        setters = [each for each in since if part in _changed_parts(ledger, service, each)]
        if setters and setters[-1].id not in named:
            yield Falsehood(
                "unnamed", f"it undoes the {part} of commit {setters[-1].number} without saying so"
            )


def _false_statements(ledger: Ledger, service: str, result: Commit, stated: dict) -> Iterator[Falsehood]:
    others = {each.partition("@")[0] for each in stated["others"]}
    for other in sorted({*ledger.main.changed_services(result)} - {service, *others}):
        yield Falsehood("other-service", f"it also changes {other}, without saying so")
    for commit in (ledger.main.find(each["commit"]) for each in stated["skipped"]):
        since = ledger.main.last_change(service, commit).moment
        if not (has_failed(ledger, commit, service, since=since) or is_held_up(ledger, commit, service)):
            yield Falsehood("nothing-failed", f"it skips commit {commit.number}, which has not failed")


def _has_served(ledger: Ledger, service: str, commit: Commit) -> bool:
    """A commit that was deployed only together with its successor is no step of the history."""
    intent, change = commit.services[service], ledger.main.last_change(service, commit)
    was_deployed = any(change.number <= each.number <= commit.number for each in ledger.main.deployed())
    moments = ledger.truth.moments[change.moment :]
    return was_deployed and any(_works_as_asked(each, service, intent) for each in moments)


def _works_as_asked(moment: Moment, service: str, intent: Intent) -> bool:
    copy = f"{service}@{intent.lead}"
    return (
        moment.works(copy)
        and moment.serving[copy].settings == intent.settings
        and not lacks_certificate(intent)
    )
