"""Maintain `allow.drop` in mesh.yaml, whose entries are each valid for one deployment (G3)."""

from __future__ import annotations

from collections.abc import Sequence

from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.refusal import Code
from gitmesh.repo.yaml.edit import UneditableError, drop, put


def allow_last_removal(after: Checkout, id_: str) -> dict[str, bytes]:
    """Return the change that confirms the removal of `id_`, if it was its node's only deployed service."""
    node = node_of(id_)
    deployed = [
        each
        for each, entry in after.record.assignments.items()
        if node_of(each) == node and not entry.disposable
    ]
    if deployed != [id_]:
        return {}
    codes = {each.code for each in after.resolve()[1]}
    # The entry would also give up data that is still being moved away from this provider.
    if Code.DROP_UNSAID not in codes or Code.PROVIDER_IN_USE in codes:
        return {}
    return allow_drop(after, node)


def allow_drop(checkout: Checkout, node: str) -> dict[str, bytes]:
    """Return the change that confirms all removals from `node` in this commit."""
    return _set_allowances(checkout, sorted({*checkout.mesh.allow_drop, node}))


def clear_spent_allowances(checkout: Checkout) -> dict[str, bytes]:
    """Return the change that removes deployed entries, which would block the next addition or removal."""
    unspent = tuple(each for each in checkout.mesh.allow_drop if each not in checkout.record.dropped)
    return {} if unspent == checkout.mesh.allow_drop else _set_allowances(checkout, unspent)


def _set_allowances(checkout: Checkout, nodes: Sequence[str]) -> dict[str, bytes]:
    blob, keys = checkout.files["mesh.yaml"], ["allow", "drop"]
    try:
        return {"mesh.yaml": put(blob, keys, list(nodes)) if nodes else drop(blob, keys)}
    except UneditableError:  # the resolver's refusal then describes the manual edit
        return {}
