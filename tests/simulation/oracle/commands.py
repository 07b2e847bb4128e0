"""The claims of a command that edits the mesh or waits for it, taken from its exit code and JSON."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from tests.simulation.oracle.copies import Copy, Statement
from tests.simulation.oracle.effects import (
    changed_together,
    explains_failure,
    failures_since,
    has_failed,
    is_held_up,
    lacked_by_previous,
    sharing_result,
    unmet_intent,
    unmet_parts,
    was_off,
    why_not_superseded,
)
from tests.simulation.oracle.intent import PREVIEW, SERVICES, Commit
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.outages import names_outage
from tests.simulation.oracle.status import as_deployed, check_status_facts
from tests.simulation.oracle.truth import NODES
from tests.simulation.oracle.wait_fields import unlisted_wait_fields

Wish = Mapping[str, Mapping[str, object]]
"""What a person has asked for: by service, the new values of its `Intent.parts`."""
ANY = object()
"""In a wish, a part that the command may or may not change."""
_SERVING: dict[str, Statement] = {
    "current": Copy.runs_change,
    "previous": Copy.serves_previous,
    "none": Copy.is_down,
    "stopped": Copy.is_gone,
    # Excuse "held update": it may differ only in what the oracle does not compare, such as a rotated secret.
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
            # Excuse "preview's edit": it follows its template.
            # Excuse "whole service": it comes and goes with all its parts.
            if service == PREVIEW or ("lead" in wanted and not (old.lead and new.lead)):
                continue
            # Excuse "resolved parts": the resolver decides these.
            for name in {*new.changed_parts(old)} - {*wanted, "provider", "api"}:
                yield Falsehood("unasked", f"it also changed {name} of {service}")

    ledger.judge(Check.EDIT, claim, falsehoods())


def check_ending(ledger: Ledger, ending: Ending, wish: Wish) -> None:
    if ending.wait:
        check_status_facts(ledger, ending.wait["status"], ending.reported)
        ledger.judge(Check.COMMAND_FACTS, ending.claim, unlisted_wait_fields(ending.wait))
        ledger.judge(Check.COMMAND_FACTS, ending.claim, _false_result(ledger, ending))
        ledger.judge(Check.COMMAND_FACTS, ending.claim, _false_versions(ledger, ending))
    if ending.exit_code == 0:
        ledger.judge(Check.COMMAND_SUCCESS, ending.claim, _unmet_success(ledger, ending, wish))
    # Excuse "refused request": that is all that the exit codes 2 and 3 say, unless something was pushed.
    elif ending.wait or ending.pushed or ending.exit_code == 1:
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
    # Excuse "void push": nodes cannot report anything new about a commit that only undoes undeployed ones.
    is_void = changed and all(main.last_deployed_change(each, pushed) is not pushed for each in changed)
    if pushed and not is_void:
        unmet = list(unmet_parts(ledger, pushed))
    elif ending.wait:
        services = changed or (SERVICES if ending.words[0] == "sync" else wish)
        if _admits_failed_preview(ending):
            services = [each for each in services if each != PREVIEW]
        # Excuse "moving main": a wait without a commit of its own follows main.
        commits, nodes = [pushed] if pushed else main.since(ending.base), _nodes_answered_for(ledger, ending)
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
    # Excuse "unverified site": one that the workstation cannot reach is no failure, if the command says so.
    return [each for each in unmet if not (unverified and each.kind == "no-route")]


def _admits_failed_preview(ending: Ending) -> bool:
    # Excuse "listed preview": a `sync` that neither names nor edits one only has to report its failure.
    causes = (each for each in ending.wait["status"]["causes"] if each["severity"] == "failed")
    is_listed = any(each["subject"].startswith(f"{PREVIEW}@") for each in causes)
    return is_listed and ending.words == ("sync",) and not ending.pushed


def _may_only_warn_about_certificates(ending: Ending, wish: Wish) -> bool:
    # Excuse "listed certificate": an edit without a commit answers only for a host name that it asks for.
    is_listed = any(each["reason"] == "awaits-certificate" for each in ending.wait["status"]["causes"])
    asks_for_name = any(each.keys() & {"host", "lead"} for each in wish.values())
    return is_listed and not (ending.pushed or asks_for_name or ending.words[0] == "sync")


def _nodes_answered_for(ledger: Ledger, ending: Ending) -> dict[str, set[str]]:
    if ending.pushed is None:
        return {name: set(NODES) for name in SERVICES}
    # Excuse "earlier removal": like any other commit, a void one does not answer for that.
    commits = ledger.main.parent_of(ending.pushed), ending.pushed
    return {name: {node for each in commits for node in each.services[name].nodes} for name in SERVICES}


def _unfounded_failure(ledger: Ledger, ending: Ending) -> Iterator[Falsehood]:
    """The change may have caused a failure, was replaced, or the message names an outage."""
    commit, wait = ending.pushed, ending.wait
    problems = {key: wait.get(key) for key in ("unmet", "unreachable")} | {
        "error": ending.document.get("error")
    }
    message = json.dumps([problems, wait.get("status", {}).get("causes")]) + ending.errors
    # Excuse "outage in a wait": it names something that was really out.
    if names_outage(ledger, message, ending.moment):
        return
    if commit is None:
        yield from _unfounded_without_commit(ledger, ending)
    elif wait.get("verdict") == "superseded":
        yield from why_not_superseded(ledger, commit)
    # Excuse "no verdict": `add` ends its wait with an error, so it may have been superseded instead.
    elif not (explains_failure(ledger, commit) or not (wait or any(why_not_superseded(ledger, commit)))):
        yield from _why_nothing_fails(ledger, ending, is_enough=ending.words[0] == "sync")


def _unfounded_without_commit(ledger: Ledger, ending: Ending) -> Iterator[Falsehood]:
    name, wait = ending.words[0], ending.wait
    if wait.get("verdict") == "superseded":
        # Excuse "repeated request": unlike `sync`, an edit asks for something, even if main has it already.
        if name == "sync":
            yield Falsehood("nothing-pushed", "it has pushed no change that could be replaced")
        return
    # Excuse "lost race": a teammate's edit has come first.
    if not wait and ledger.main.tip is not ending.base:
        return
    # Excuse "missing copy": there is nothing to restart or resume.
    if not wait and name in ("restart", "resume") and _lacks_a_copy(ledger, ending):
        return
    # Excuse "update under way": a restart must not disturb it.
    if name == "restart" and _has_second_container(ledger, ending):
        return
    yield from _why_nothing_fails(ledger, ending, is_enough=True)


def _why_nothing_fails(ledger: Ledger, ending: Ending, *, is_enough: bool) -> Iterator[Falsehood]:
    # Excuse "whole mesh": `sync`, and a command without a commit, answer for whatever fails on main.
    commits = ledger.main.since(ending.base)
    broken = {each.service for each in failures_since(ledger, ending.moment)}
    for commit in commits:
        broken.update(name for name in SERVICES if has_failed(ledger, commit, name, since=0))
        broken.update(name for name in SERVICES if is_held_up(ledger, commit, name))
    # Excuse "site of an absent node": the edge answers with an error for it.
    errors = (each["subject"] for each in ending.wait.get("unmet", ()) if each["kind"] == "site-error")
    broken.update(
        each for each in errors if ending.words[0] == "sync" and was_off(ledger, ending.moment, each)
    )
    if not broken:
        yield Falsehood(
            "nothing-failed", f"nothing has failed: {ending.wait.get('unmet') or ending.document}"
        )
    elif not is_enough:
        yield Falsehood("other-service", f"only {sorted(broken)} failed, and not through this change")


def _has_second_container(ledger: Ledger, ending: Ending) -> bool:
    """Return whether the named service has a container on trial beside the serving one."""
    spare = (each for moment in ledger.truth.moments[ending.moment :] for each in moment.spare)
    return any(each.service == ending.words[1].partition("@")[0] for each in spare)


def _lacks_a_copy(ledger: Ledger, ending: Ending) -> bool:
    """Return whether a copy that a commit has placed is stopped, or has not reached its node."""
    service = ending.words[1].partition("@")[0]
    copies = {f"{service}@{node}" for each in ledger.main.commits for node in each.services[service].nodes}
    return not copies <= ledger.truth.moments[ending.moment].serving.keys()


def _false_result(ledger: Ledger, ending: Ending) -> Iterator[Falsehood]:
    """The result agrees with the exit code, and a failure lists the changes that share it."""
    wait, is_success = ending.wait, ending.exit_code == 0
    if {wait["result"] in ("healthy", "paused"), wait["verdict"] == "done"} != {is_success}:
        yield Falsehood("contradiction", f"its result is {wait['result']}, and its verdict {wait['verdict']}")
    if wait["result"] == "healthy" and wait["unmet"]:
        yield Falsehood("contradiction", f"it lists {wait['unmet']} as unmet")
    listed = {*(wait["shared_failure"] or {}).get("changes", ())}
    sharing = sharing_result(ledger, ending.pushed)[1:] if ending.pushed else []
    if listed - {each.id for each in sharing}:
        yield Falsehood("not-shared", "it lists a change that does not share its result")
    expected = (
        changed_together(ledger, ending.pushed) if ending.pushed and wait["verdict"] == "failed" else []
    )
    for each in expected:
        if each.id not in listed:
            yield Falsehood("unlisted-change", f"it omits commit {each.number}, which was deployed with it")


def _false_versions(ledger: Ledger, ending: Ending) -> Iterator[Falsehood]:
    """`serving` tells which version each copy serves, compared with the deployed one."""
    deployed = ledger.main.find(ending.wait["status"]["commit"])
    for id_, serving in ending.wait["serving"].items():
        service, _, node = id_.partition("@")
        if service in SERVICES:
            copy = as_deployed(ledger, deployed, id_)
            new = _settings_of_update(ledger, deployed, service) if serving == "previous" else copy.new
            yield from _SERVING[serving](replace(copy, since=max(copy.since, ending.reported[node]), new=new))


def _settings_of_update(ledger: Ledger, deployed: Commit, service: str) -> Mapping[str, str]:
    """Return the settings that a previous version does not have, or none if they may be the same."""
    # Excuse "former lead": it may keep its old role, with the same settings.
    if len({each.services[service].lead for each in ledger.main.commits}) > 1:
        return {}
    return lacked_by_previous(ledger, deployed, service, vars(deployed.services[service].settings))
