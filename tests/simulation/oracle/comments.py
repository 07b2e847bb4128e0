"""The claims of the comments on merged pull requests. These have no form but their text.

Wording that this module does not know raises an error, so that a reworded claim cannot go unchecked.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace

from tests.simulation.oracle.copies import Copy, Statement
from tests.simulation.oracle.effects import (
    OF_PAGES,
    changed_together,
    changed_values,
    ever,
    explains_failure,
    has_new_token,
    has_reverted_secret,
    lacked_by_previous,
    may_have_caused_failure,
    served_since,
    unmet_parts,
    why_not_reached,
    why_not_run,
    why_not_superseded,
)
from tests.simulation.oracle.intent import SERVICES, Commit
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.outages import names_outage
from tests.simulation.oracle.status import SILENT_SECONDS

GREEN, RED, SUPERSEDED, PENDING = "✅", "❌", "⏭", "⏳"
_ROW = re.compile(r"^- `([\w-]+@\w+)`:? (.*)$", re.MULTILINE)
_REVERT = re.compile(r"^git revert .*$", re.MULTILINE)
_ADVISES_REVERT = re.compile(r"To undo|\bgit revert|\*\*Revert\*\*")
_COMMAND = re.compile(r"`(gitmesh [^`]+)`")


def colour_of(comment: str) -> str:
    """Return the sign in the comment's heading, or "" if there is no comment yet."""
    signs = [each for each in (GREEN, RED, SUPERSEDED, PENDING) if f"### {each}" in comment]
    assert len(signs) == bool(comment), f"the oracle cannot read this comment: {comment}"
    return "".join(signs)


def advised_revert(comment: str) -> str:
    """Return the command with which the comment tells its reader to revert, or ""."""
    return found[0] if (found := _REVERT.search(comment)) else ""


def advised_commands(comment: str) -> list[str]:
    return _COMMAND.findall(comment)


def check_comment(ledger: Ledger, commit: Commit, comment: str, reported: Mapping[str, int]) -> None:
    """Judge what a run has posted or edited. `reported` is that of the `Truth` at the run's start."""
    colour, text = colour_of(comment), " ".join(re.sub("<!--.*?-->", "", comment).split())
    claim = f"the comment on commit {commit.number} says {text[:200]!r}"
    if colour == GREEN:
        claims_no_effect = "Nothing to deploy" in comment or "affects no service" in comment
        # Excuse "void merge": a change that only undoes undeployed ones has nothing to deploy.
        is_void = claims_no_effect and _only_undoes_undeployed_changes(ledger, commit)
        ledger.judge(Check.GREEN_COMMENT, claim, [] if is_void else unmet_parts(ledger, commit))
        ledger.confirmed.setdefault(commit.number, ledger.main.tip.number)
    elif colour == RED:
        _check_blame(ledger, commit, comment, claim)
        ledger.judge(Check.COMMENT_FACTS, claim, _false_heading(ledger, commit, comment, reported))
    elif colour == SUPERSEDED:
        ledger.judge(Check.SUPERSEDED_COMMENT, claim, why_not_superseded(ledger, commit))
    for id_, row in _ROW.findall(comment):
        service, _, node = id_.partition("@")
        if service in SERVICES:
            # A green comment describes the change's result, and any other the present.
            since = commit.moment if colour == GREEN else max(commit.moment, reported[node])
            copy = Copy(ledger, id_, since, changed_values(ledger, commit, service))
            # Excuse "pending stage": a row that starts with no known statement says what is awaited.
            if colour != PENDING or _statement(row.removesuffix(".").split(", ")[0]):
                ledger.judge(Check.COMMENT_FACTS, claim, _false_row(copy, row))


def _only_undoes_undeployed_changes(ledger: Ledger, commit: Commit) -> bool:
    main = ledger.main
    deployed = [each for each in main.deployed() if each.number < commit.number][-1]
    for service, new in commit.services.items():
        changed = new.changed_parts(main.parent_of(commit).services[service])
        if {*changed}.intersection(new.changed_parts(deployed.services[service])):
            return False
    return True


def _check_blame(ledger: Ledger, commit: Commit, comment: str, claim: str) -> None:
    """An outage justifies a red comment, but not the advice to revert a change that has broken nothing."""
    innocence = [Falsehood("innocent", "this change has broken nothing")]
    account = comment.partition("<!-- advice -->")[0]
    # Excuse "outage in a comment": it names something that was really out.
    # Excuse "idle node": unlike a command, a comment cannot wake a node whose timer is late.
    is_outage = names_outage(ledger, account, commit.moment, or_idle_node=True)
    ledger.judge(Check.RED_COMMENT, claim, [] if is_outage or explains_failure(ledger, commit) else innocence)
    if _ADVISES_REVERT.search(comment):
        falsehoods = [] if may_have_caused_failure(ledger, commit) else innocence
        if changed_together(ledger, commit):
            falsehoods = [
                *falsehoods,
                Falsehood("not-single", "it was deployed together with another change"),
            ]
        ledger.judge(Check.REVERT_ADVICE, f"{claim} and advises a revert", falsehoods)


def check_revert_is_newest(ledger: Ledger, commit: Commit, comment: str, tip: Commit) -> None:
    """`tip` is main's when the run began, because a later merge may have come too late for it."""
    if _ADVISES_REVERT.search(comment):
        later = [Falsehood("not-newest", "main has a later commit")] if commit.number < tip.number else []
        ledger.judge(Check.REVERT_ADVICE, f"the comment on commit {commit.number} advises a revert", later)


# --- The rows about single copies ---


def _false_row(copy: Copy, row: str) -> Iterator[Falsehood]:
    """A row such as "live, version `2`, 2 copies" is a list of statements."""
    version = re.search(r"version `([^`]+)`", row)
    for part in row.removesuffix(".").split(", "):
        statement = _statement(part)
        assert statement, f"the oracle cannot read {part!r} about {copy.id}"
        yield from statement(copy)
        if host := re.fullmatch(r"<https://([^/>]+)>", part):
            service = copy.id.partition("@")[0]
            yield from why_not_reached(copy.ledger, copy.since, service, host[1]) if "live" in row else ()
        if count := re.fullmatch(r"(\d+) copies", part):
            yield from _has_copies(copy, int(count[1]))
    if version:
        yield from replace(copy, new={"version": version[1]}).runs_change()


def _statement(text: str) -> Statement | None:
    return next((each for pattern, each in _STATEMENTS.items() if re.fullmatch(pattern, text)), None)


def _runs(copy: Copy) -> Iterator[Falsehood]:
    return replace(copy, new={}).runs_change()


def _is_live(copy: Copy) -> Iterator[Falsehood]:
    unmet = why_not_run(copy.ledger, copy.since, copy.id, copy.new)
    yield from (each for each in unmet if each.kind in OF_PAGES)
    yield from _runs(copy)


def _has_new_secret(copy: Copy) -> Iterator[Falsehood]:
    served = served_since(copy.ledger, copy.since, copy.id)
    has_supplied = any(each.settings.secret == copy.new.get("secret") for each in served)
    if not (has_supplied or has_new_token(copy.ledger, copy.since, copy.id)):
        yield Falsehood("no-new-secret", f"{copy.id} has no new secret")


def _lacks_secret(copy: Copy) -> Iterator[Falsehood]:
    if not has_reverted_secret(copy.ledger, copy.id.partition("@")[0]):
        yield Falsehood("nothing-rejected", f"no commit has brought back a secret of {copy.id}")


def _lacks_certificate(copy: Copy) -> Iterator[Falsehood]:
    service = copy.id.partition("@")[0]
    hosts = {each.services[service].host for each in copy.ledger.main.commits} - {""}
    if not ever(copy.ledger, copy.since, lambda moment: hosts - moment.certificates):
        yield Falsehood("has-certificate", f"every name of {service} has a certificate")


def _false_heading(
    ledger: Ledger, commit: Commit, comment: str, reported: Mapping[str, int]
) -> Iterator[Falsehood]:
    """A red heading says which services are down, and which still serve their previous version."""
    heading = comment.partition("### ")[2].partition("\n")[0]
    for claim in filter(None, heading.partition(": ")[2].split("; ")):
        service, *nodes = re.findall(r"`([\w-]+)`", claim) or [""]
        if service not in SERVICES:
            continue
        nodes = nodes or commit.services[service].nodes
        # A previous version lacks any part of the revision, although it may have received the new secret.
        settings = vars(commit.services[service].settings) if changed_values(ledger, commit, service) else {}
        values = lacked_by_previous(ledger, commit, service, settings)
        copies = [
            Copy(ledger, f"{service}@{node}", max(commit.moment, reported[node]), values) for node in nodes
        ]
        (statement,) = (each for pattern, each in _HEADINGS.items() if re.fullmatch(pattern, claim))
        falsehoods = [list(statement(each)) for each in copies]
        # Excuse "one copy": a heading sums up the copies, whose rows are checked one by one.
        yield from falsehoods[0] if falsehoods and all(falsehoods) else ()


def _has_copies(copy: Copy, count: int) -> Iterator[Falsehood]:
    # Excuse "just gone off": a copy counts if its node went off so recently that no report is missing yet.
    service, truth = copy.id.partition("@")[0], copy.ledger.truth
    nodes = set[str]()
    for moment in truth.moments[copy.since :]:
        nodes = {each for each in nodes & moment.off if truth.silence[each] <= SILENT_SECONDS}
        nodes |= {each.node for each in moment.serving.values() if each.service == service and each.is_alive}
        if len(nodes) >= count:
            return
    yield Falsehood("fewer-copies", f"{service} never had {count} copies")


_STATEMENTS: dict[str, Statement] = {
    "live": _is_live,
    "running": _runs,
    r"but its front page answers HTTP 500|is \*\*down\*\*": Copy.is_down,
    "removed|stopped": Copy.is_gone,
    "with the requested secret": _has_new_secret,
    "does not have the supplied secret": _lacks_secret,
    "but it lacks a certificate": _lacks_certificate,
    "runs this change": Copy.runs_change,
    "still serves version `.*`": _runs,
    "still serves the previous version": Copy.serves_previous,
    "has not started this change": Copy.has_not_started,
    "site unverified|has not confirmed which version it serves": Copy.is_unconfirmed,
    # `_false_row` checks those of these that the nodes decide.
    r"version `.*`|\d+ copies|<https://.*>|preview|in `staging`": Copy.is_unconfirmed,
}
_HEADINGS: dict[str, Statement] = {
    "`.*` is down( on .*)?": Copy.is_down,
    "`.*` is down without a certificate": _lacks_certificate,
    "the previous version of `.*` still serves": Copy.serves_previous,
    "`.*` still runs": _runs,
}
