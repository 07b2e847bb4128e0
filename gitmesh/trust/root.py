"""The root: who may sign what, how it is made, and how a newer one takes its place.

What each role is trusted with: docs/development/threat-tests.md#trusted-roles.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from msgspec import Struct

from gitmesh import __version__
from gitmesh.core.model.format_versions import FIRST, can_read
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import Recovery, Roles, Root, ValidityLimits
from gitmesh.trust.envelope import DocumentKind, open_envelope
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.sshsig import raw_key, verifying_keys

DAY = 86400
LIFETIME = 5 * 365 * DAY
"""For how long a root is valid unless it is made otherwise, in seconds."""
LIMITS = ValidityLimits(approval_max_age=90 * DAY, deploy_max_age=14 * DAY)
"""What a first root allows unless it is made otherwise. It bounds how long whoever holds git can pass
old documents off as the newest; `gitmesh deploy` has to renew them sooner."""
SIZE = 64 << 10
"""The longest root that is read, in bytes."""
KEYS = 32
"""How many keys a role may name."""


class TrustedRoot(Struct, frozen=True):
    """A root that a node trusts, with its envelope and its payload's digest."""

    root: Root
    digest: str
    blob: bytes


def version_of(path: str) -> int:
    """The version that `trust/<version>.root.json` names; 0 for another path."""
    found = re.fullmatch(r"trust/([1-9][0-9]{0,8})\.root\.json", path, re.ASCII)
    return 0 if found is None else int(found[1])


def genesis_root(mesh: str, issued: int, roles: Roles, recovery: Sequence[str]) -> Root:
    """The first root of a mesh. `mesh` is its id, `recovery` are age recipients, times are seconds.

    Raises `VerificationError` (malformed) where a role could never be met.
    """
    root = Root(
        mesh=mesh,
        issued=issued,
        version=1,
        expires=issued + LIFETIME,
        roles=roles,
        recovery=Recovery(tuple(recovery)),
        limits=LIMITS,
        min_client=FIRST,
    )
    check_roles(root)
    return root


def open_root(blob: bytes) -> TrustedRoot:
    """A root that its own keys signed: says that it is whole, not that it is ours. Raises
    `VerificationError`."""
    root = unverified_document(Root, blob, SIZE)
    check_roles(root)
    return TrustedRoot(root, _signed_by(root, blob), blob)


def pinned_root(blob: bytes, sha256: str) -> TrustedRoot:
    """The root that a node was enrolled with, by the digest it was given by hand. Raises
    `VerificationError`."""
    found = open_root(blob)
    if found.digest != sha256:
        raise VerificationError(
            VerificationReason.DIGEST,
            "the first trust root on origin does not match the sha256 given to this node; "
            "run `gitmesh genesis --show` in a clone to see the correct digest",
            document=DocumentKind.ROOT,
        )
    return found


def next_root(current: TrustedRoot, blob: bytes) -> TrustedRoot:
    """The root after `current`: exactly one version on, signed by enough keys of both (S14).

    Raises `VerificationError`: malformed, kind, signature, threshold, version, mesh, root.
    """
    _signed_by(current.root, blob)
    new = open_root(blob)
    check_follows(current, new.root)
    return new


def check_follows(current: TrustedRoot | None, root: Root) -> None:
    """Refuse a root that is not the next after `current`, or without one the first of a mesh."""
    if current is not None and root.mesh != current.root.mesh:
        raise VerificationError(
            VerificationReason.MESH, "belongs to another mesh", document=DocumentKind.ROOT
        )
    expected = 1 if current is None else current.root.version + 1
    if root.version != expected:
        raise VerificationError(
            VerificationReason.ROOT,
            f"expected version {expected}, found {root.version}",
            document=DocumentKind.ROOT,
        )


def check_root(root: Root, now: int, client: str = __version__) -> None:
    """Refuse an expired root, and one that asks for a newer gitmesh than `client` (S14, S65)."""
    if root.expires <= now:
        raise VerificationError(VerificationReason.EXPIRED, "expired", document=DocumentKind.ROOT)
    if not can_read(client, root.min_client):
        raise VerificationError(
            VerificationReason.MIN_CLIENT,
            f"requires gitmesh {root.min_client}, but {client} is installed; upgrade gitmesh",
            document=DocumentKind.ROOT,
        )


def _signed_by(root: Root, blob: bytes) -> str:
    """The digest of the root in `blob`, once the root role of `root` signed it."""
    role = root.roles.root
    return open_envelope(blob, DocumentKind.ROOT, verifying_keys(role.keys), role.threshold, SIZE).digest


def check_roles(root: Root) -> None:
    """Refuse a root whose roles could never be met, or be met by one key counted twice."""
    roles = root.roles
    needs = {
        "root": (roles.root.keys, roles.root.threshold),
        "approver": (roles.approver.keys, roles.approver.threshold),
        "deployer": (roles.deployer.keys, 1),
    }
    for name, (keys, threshold) in needs.items():
        distinct = set(map(raw_key, keys))
        if len(keys) > KEYS or len(distinct) != len(keys) or len(keys) < threshold:
            raise VerificationError(
                VerificationReason.MALFORMED,
                f"the role {name} needs {threshold} to {KEYS} keys, without duplicates",
                document=DocumentKind.ROOT,
            )


def is_vault(root: Root, node: str) -> bool:
    """Whether `node` is the one that the root says the vault runs on."""
    return root.roles.vault.node == node
