"""Check every deployment of a long operation before the operation changes anything."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from gitmesh.app.checks.check import check_checkout
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.data.confirmations import (
    apply_confirmations,
    former_lead_facts,
    removed_replica_facts,
    unconfirmed_moves,
)
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.model.transfer import TransferPhase


def check_stages(
    checkout: Checkout, *edits: Callable[[Checkout], Checkout], signs_root: bool = False
) -> tuple[Refusal, ...]:
    """Return what `check` would refuse in the first of `edits` that fails, if each is deployed in turn.

    With `signs_root`, the operation also adds a trust root, which cannot be drafted in advance.
    """
    for edit in edits:
        checked = check_checkout(edit(checkout), signs_root=signs_root)
        if checked.refusals:
            return checked.refusals
        checkout = as_deployed(checked.checkout)
    return ()


def as_deployed(checkout: Checkout) -> Checkout:
    """Return the checkout as it would be after its deployment, once all moves and restores have succeeded."""
    record = checkout.resolve()[0].record
    outcomes = {False: TransferPhase.DONE, True: TransferPhase.CANCELLED}
    facts = {f"{id_}:{outcomes[each.spec.cancelled]}" for id_, each in record.transfers.items()}
    facts.update(unconfirmed_moves(record), *(each.ran_as for each in record.assignments.values()))
    facts.update(former_lead_facts(record), removed_replica_facts(record))
    return replace(checkout, record=apply_confirmations(record, facts))


def describe_refusal(refusal: Refusal) -> str:
    """Return the refusal and its first fix on one line."""
    fixes = (f"{fix.text}: {fix.command}" if fix.command else fix.text for fix in refusal.answers[:1])
    return "; ".join([f"{refusal.subject}: {refusal.message}", *fixes])
