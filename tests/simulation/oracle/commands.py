"""The claims of a command that edits the mesh or waits for it, taken from its exit code and JSON."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from tests.simulation.oracle.comments import why_not_superseded
from tests.simulation.oracle.copies import Copy, Statement
from tests.simulation.oracle.effects import (
    failures_since,
    has_failed,
    has_reverted_secret,
    lacks_certificate,
    may_have_caused_failure,
    unmet_intent,
    unmet_parts,
    was_off,
)
from tests.simulation.oracle.intent import PREVIEW, SERVICES, Commit
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.outages import names_outage
from tests.simulation.oracle.status import as_deployed, check_status_facts
from tests.simulation.oracle.truth import NODES

Wish = Mapping[str, Mapping[str, object]]
"""What a person has asked for: by service, the new values of its `Intent.parts`."""
ANY = object()
"""In a wish, a part that the command may or may not change."""
_SERVING: dict[str, Statement] = {
    "current": Copy.runs_change,
    "previous": Copy.serves_previous,
    "none": Copy.is_down,
    "stopped": Copy.is_gone,
    # A held update may differ only in what the oracle does not compare, such as a rotated secret.
    **dict.fromkeys(("unchanged", "unknown"), Copy.is_unconfirmed),
}


@dataclass(frozen=True)
class Ending:
    """How a command has ended. `base`, `moment` and `reported` describe main and the `Truth` at its start."""

    words: tuple[str, ...]
    exit_code: int
    document: dict
    errors: str
    base: Commit
    moment: int
    reported: Mapping[str, int]
    pushed: Commit | None

    @property
    def wait(self) -> dict:
        """Return the result of its wait, which is empty if it did not get that far."""
        return self.document if "verdict" in self.document else self.document.get("sync") or {}

    @property
    def claim(self) -> str:
        return f"`gitmesh {' '.join(self.words)}` exited with {self.exit_code}"


def check_edit(ledger: Ledger, commit: Commit, wish: Wish, claim: str) -> None:
    """A commit changes what its author asked for and nothing else, even after a competing push."""

    def falsehoods() -> Iterator[Falsehood]:
        for service in SERVICES:
            old, new = ledger.main.parent_of(commit).services[service], commit.services[service]
            wanted = wish.get(service, {})
            for name, value in wanted.items():
                if value is not ANY and new.parts[name] != value:
                    yield Falsehood("omitted", f"{service} has {name}={new.parts[name]}")
            if service == PREVIEW or ("lead" in wanted and not (old.lead and new.lead)):
                continue  # a preview follows its template, and a service comes and goes with all its parts
            for name in {*new.changed_parts(old)} - {
                *wanted,
                "provider",
                "api",
            }:  # the resolver decides these
                yield Falsehood("unasked", f"it also changed {name} of {service}")

    ledger.judge(Check.EDIT, claim, falsehoods())


def check_ending(ledger: Ledger, ending: Ending, wish: Wish) -> None:
    if ending.wait:
        check_status_facts(ledger, ending.wait["status"])
        ledger.judge(Check.COMMAND_FACTS, ending.claim, _false_facts(ledger, ending))
    if ending.exit_code == 0:
        ledger.judge(Check.COMMAND_SUCCESS, ending.claim, _unmet_success(ledger, ending, wish))
    elif ending.wait or ending.pushed or ending.exit_code == 1:  # 2 and 3 only refuse the request
        ledger.judge(Check.COMMAND_FAILURE, ending.claim, _unfounded_failure(ledger, ending))


def check_restart(ledger: Ledger, ending: Ending) -> None:
    """Each copy that `restart` lists has started again and been alive. A pull may follow at once."""
    moments, document = ledger.truth.moments, ending.document

    def falsehoods() -> Iterator[Falsehood]:
        for copy in document.get("copies") or [document["assignment"]]:
            before, *later = (each.serving.get(copy) for each in moments[ending.moment :])
            if not any(each and each is not before and each.is_alive for each in later):
                yield Falsehood("not-restarted", f"{copy} has no new, living container")

    ledger.judge(Check.RESTART, ending.claim, falsehoods())


def _unmet_success(ledger: Ledger, ending: Ending, wish: Wish) -> list[Falsehood]:
    """Each part of a pushed change has been true. Without one, the services are as main asked meanwhile."""
    unverified = ending.wait.get("unverified_sites") or ending.document.get("unverified_sites")
    pushed, main = ending.pushed, ledger.main
    changed = main.changed_services(pushed) if pushed else []
    # The nodes cannot report anything new about a commit that only undoes undeployed ones.
    is_void = changed and all(main.last_deployed_change(each, pushed) is not pushed for each in changed)
    if pushed and not is_void:
        unmet = list(unmet_parts(ledger, pushed))
    elif ending.wait:
        services = changed or (SERVICES if ending.words[0] == "sync" else wish)
        if _admits_failed_preview(ending):
            services = [each for each in services if each != PREVIEW]
        commits, nodes = main.since(pushed or ending.base), _nodes_answered_for(ledger, ending)
        attempts = [
            [
                one
                for name in services
                for one in unmet_intent(ledger, each, name, ending.reported, nodes[name])
            ]
            for each in commits
        ]
        unmet = attempts[0] if all(attempts) else []
        if _may_only_warn_about_certificates(ending, wish):
            unmet = [each for each in unmet if each.kind != "no-certificate"]
    else:
        unmet = []
    # A site that the workstation cannot reach is no failure, if the command says so.
    return [each for each in unmet if not (unverified and each.kind == "no-route")]


def _admits_failed_preview(ending: Ending) -> bool:
    """As released, a `sync` that neither names nor edits a preview only has to report its failure."""
    causes = (each for each in ending.wait["status"]["causes"] if each["severity"] == "failed")
    is_listed = any(each["subject"].startswith(f"{PREVIEW}@") for each in causes)
    return is_listed and ending.words == ("sync",) and not ending.pushed


def _may_only_warn_about_certificates(ending: Ending, wish: Wish) -> bool:
    """As with a commit, an edit without one answers only for a host name that it asks for."""
    is_listed = any(each["reason"] == "awaits-certificate" for each in ending.wait["status"]["causes"])
    asks_for_name = any(each.keys() & {"host", "lead"} for each in wish.values())
    return is_listed and not (ending.pushed or asks_for_name or ending.words[0] == "sync")


def _nodes_answered_for(ledger: Ledger, ending: Ending) -> dict[str, set[str]]:
    """Like any other commit, one that undoes undeployed ones does not answer for an earlier one's removal."""
    if ending.pushed is None:
        return {name: set(NODES) for name in SERVICES}
    commits = ledger.main.since(ledger.main.parent_of(ending.pushed))
    return {name: {node for each in commits for node in each.services[name].nodes} for name in SERVICES}


def _unfounded_failure(ledger: Ledger, ending: Ending) -> Iterator[Falsehood]:
    """The change may have caused a failure, was replaced, or the message names an outage."""
    commit, wait = ending.pushed, ending.wait
    problems = {key: wait.get(key) for key in ("unmet", "unreachable")} | {
        "error": ending.document.get("error")
    }
    message = json.dumps([problems, wait.get("status", {}).get("causes")]) + ending.errors
    if names_outage(ledger, message, ending.moment):
        return
    if commit and may_have_caused_failure(ledger, commit, message):
        return
    # `add` reports the end of its wait as an error, which has no verdict.
    is_replaced = wait.get("verdict") == "superseded" if wait else "main now has another" in message
    if commit and is_replaced:
        yield from why_not_superseded(ledger, commit)
        return
    if wait.get("verdict") == "superseded":
        if ending.words[0] == "sync":  # any other command asks for something, even if main has it already
            yield Falsehood("nothing-pushed", "it has pushed no change that could be replaced")
        return
    if not (commit or wait) and ledger.main.tip is not ending.base:
        return  # it has lost a race with a teammate's edit
    if ending.words[0] in ("restart", "resume") and not (commit or wait) and _lacks_a_copy(ledger, ending):
        return
    if "is being updated" in message and _has_second_container(ledger, ending, message):
        return
    if "with its latest secrets has already failed" in message and _failed_with_other_secret(ledger, ending):
        return
    broken = {each.service for each in failures_since(ledger, ending.moment)}
    broken.update(name for name in SERVICES if has_failed(ledger, ending.base, name, since=0))
    broken.update(name for name, each in ledger.main.tip.services.items() if lacks_certificate(each))
    if "secret" in message:
        broken.update(name for name in SERVICES if has_reverted_secret(ledger, name, ending.base))
    if ending.words[0] == "sync":
        errors = (each["subject"] for each in wait.get("unmet", ()) if each["kind"] == "site-error")
        broken.update(each for each in errors if was_off(ledger, ending.moment, each))
    if not broken:
        yield Falsehood("nothing-failed", f"nothing has failed: {problems}")
    elif commit and ending.words[0] != "sync":  # `sync` answers for the whole mesh
        yield Falsehood("other-service", f"only {sorted(broken)} failed, and not through this change")


def _failed_with_other_secret(ledger: Ledger, ending: Ending) -> bool:
    """Return whether the serving version of the named service has failed with another secret."""
    serving = ledger.truth.moments[ending.moment].serving
    for failed in failures_since(ledger, 0):
        old = serving.get(failed.copy) if failed.service == ending.words[1].partition("@")[0] else None
        if old and replace(failed.settings, secret=old.settings.secret) == old.settings != failed.settings:
            return True
    return False


def _has_second_container(ledger: Ledger, ending: Ending, message: str) -> bool:
    """Return whether the copy that the message names has a container on trial beside the serving one."""
    spare = (each for moment in ledger.truth.moments[ending.moment :] for each in moment.spare)
    return any(f"{each.copy} is being updated" in message for each in spare)


def _lacks_a_copy(ledger: Ledger, ending: Ending) -> bool:
    """Return whether a copy that a commit has placed is stopped, or has not reached its node."""
    service = ending.words[1].partition("@")[0]
    copies = {f"{service}@{node}" for each in ledger.main.commits for node in each.services[service].nodes}
    return not copies <= ledger.truth.moments[ending.moment].serving.keys()


def _false_facts(ledger: Ledger, ending: Ending) -> Iterator[Falsehood]:
    """`serving` tells which version each copy serves, compared with the deployed one."""
    deployed = ledger.main.find(ending.wait["status"]["commit"])
    for id_, serving in ending.wait["serving"].items():
        service, _, node = id_.partition("@")
        if service in SERVICES:
            copy = as_deployed(ledger, deployed, id_)
            # A rejected secret also leaves the previous container serving.
            new = vars(deployed.services[service].settings) if serving == "previous" else copy.new
            if (
                serving == "previous"
                and len({each.services[service].lead for each in ledger.main.commits}) > 1
            ):
                new = {}  # a former lead may keep its old role, with the same settings
            if serving == "previous" and has_reverted_secret(ledger, service, deployed):
                new = {}  # the container from before the reverted secret may have outlived it
            yield from _SERVING[serving](replace(copy, since=max(copy.since, ending.reported[node]), new=new))
