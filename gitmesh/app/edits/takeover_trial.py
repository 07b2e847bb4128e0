"""Try whether a node has room for the services of a lost one, before a repair names it."""

from __future__ import annotations

from gitmesh.app.edits.rename_edits import move_in_files
from gitmesh.app.errors import CommandError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.refusal import Code

_DEPEND_ON_NODE = frozenset(
    {
        *(Code.PORT_HELD, Code.PORTS_EXHAUSTED, Code.PLACE_HELD, Code.PLACE_BAD, Code.LOCAL_PORT_LEAVES),
        *(Code.NO_PROVIDER, Code.NARROW_UNMET, Code.AMBIGUOUS_PROVIDER, Code.PIN_BAD, Code.VALUE_MISSING),
        *(Code.GRANT_MISSING, Code.NAME_HELD, Code.ROUTE_BAD),
    }
)
"""The refusals that a removal cannot answer itself, as it does those about lost data."""


def can_take_over(checkout: Checkout, old: str, new: str) -> bool:
    """Return whether the services of `old` can be assigned to `new`, except those that it already runs."""
    assignments = checkout.mesh.assignments
    names = {id_: f"{each.module}@{new}" for id_, each in assignments.items() if each.node == old}
    names = {id_: to for id_, to in names.items() if to not in assignments and not assignments[id_].spread}
    try:
        moved = checkout.with_files(move_in_files(checkout, names))
    except CommandError:
        return True  # such a file is an obstacle on every node
    codes = {each.code for each in moved.resolve()[1]} & _DEPEND_ON_NODE
    return not codes or codes <= {each.code for each in checkout.resolve()[1]}
