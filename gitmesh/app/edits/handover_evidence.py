"""Tell from the nodes' outcomes whether a moving service already used its new server in a given second."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.service_outcomes import ConfigOutcome, ConfigResult, outcome_of_approval
from gitmesh.repo.git.approved_commit import past_approvals

ReportedOutcomes = Sequence[Mapping[str, Sequence[ConfigOutcome]]]
"""The outcomes in each node's last report, by assignment."""


def outcomes_of(status: MeshStatus) -> ReportedOutcomes:
    return [node.outcomes for node in status.nodes]


def was_running(
    checkout: Checkout, reported: ReportedOutcomes, id_: str, second: int, *, started_after: int = 0
) -> bool:
    """Return whether the service had become healthy by `second` with the deployment of that time.

    No record tells the second of a handover, but a moving service starts with its new server only after it.
    A recovered server keeps its address, so there an outcome counts only from `started_after`.
    """
    approvals = past_approvals(checkout.folder, f"refs/remotes/origin/{checkout.mesh.branch}")
    approval = next((each.seq for each in approvals if each.issued <= second), 0)
    logs = (log for node in reported for log in node.items())
    others = checkout.record.assignments.keys() - {id_}  # a move changes its ID, but not its module
    own = (log for copy, log in logs if module_of(copy) == module_of(id_) and copy not in others)
    outcomes = chain.from_iterable(own)
    timely = (each for each in outcomes if started_after <= each.since <= second)
    healthy = (each for each in timely if each.result is ConfigResult.HEALTHY)
    return outcome_of_approval(healthy, approval) is not None
