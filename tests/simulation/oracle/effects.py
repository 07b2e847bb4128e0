"""Whether a change has taken effect, and whether it may have caused a failure.

Here, in comments.py and in commands.py, each exception to a check's plain rule has an `Excuse` comment. Its
name is that of a planted lie in test_comment_lies.py.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace
from itertools import groupby

from tests.simulation.oracle.intent import PREVIEW, Commit, Intent
from tests.simulation.oracle.ledger import Falsehood, Ledger
from tests.simulation.oracle.truth import NO_CERTIFICATE, NODES, Container, Moment

_CALLER, _OF_ADDRESS = "caller", {"lead", "replicas", "host"}
"""The service that calls `shop`, and the parts of `shop` that decide the address which it gets."""
OF_PAGES = ("page-fails", "breaks-caller")
"""The kinds of falsehood about a container that runs."""
Values = Mapping[str, str]
"""Some of a container's settings, by name."""


def has_values(container: Container, values: Values) -> bool:
    return all(getattr(container.settings, name) == value for name, value in values.items())


def ever(ledger: Ledger, since: int, holds: Callable[[Moment], object]) -> bool:
    return any(map(holds, ledger.truth.moments[since:]))


def served_since(ledger: Ledger, since: int, copy: str) -> list[Container]:
    """Return the containers that have had the copy's ports at or after the moment `since`."""
    found = (each.serving.get(copy) for each in ledger.truth.moments[since:])
    return [each for each in dict.fromkeys(found) if each]


def changed_values(ledger: Ledger, commit: Commit, service: str) -> Values:
    """Return the settings that the commit has changed. A new service has no earlier ones to differ from."""
    old, new = ledger.main.parent_of(commit).services[service], commit.services[service]
    if not (old.lead and new.lead):
        return {}
    return {name: value for name, value in vars(new.settings).items() if getattr(old.settings, name) != value}


# --- Success ---


def why_not_run(ledger: Ledger, since: int, copy: str, values: Values) -> Iterator[Falsehood]:
    """Yield why the copy has not worked with `values` since that moment."""
    matching = [each for each in served_since(ledger, since, copy) if has_values(each, values)]
    alive, described = [each for each in matching if each.is_alive], f"{copy} with {dict(values)}"
    if not alive:
        failures = (each for each in failures_since(ledger, since) if each.copy == copy)
        has_failed = any(has_values(each, values) for each in failures)
        yield (
            Falsehood("failed", f"{described} failed")
            if has_failed
            else _never_served(ledger, since, copy, values)
        )
    elif not (answered := _moments_of_answer(ledger, since, copy, values)):
        yield Falsehood("page-fails", f"the front page of {described} never answered")
    elif all(_breaks_caller(ledger, each, copy) for each in answered):
        yield Falsehood("breaks-caller", f"{described} broke the front page of its caller")


def _never_served(ledger: Ledger, since: int, copy: str, values: Values) -> Falsehood:
    """Tell a secret that has not arrived, or was reverted, from a change that never began."""
    others = {name: value for name, value in values.items() if name != "secret"}
    kind = "not-started"
    if others != values and any(has_values(each, others) for each in served_since(ledger, since, copy)):
        secrets = [each.services[copy.partition("@")[0]].settings.secret for each in ledger.main.commits]
        is_reverted = [secret for secret, _ in groupby(secrets)].count(values["secret"]) > 1
        kind = "secret-reverted" if is_reverted else "secret-undelivered"
    return Falsehood(kind, f"{copy} never served with {dict(values)}")


def _moments_of_answer(ledger: Ledger, since: int, copy: str, values: Values) -> list[int]:
    moments = enumerate(ledger.truth.moments[since:], since)
    return [index for index, at in moments if at.page_answers(copy) and has_values(at.serving[copy], values)]


def _breaks_caller(ledger: Ledger, moment: int, copy: str) -> bool:
    truth = ledger.truth
    callers = [name for name, called in truth.moments[moment].broken_calls.items() if called.copy == copy]
    # Excuse "new caller": a page that no report has found working with the service fails by itself.
    reports = ((node, truth.moments[at]) for node, at in truth.reports if at <= moment)
    service = copy.partition("@")[0]
    earlier = ((node, at) for node, at in reports if any(e.service == service for e in at.serving.values()))
    return any(each.endswith(node) and at.page_answers(each) for node, at in earlier for each in callers)


def why_not_reached(ledger: Ledger, since: int, service: str, host: str) -> Iterator[Falsehood]:
    """Yield why no visitor of `host` could reach the service since that moment."""
    if not ever(ledger, since, lambda moment: host in moment.certificates) and host in ledger.truth.routes:
        yield Falsehood("no-certificate", f"{host} has no certificate")
    elif not ever(ledger, since, lambda moment: service in (each.service for each in moment.visit(host))):
        yield Falsehood("no-route", f"{host} never led to {service}")


def why_not_gone(ledger: Ledger, since: int, copy: str) -> Iterator[Falsehood]:
    """A node that is off does not count, because it starts its containers again."""

    def is_gone(moment: Moment) -> bool:
        copies = {*moment.serving, *(each.copy for each in moment.spare)}
        return copy not in copies and copy.partition("@")[2] not in moment.off

    if not ever(ledger, since, is_gone):
        yield Falsehood("not-stopped", f"{copy} never stopped")


def services_answered_for(ledger: Ledger, commit: Commit) -> list[str]:
    # Excuse "following preview": a preview that only follows its template is no part of that change.
    edits_preview = any(path.endswith(f"/{PREVIEW}.yaml") for path in commit.paths)
    return [name for name in ledger.main.changed_services(commit) if name != PREVIEW or edits_preview]


def unmet_parts(ledger: Ledger, commit: Commit) -> Iterator[Falsehood]:
    """Yield the parts of a commit's change that have not been true at any moment since its push."""
    for service in services_answered_for(ledger, commit):
        old, new = ledger.main.parent_of(commit).services[service], commit.services[service]
        for node in sorted({*old.running_on} - {*new.running_on}):
            yield from why_not_gone(ledger, commit.moment, f"{service}@{node}")
        for node in sorted({*new.running_on} - {*old.running_on}):
            yield from why_not_run(ledger, commit.moment, f"{service}@{node}", new.settings.public)
        if new.running_on:
            yield from _unmet_settings(ledger, commit, service)
            if new.host and new.host != old.host:
                yield from why_not_reached(ledger, commit.moment, service, new.host)


def _unmet_settings(ledger: Ledger, commit: Commit, service: str) -> Iterator[Falsehood]:
    old, new = ledger.main.parent_of(commit).services[service], commit.services[service]
    for copy in (f"{service}@{node}" for node in new.running_on):
        if values := changed_values(ledger, commit, service):
            yield from why_not_run(ledger, commit.moment, copy, values)
        if old.lead and new.rotations > old.rotations and not has_new_token(ledger, commit.moment, copy):
            yield Falsehood("not-rotated", f"{copy} never got a new secret")


def has_new_token(ledger: Ledger, since: int, copy: str) -> bool:
    before = ledger.truth.moments[: since + 1]
    known = {each.token for moment in before for each in moment.serving.values() if each.copy == copy}
    return any(each.token not in known for each in served_since(ledger, since, copy))


def unmet_intent(
    ledger: Ledger, commit: Commit, service: str, reported: Mapping[str, int], nodes: Collection[str] = NODES
) -> Iterator[Falsehood]:
    """Yield how a service has not been as `commit` asks, since that change and its nodes' last reports."""
    intent, asked = commit.services[service], ledger.main.last_deployed_change(service, commit).moment
    for node in sorted(nodes):
        copy, since = f"{service}@{node}", max(asked, reported[node])
        if node in intent.running_on:
            yield from why_not_run(ledger, since, copy, vars(intent.settings))
        elif _may_exist(ledger, service, node):
            yield from why_not_gone(ledger, since, copy)
    if intent.running_on and intent.host:
        yield from why_not_reached(ledger, asked, service, intent.host)


def _may_exist(ledger: Ledger, service: str, node: str) -> bool:
    # Excuse "never placed": a node that is off cannot start a copy that it never had, and was never given.
    copy = f"{service}@{node}"
    is_placed = any(node in each.services[service].nodes for each in ledger.main.commits)
    return is_placed or ever(ledger, 0, lambda at: copy in {*at.serving, *(each.copy for each in at.spare)})


# --- Failure ---


def failures_since(ledger: Ledger, since: int) -> list[Container]:
    """Return the containers and release jobs that have not worked at or after that moment."""
    started = dict.fromkeys(ledger.truth.started_since(since))
    broken = [each for each in started if each.is_broken]
    broken += (each for at in ledger.truth.moments[since:] for each in at.broken_calls.values())
    # Excuse "failed job": a node reports it for as long as its version is asked for, without another run.
    return [*broken, *ledger.truth.failed_jobs]


def was_off(ledger: Ledger, since: int, copy: str) -> bool:
    return ever(ledger, since, lambda moment: copy.partition("@")[2] in moment.off)


def lacks_certificate(intent: Intent) -> bool:
    return NO_CERTIFICATE in intent.host


def has_reverted_secret(ledger: Ledger, service: str, since: Commit | None = None) -> bool:
    """Return whether main has asked for an earlier supplied secret again, which the vault never accepts."""
    secrets = [each.services[service].settings.secret for each in ledger.main.commits]
    changes = [
        [secret for secret, _ in groupby(filter(None, secrets[: end + 1]))] for end in range(len(secrets))
    ]
    return any(each and each[-1] in each[:-1] for each in changes[since.number if since else 0 :])


def has_failed(ledger: Ledger, commit: Commit, service: str, *, since: int) -> bool:
    """Return whether the service has really failed with the settings that the commit gave it."""
    asked, changed = commit.services[service].settings, changed_values(ledger, commit, service)

    def includes_change(container: Container) -> bool:
        if not changed:
            return container.is_broken or container.settings.version == asked.version
        # Excuse "secret apart": the vault delivers a secret before or after the other settings.
        has_public = changed.keys() != {"secret"} and container.settings.public == asked.public
        return has_public or container.settings.secret == changed.get("secret")

    failed = [each for each in failures_since(ledger, since) if each.service == service]
    if commit.number not in ledger.confirmed and any(map(includes_change, failed)):
        return True
    # Excuse "known bad": a node does not try a configuration again that has failed before.
    configurations = {asked, replace(asked, secret=_delivered_secret(ledger, commit, service))}
    return any(
        each.service == service and each.settings in configurations for each in failures_since(ledger, 0)
    )


def _delivered_secret(ledger: Ledger, commit: Commit, service: str) -> str:
    # Excuse "newest secret": instead of a secret that git has brought back, the vault keeps the newest.
    secrets = (each.services[service].settings.secret for each in ledger.main.commits[: commit.number + 1])
    return list(dict.fromkeys(secrets))[-1]


def lacked_by_previous(ledger: Ledger, commit: Commit, service: str, values: Values) -> Values:
    """Return the commit's `values` if they tell its container from the previous one, or else none."""
    # Excuse "outlived secret": the container from before a reverted secret may still serve.
    return {} if has_reverted_secret(ledger, service, commit) else values


def may_have_caused_failure(ledger: Ledger, commit: Commit) -> bool:
    parent = ledger.main.parent_of(commit)
    if commit.is_refused and not parent.is_refused:
        return True
    for service in {*services_answered_for(ledger, commit), *_consumers_of_moved(ledger, commit)}:
        old, new = parent.services[service], commit.services[service]
        if lacks_certificate(new) and new.host != old.host:
            return True
        if has_failed(ledger, commit, service, since=commit.moment):
            return True
    return False


def explains_failure(ledger: Ledger, commit: Commit) -> bool:
    """Return whether a failure is this change's result, although its revert may not be the repair."""
    for each in sharing_result(ledger, commit):
        if may_have_caused_failure(ledger, each):
            return True
        for service in services_answered_for(ledger, each):
            if is_held_up(ledger, commit, service):
                return True
    return False


def is_held_up(ledger: Ledger, commit: Commit, service: str) -> bool:
    # Excuse "missing certificate": a change cannot make a site work that still has no certificate.
    if lacks_certificate(commit.services[service]):
        return True
    # Excuse "broken call": nor one that the service which it calls has broken.
    if ever(
        ledger, commit.moment, lambda at: f"{service}@{commit.services[service].lead}" in at.broken_calls
    ):
        return True
    # Excuse "rejected secret": nor can it give a service the secret that the vault rejects.
    return has_reverted_secret(ledger, service, commit)


# --- Changes that follow each other ---


def _consumers_of_moved(ledger: Ledger, commit: Commit) -> list[str]:
    # Excuse "moved provider": its consumers get another address, although they are asked for the same.
    before = ledger.main.parent_of(commit).services
    moved = [name for name, each in commit.services.items() if each.lead != before[name].lead]
    return [name for name, each in commit.services.items() if each.provider in moved]


def subjects_of(ledger: Ledger, commit: Commit) -> set[str]:
    """Return the services that a commit has altered, or else the files that it has edited."""
    parent = ledger.main.parent_of(commit)
    names = {*ledger.main.changed_services(commit), *_consumers_of_moved(ledger, commit)}
    has_new_address = _OF_ADDRESS.intersection(commit.services["shop"].changed_parts(parent.services["shop"]))
    # Excuse "caller": a new address of `shop` alters the service that calls it.
    if commit.callers != parent.callers or (commit.callers and has_new_address):
        names.add(_CALLER)
    return names or set(commit.paths)


def undeployed_before(ledger: Ledger, commit: Commit) -> list[Commit]:
    """Return the earlier commits that no deployment has released without this one."""
    previous = max(each.number for each in ledger.main.deployed() if each.number < commit.number)
    return ledger.main.commits[previous + 1 : commit.number]


def sharing_result(ledger: Ledger, commit: Commit) -> list[Commit]:
    """Return the commit, and the earlier ones for which it answers."""
    sharing, subjects = [commit], subjects_of(ledger, commit)
    for each in reversed(undeployed_before(ledger, commit)):
        # Excuse "repair": a repair of main answers for everything that it releases.
        is_released = any(_is_repair(ledger, one) for one in sharing)
        # Excuse "shared result": changes of the same service that are deployed together share one result.
        if is_released or subjects & subjects_of(ledger, each):
            sharing.append(each)
            subjects |= subjects_of(ledger, each)
    return sharing


def _is_repair(ledger: Ledger, commit: Commit) -> bool:
    return ledger.main.parent_of(commit).is_refused and not commit.is_refused


def why_not_superseded(ledger: Ledger, commit: Commit) -> Iterator[Falsehood]:
    """A later commit answers for this one, or has altered something that this one answers for."""
    subjects = set().union(*(subjects_of(ledger, each) for each in sharing_result(ledger, commit)))
    for later in ledger.main.since(commit)[1:]:
        if commit in sharing_result(ledger, later) or subjects & {*subjects_of(ledger, later), *later.paths}:
            return
    yield Falsehood("not-replaced", "no later commit has changed its services")


def changed_together(ledger: Ledger, commit: Commit) -> list[Commit]:
    """Return the earlier commits that have certainly altered one of its services in the same deployment."""
    names = {*services_answered_for(ledger, commit)}
    earlier = undeployed_before(ledger, commit) if commit in ledger.main.deployed() else []
    return [each for each in earlier if names.intersection(services_answered_for(ledger, each))]
