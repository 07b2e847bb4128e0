"""Let a node return its secret values to a vault that has lost them (S49).

A held value is encoded as a confirmation with both an error and an issued value.
"""

from __future__ import annotations

from gitmesh.core.model.frozen_text import VALUE_HELD
from gitmesh.core.model.rotation import Slot
from gitmesh.trust.documents import Confirm


def held_confirm(slot: Slot, version: int, sealed: str | None, made: int | None = None) -> Confirm:
    """Return a confirmation that the node has seen `version` and uses the `sealed` value in `slot`.

    `sealed` comes from `seal_issued`, or is None if the node has no value left. `made` is a key's creation
    time.
    """
    return Confirm(slot, version, issued=sealed, wrong=VALUE_HELD, made=made)


def is_held(confirm: Confirm) -> bool:
    """Return whether `confirm` reports a value that the node holds and the vault may have lost."""
    return confirm.wrong == VALUE_HELD


def is_bound_to_data(takes: str, applier: str | None) -> bool:
    """Return whether stored data depends on the secret's value, so that no other value works.

    This covers keys, first-start passwords and server administrator passwords. `applier` is the provider that
    sets the secret, if any.
    """
    return takes in ("never", "first-start") or (takes == "apply" and applier is None)
