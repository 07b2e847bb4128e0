"""Whether a message names an outage that really happened."""

from __future__ import annotations

import re

from tests.simulation.oracle.intent import Commit
from tests.simulation.oracle.ledger import Ledger
from tests.simulation.oracle.truth import CONTROLLER, CONTROLLER_NODE, NODES, VAULT_NODE

GIT_ERROR = "The requested URL returned error: 502"
TIMER_SECONDS = 60
"""A real node pulls at least this often."""


def names_outage(ledger: Ledger, message: str, since: int, *, or_idle_node: bool = False) -> bool:
    """Return whether the message names git, main, the controller or a node that was out since then."""
    out, named_nodes = actors_out_since(ledger, since, or_idle=or_idle_node), nodes_named_in(message)
    # Excuse "vault": a message may name it instead of its node.
    named_nodes.update([VAULT_NODE] if "the vault" in message else ())
    # Excuse "git": its error stands for whoever was cut off.
    names_git = GIT_ERROR in message and bool(out)
    # Excuse "refused main": it holds up every change.
    says_refused = "refused" in re.sub("[Cc]onnection refused", "", message)
    names_refusal = says_refused and any(each.is_refused for each in _tips_since(ledger, since))
    # Excuse "controller": an undeployed commit stands for it.
    names_controller = '"undeployed"' in message and not out.isdisjoint((CONTROLLER, CONTROLLER_NODE))
    return bool(named_nodes & out) or names_git or names_refusal or names_controller


def actors_out_since(ledger: Ledger, since: int, *, or_idle: bool) -> set[str]:
    """Return who has been cut off, killed, off or paused."""
    truth = ledger.truth
    out = {actor for moment, actor in truth.outages if moment >= since}
    out.update(*(each.off for each in truth.moments[since:]))
    out.update(*(each.paused for each in _tips_since(ledger, since)))
    # Excuse "idle node": nothing but a command can start the pull of a node whose timer has not fired.
    return out | {node for node, seconds in truth.silence.items() if or_idle and seconds > TIMER_SECONDS}


def nodes_named_in(message: str) -> set[str]:
    """`shop@athens` names a service, and not its node."""
    return set(re.findall(rf"(?<![@\w])({'|'.join(NODES)})\b", message))


def _tips_since(ledger: Ledger, since: int) -> list[Commit]:
    commits = ledger.main.commits
    return commits[max((each.number for each in commits if each.moment < since), default=0) :]
