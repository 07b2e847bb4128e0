"""The claims of `status`, taken from its JSON. An unknown state or field is an error."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from tests.simulation.oracle.copies import Copy, Statement
from tests.simulation.oracle.effects import (
    ever,
    has_reverted_secret,
    served_since,
    unmet_intent,
    why_not_run,
)
from tests.simulation.oracle.intent import SERVICES, Commit, Intent
from tests.simulation.oracle.ledger import Check, Falsehood, Ledger
from tests.simulation.oracle.outages import GIT_ERROR, actors_out_since
from tests.simulation.oracle.status_fields import unlisted_fields
from tests.simulation.oracle.truth import EDGE, NODES, VAULT_NODE

SILENT_SECONDS = 2 * 3600
"""A node reports every hour, so nobody may vouch for one that has been silent this long."""
_STATES: dict[str, Statement] = {
    "applied": Copy.runs_change,
    "stopped": Copy.is_gone,
    **dict.fromkeys(("failed", "rolled-back"), Copy.has_failed),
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
    """Judge what a status, or a selection from it, says about single nodes, copies and failures.

    Each node's report is at least as new as its moment in `reported`.
    """
    ledger.judge(Check.STATUS_FACTS, "status has a new field", unlisted_fields(status))
    facts = _Facts(ledger, status, ledger.main.find(status["commit"]), reported)
    for node in status["nodes"]:
        ledger.judge(Check.STATUS_FACTS, f"status describes {node['node']}", facts.false_node(node))
        for id_, entry in node["assignments"].items():
            if id_.partition("@")[0] in SERVICES:
                claim = f"status calls {id_} {entry['state']}"
                ledger.judge(Check.STATUS_FACTS, claim, facts.false_copy(id_, entry))
    for each in status.get("replicated", ()):
        ledger.judge(Check.STATUS_FACTS, f"status says {each}", facts.false_redundancy(each))
    for each in (one for cause in status["causes"] for one in (cause, *cause.get("follow", ()))):
        if each["severity"] == "failed" and not facts.is_founded(each):
            falsehoods = [Falsehood("nothing-failed", "no report can show such a failure")]
        else:
            falsehoods = []
        ledger.judge(Check.STATUS_FAILURE, f"status gives {each['subject']} {each['reason']}", falsehoods)


def as_deployed(ledger: Ledger, deployed: Commit, id_: str) -> Copy:
    """Return the copy since it was first asked to be as `deployed`. A node may skip the commits between."""
    service = id_.partition("@")[0]

    def asked(commit: Commit) -> tuple:
        return commit.services[service].settings.public, commit.services[service].is_stopped

    first = next(each for each in ledger.main.commits if asked(each) == asked(deployed))
    return Copy(ledger, id_, first.moment, deployed.services[service].settings.public)


@dataclass(frozen=True)
class _Facts:
    """Compares the parts of one status with what has happened since the reports that it has read."""

    ledger: Ledger
    status: dict
    deployed: Commit
    reported: Mapping[str, int]

    def false_node(self, node: dict) -> Iterator[Falsehood]:
        name, status = node["node"], self.status
        is_current = node["deploy"] == status["deploy"]
        if (is_current or name in status["taken"]) and not self._may_have_taken(name):
            yield Falsehood("not-taken", "it has not pulled since its services changed")
        if is_current and bool(node["paused"]) != (name in self.deployed.paused):
            yield Falsehood("wrong-pause", f"the paused nodes are {sorted(self.deployed.paused)}")
        if status["settled"] or name in status["running"]:
            copies = (self._copy(each) for each in node["assignments"] if each.partition("@")[0] in SERVICES)
            for copy in copies:
                is_asked = name in self.deployed.services[copy.id.partition("@")[0]].running_on
                unmet = (
                    why_not_run(self.ledger, copy.since, copy.id, copy.new) if is_asked else copy.is_gone()
                )
                yield from (Falsehood("not-running", each.detail) for each in unmet)

    def false_copy(self, id_: str, entry: dict) -> Iterator[Falsehood]:
        service, _, node = id_.partition("@")
        intent = self.deployed.services[service]
        if node == intent.lead and intent.host and entry["urls"] != [f"https://{intent.host}"]:
            yield Falsehood("wrong-url", f"its name is {intent.host}, and not in {entry['urls']}")
        statement = _STATES[entry["state"]]
        if statement is not Copy.has_failed:
            yield from statement(self._copy(id_))
        elif not self._has_failed(id_):
            yield Falsehood("nothing-failed", "no report can show such a failure")

    def false_redundancy(self, stated: dict) -> Iterator[Falsehood]:
        service = stated["lead"].partition("@")[0]
        copies = [f"{service}@{node}" for node in self.deployed.services[service].nodes]
        if [stated["lead"], *sorted(stated["copies"][1:])] != copies:
            yield Falsehood("wrong-copies", f"the deployment has {copies}")
        if stated["state"] != (
            "up" if not stated["missing"] else "degraded" if stated["serving"] else "down"
        ):
            yield Falsehood("wrong-redundancy", "that does not follow from its copies")
        for id_ in stated["serving"]:
            if not any(each.is_alive for each in served_since(self.ledger, self._last_look(id_), id_)):
                yield Falsehood("not-serving", f"{id_} has not run since its node last looked")
        for id_ in stated["missing"]:
            if not (self._was_out(id_) or self._has_failed(id_) or self._is_held_back(id_, stated["lead"])):
                yield Falsehood("not-missing", f"{id_} has not failed, and its node is there")

    def is_founded(self, failure: dict) -> bool:
        """Return whether something has failed that a report may still show."""
        ledger, subject = self.ledger, failure["subject"]
        service, commits = subject.partition("@")[0], ledger.main.since(self.deployed)
        if subject == "main":
            return any(each.is_refused for each in commits)
        if failure["reason"] in ("port-unreachable", "node-unreachable"):
            target, since = failure["on"], self._last_look(subject)
            return ever(ledger, since, lambda at: not (target in at.serving and at.serving[target].is_alive))
        if subject == EDGE:
            return ever(ledger, self._last_look(EDGE), lambda each: each.routes.keys() - each.certificates)
        # Excuse "reverted secret": the vault rejects it, although no container fails.
        if failure["reason"] == "secret-rejected":
            return has_reverted_secret(ledger, service)
        if failure["reason"] == "vault-failed":
            out = actors_out_since(ledger, self.reported[VAULT_NODE], or_idle=False)
            return GIT_ERROR in failure["message"] and VAULT_NODE in out  # it could not push what it sealed
        if subject in NODES:
            return self._was_out(subject)
        nodes = self.deployed.services.get(service, Intent()).nodes
        # Excuse "absent node": it stops a rollout, and leaves its sites to the edge's error page.
        if failure["reason"] in ("rollout-stopped", "site-failing") and any(map(self._was_out, nodes)):
            return True
        # Excuse "whole module": a rollout names no copy.
        return any(map(self._has_failed, [subject] if "@" in subject else (f"{service}@{e}" for e in NODES)))

    def _copy(self, id_: str) -> Copy:
        copy = as_deployed(self.ledger, self.deployed, id_)
        return replace(copy, since=max(copy.since, self.reported[id_.partition("@")[2]]))

    def _node(self, id_: str) -> dict:
        """Return the entry of a copy's node. A selection may lack it."""
        return next((each for each in self.status["nodes"] if id_.endswith(each["node"])), {})

    def _last_look(self, id_: str) -> int:
        # Excuse "paused look": such a node looks at no containers, so it confirms what it saw before.
        node = id_.partition("@")[2]
        pauses = [each.moment for each in self.ledger.main.commits if node in each.paused]
        if not (pauses and self._node(id_).get("paused")):
            return self.reported[node]
        return max(
            (at for name, at in self.ledger.truth.reports if name == node and at < pauses[0]), default=0
        )

    def _has_failed(self, id_: str) -> bool:
        # Excuse "node behind": it may still report what an earlier commit asked for, as may a held replica.
        service, node = id_.partition("@")[0], self._node(id_)
        is_current = node.get("deploy") == self.status["deploy"] and not node["paused"]
        is_lead = id_.endswith(f"@{self.deployed.services.get(service, Intent()).lead}")
        commits = [self.deployed] if is_current and is_lead else self.ledger.main.commits
        asked = (each.services.get(service, Intent()).settings.public for each in commits)
        return any(not any(Copy(self.ledger, id_, self._last_look(id_), each).has_failed()) for each in asked)

    def _is_held_back(self, id_: str, lead: str) -> bool:
        """Return whether no edge can reach a replica, because it never starts while its lead has failed."""
        is_absent = ever(self.ledger, self._last_look(id_), lambda each: id_ not in each.serving)
        return is_absent and self._has_failed(lead)

    def _was_out(self, id_: str) -> bool:
        since = min(self.reported.values())
        return id_.rpartition("@")[2] in actors_out_since(self.ledger, since, or_idle=True)

    def _may_have_taken(self, node: str) -> bool:
        # Excuse "unchanged node": it needs no pull if its leads stay the same. A rollout holds replicas.
        def asked(commit: Commit) -> dict:
            leads = {name: each for name, each in commit.services.items() if each.lead == node}
            return {name: (each.settings.public, each.is_stopped) for name, each in leads.items()}

        pulled = (each for each in self.ledger.main.commits if each.moment <= self.ledger.truth.pulled[node])
        return any(asked(each) == asked(self.deployed) for each in pulled)
