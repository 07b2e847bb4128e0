"""Read the declaration of a stored bundle, without verifying it again or filling in its secrets."""

from __future__ import annotations

from gitmesh.core.model.declaration import Declaration
from gitmesh.host.node.state import StateStore
from gitmesh.trust.declaration_bytes import read_declaration


def load_accepted_declaration(state: StateStore, bundle: str) -> Declaration | None:
    """Return None if the node has no such bundle. Raises `DamagedStateError`."""
    files = state.accepted(bundle) if bundle else None
    return read_declaration(files["declaration.json"], files) if files else None
