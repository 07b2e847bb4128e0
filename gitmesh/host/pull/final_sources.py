"""Keep the documents that a removed application's final restore point needs. Later bundles lack them."""

from __future__ import annotations

from gitmesh.core.model.declaration import Declaration
from gitmesh.host.node.accepted_declaration import load_specs_if_readable
from gitmesh.host.node.state import FinalSource, StateStore


def keep_final_sources(state: StateStore, declaration: Declaration) -> None:
    """Record a source for each requested final point. Call this before accepting `declaration`."""
    requested, known = declaration.backup.final if declaration.backup else {}, state.final_sources()
    state.save_final_sources(
        {identity: known[identity] if identity in known else _find(state, identity) for identity in requested}
    )


def applied_as(state: StateStore, identity: str) -> str | None:
    """Return the ID under which the application still runs or is stopped on this node, if any."""
    for id_, applied in state.applied().assignments.items():
        spec = load_specs_if_readable(state, applied.bundle).get(id_)
        if spec and spec.as_ == identity:
            return id_
    return None


def _find(state: StateStore, identity: str) -> FinalSource | None:
    """Return None if the application never worked here. Its empty point would hide the last good one."""
    if (id_ := applied_as(state, identity)) is None:
        return None
    applied, history = state.applied().assignments[id_], state.run_histories().get(id_)
    has_data = bool(history.worked) if history else applied.stopped
    return FinalSource(id_, declared=state.accepted_name(), applied=applied.bundle) if has_data else None
