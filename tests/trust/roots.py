"""Helpers that build and sign trust roots."""

from collections.abc import Sequence

from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import DeployerRole, Role, Roles, Root, VaultRole
from gitmesh.trust.keys import Signer


def merge_roles(controller: str, vault: VaultRole) -> Roles:
    """Return the roles for approval by merge, in which the controller's key has every signing role."""
    role = Role((controller,), 1)
    return Roles(role, role, DeployerRole((controller,)), vault)


def sign_root(root: Root, keys: Sequence[Signer]) -> bytes:
    """Return the signed root. A successor also needs the previous root's keys."""
    return sign_document(root, keys)
