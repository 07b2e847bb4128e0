"""Whether a message names an outage that really happened."""

from __future__ import annotations

import re

from tests.simulation.oracle.ledger import Ledger
from tests.simulation.oracle.truth import CONTROLLER, CONTROLLER_NODE, NODES, VAULT_NODE

GIT_ERROR = "The requested URL returned error: 502"
TIMER_SECONDS = 60
"""A real node pulls at least this often."""


def names_outage(ledger: Ledger, message: str, since: int, *, or_idle_node: bool = False) -> bool:
    """Return whether the message names git, main, the controller or a node that was out since that moment.

    A node whose timer has not fired lately is no excuse for a command, which can start a pull itself.
    """
    truth, commits = ledger.truth, ledger.main.commits
    first = max((each.number for each in commits if each.moment < since), default=0)
    out = {actor for moment, actor in truth.outages if moment >= since}
    out.update(*(each.off for each in truth.moments[since:]), *(each.paused for each in commits[first:]))
    out.update(node for node, seconds in truth.silence.items() if or_idle_node and seconds > TIMER_SECONDS)
    # `shop@athens` names a service, and not its node.
    named_nodes = set(re.findall(rf"(?<![@\w])({'|'.join(NODES)})\b", message))
    named_nodes.update([VAULT_NODE] if "the vault" in message else ())
    names_git = GIT_ERROR in message and bool(out)
    says_refused = "refused" in re.sub("[Cc]onnection refused", "", message)
    names_refusal = says_refused and any(each.is_refused for each in commits[first:])
    names_controller = '"undeployed"' in message and not out.isdisjoint((CONTROLLER, CONTROLLER_NODE))
    return bool(named_nodes & out) or names_git or names_refusal or names_controller
