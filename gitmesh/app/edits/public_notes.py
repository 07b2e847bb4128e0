"""Tell the operator how an edit changes the addresses that visitors use."""

from __future__ import annotations

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.plan.public_changes import public_changes
from gitmesh.report.plans.risks import describe_public_changes


def public_change_notes(before: Checkout, after: Checkout) -> list[str]:
    """Return the changes to DNS records and public ports, unless either mesh is refused."""
    (old, old_refusals), (new, new_refusals) = before.resolve(), after.resolve()
    return [] if old_refusals or new_refusals else describe_public_changes(public_changes(old, new))
