"""What a node tells a vault that has forgotten what it gave out: the values that the node has (S49).

It stands among its confirms, as a value that did not work and one that was issued.
"""

from __future__ import annotations

from gitmesh.core.model.frozen_text import VALUE_HELD
from gitmesh.core.model.rotation import Slot
from gitmesh.trust.documents import Confirm


def held_confirm(slot: Slot, version: int, sealed: str | None, made: int | None = None) -> Confirm:
    """That a node has seen `version`, and uses in `slot` the value that is `sealed` by `seal_issued`; None
    where it has none any more. Of a key it tells when that was `made`."""
    return Confirm(slot, version, issued=sealed, wrong=VALUE_HELD, made=made)


def is_held(confirm: Confirm) -> bool:
    """Whether a confirm says that."""
    return confirm.wrong == VALUE_HELD


def is_bound_to_data(takes: str, applier: str | None) -> bool:
    """Whether a secret's value lies in data, so that no other one works: a key, the password of a first
    start, or that of a server's administrator. `applier` is the provider that sets it, if any."""
    return takes in ("never", "first-start") or (takes == "apply" and applier is None)
