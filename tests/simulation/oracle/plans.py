"""What a plan promises, and what a pull may do."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from tests.simulation.oracle.intent import PREVIEW, SERVICES, Commit
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.truth import Container, Moment, Settings

_START_FIRST = ("shop", "blog", PREVIEW)


def check_plan(ledger: Ledger, commit: Commit, plan: dict) -> None:
    """The plan of a pull request names every copy that its commit restarts or stops, with the effect."""
    entries = {each["assignment"]: each for node in plan["nodes"].values() for each in node}
    base = ledger.main.find(plan["base"])  # the deployed commit, so it includes other people's merges

    def falsehoods(service: str) -> Iterator[Falsehood]:
        old, new = base.services[service], commit.services[service]
        # Excuse "old secret": the vault rejects one that a revert has brought back, so it restarts nothing.
        earlier = [each.services[service].settings.secret for each in ledger.main.commits[: base.number + 1]]
        has_new_secret = new.settings.secret not in earlier or new.rotations > old.rotations
        restarts = has_new_secret or old.settings.public != new.settings.public
        for node in old.running_on:
            entry = entries.get(f"{service}@{node}", {})
            actions = {each["do"] for each in entry.get("steps", ())}
            if node not in new.running_on and not entry:
                yield Falsehood("stop", f"it omits that {service}@{node} stops")
            if node in new.running_on and restarts and not ("recreate" in actions and entry["availability"]):
                yield Falsehood("restart", f"it omits that {service}@{node} restarts")

    for service in SERVICES:
        if base.services[service] != commit.services[service]:
            ledger.judge(Check.PLAN, f"commit {commit.number} has a plan", falsehoods(service))


def check_pull(ledger: Ledger, node: str, since: int, *, is_disturbed: bool) -> None:
    """Judge the containers that a pull has started. `is_disturbed` means that the last pull was killed."""
    before, after = ledger.truth.moments[since], ledger.truth.present
    for copy, new in after.serving.items():
        old = before.serving.get(copy)
        if new.node == node and new is not old:
            claim = f"{copy} has started with {new.settings}"
            # Excuse "killed pull": the next one may start a container again.
            ledger.judge(Check.PLANNED_START, claim, _unplanned(ledger, None if is_disturbed else old, new))
            if old and old.answers and new.service in _START_FIRST:
                ledger.judge(Check.ROLLOUT, claim, _exposed_failure(ledger, old, new))


def check_pause(ledger: Ledger, node: str, since: int, confirmed: Commit | None) -> None:
    """After gitmesh has confirmed a pause at a commit, pulls change nothing until main lifts it."""

    def on_node(moment: Moment) -> list[Container]:
        return [replace(each, is_starting=False) for each in moment.serving.values() if each.node == node]

    if confirmed and all(node in each.paused for each in ledger.main.since(confirmed)):
        is_same = on_node(ledger.truth.moments[since]) == on_node(ledger.truth.present)
        falsehoods = [] if is_same else [Falsehood("changed", "a pull has changed its containers")]
        ledger.judge(Check.PAUSE, f"{node} is paused", falsehoods)


def _unplanned(ledger: Ledger, old: Container | None, new: Container) -> Iterator[Falsehood]:
    """A plan names only the restarts that change something, and a node runs only what main has asked for."""
    if old and old.is_alive and old == replace(new, is_starting=False) and not _was_taken_away(ledger, old):
        yield Falsehood("needless", "its container had the same settings, so no plan named this restart")
    if new.service in SERVICES:
        asked = [each.services[new.service] for each in ledger.main.commits]
        if not any(new.node in each.running_on for each in asked):
            yield Falsehood("wrong-node", "main never put it there")
        elif all(each.settings.public != new.settings.public for each in asked):
            yield Falsehood("not-asked-for", "no commit has these settings")
        elif all(each.settings.secret != new.settings.secret for each in asked):
            yield Falsehood("wrong-secret", "nobody has supplied that secret for it")


def _was_taken_away(ledger: Ledger, container: Container) -> bool:
    # Excuse "taken away": a node may apply a copy's removal and its return at once.
    moments = enumerate(ledger.truth.moments)
    started = next(index for index, each in moments if each.serving.get(container.copy) is container)
    deployed = ledger.main.deployed() if container.service in SERVICES else ()
    later = [each for each in deployed if each.moment >= started]
    return any(container.node not in each.services[container.service].running_on for each in later)


def _exposed_failure(ledger: Ledger, old: Container, new: Container) -> Iterator[Falsehood]:
    """A bad release stops at the lead, and a start-first update keeps it from visitors."""
    asked = [each.services[new.service] for each in ledger.main.commits]
    # Excuse "any lead": a move may have made the node the lead of this release.
    is_lead = any(each.lead == new.node for each in asked if each.settings.public == new.settings.public)
    release = Settings(**new.settings.public)
    if not is_lead and (release.crashes_on("the lead") or release.page_fails):
        yield Falsehood("reaches-replica", "that cannot have worked on its lead")
    elif new.is_broken and not _was_taken_away(ledger, old):
        yield Falsehood("reaches-visitors", "that is broken, and the container before it worked")
