"""Read the declaration of a stored bundle, without verifying it again or filling in its secrets."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.host.node.home import DamagedStateError
from gitmesh.host.node.state import StateStore
from gitmesh.trust.declaration_bytes import read_declaration
from gitmesh.trust.envelope import DocumentKind, read_unverified
from gitmesh.trust.errors import VerificationError


def load_accepted_declaration(state: StateStore, bundle: str) -> Declaration | None:
    """Return None for an unknown bundle. Raises `DamagedStateError`, `VerificationError` and OSError."""
    files = state.accepted(bundle) if bundle else None
    return read_declaration(files["declaration.json"], files) if files else None


def load_earlier_approvals(state: StateStore) -> dict[str, Declaration]:
    """Return the readable declarations of the bundles besides the current one, by their approval's digest."""
    found = {}
    for name in state.earlier_names():
        with suppress(DamagedStateError, VerificationError, OSError):
            if files := state.accepted(name):
                deploy = read_unverified(files["deploy.json"], DocumentKind.DEPLOY).payload
                found[str(deploy["approval_sha256"])] = read_declaration(files["declaration.json"], files)
    return found


def load_specs_if_readable(state: StateStore, bundle: str) -> Mapping[str, AssignmentSpec]:
    """Return the bundle's assignments, or none, for work that a damaged bundle must not block."""
    try:
        declaration = load_accepted_declaration(state, bundle)
    except (DamagedStateError, VerificationError, OSError):
        return {}
    return declaration.assignments if declaration else {}
