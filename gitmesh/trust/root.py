"""Create and verify trust roots and their successors.

For the authority of each role, see docs/development/threat-tests.md#trusted-roles.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from msgspec import Struct

from gitmesh import __version__
from gitmesh.core.model.format_versions import FORMAT, can_read
from gitmesh.trust.document_bytes import unverified_document
from gitmesh.trust.documents import Recovery, Roles, Root, ValidityLimits
from gitmesh.trust.envelope import DocumentKind, open_envelope
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.sshsig import raw_key, verifying_keys

DAY = 86400
LIFETIME = 5 * 365 * DAY
"""A trust root's default lifetime in seconds."""
DEFAULT_LIMITS = ValidityLimits(approval_max_age=90 * DAY, deploy_max_age=14 * DAY)
"""The first root's default limits. They bound how long the git host can present old documents as current.
`gitmesh deploy` must renew the documents sooner."""
MAX_ROOT_BYTES = 64 << 10
"""The maximum size of a trust root's envelope."""
MAX_ROLE_KEYS = 32
"""The maximum number of keys in a role."""


class TrustedRoot(Struct, frozen=True):
    """A root that a node trusts, with its envelope and its payload's digest."""

    root: Root
    digest: str
    blob: bytes


def root_version_of(path: str) -> int:
    """Return the version in `trust/<version>.root.json`, or 0 for any other path."""
    found = re.fullmatch(r"trust/([1-9][0-9]{0,8})\.root\.json", path, re.ASCII)
    return 0 if found is None else int(found[1])


def genesis_root(mesh: str, issued: int, roles: Roles, recovery: Sequence[str]) -> Root:
    """Return the first trust root for the mesh id `mesh`, with the age recipients `recovery`.

    `issued` is in seconds. Raises `VerificationError` (malformed) if a role's threshold cannot be met.
    """
    root = Root(
        mesh=mesh,
        issued=issued,
        version=1,
        expires=issued + LIFETIME,
        roles=roles,
        recovery=Recovery(tuple(recovery)),
        limits=DEFAULT_LIMITS,
        min_client=FORMAT,
    )
    check_roles(root)
    return root


def open_root(blob: bytes) -> TrustedRoot:
    """Verify a root against its own keys. Raises `VerificationError`.

    This proves that the root is intact, not that it belongs to this mesh.
    """
    root = unverified_document(Root, blob, MAX_ROOT_BYTES)
    check_roles(root)
    return TrustedRoot(root, _verify_root_signatures(root, blob), blob)


def pinned_root(blob: bytes, sha256: str) -> TrustedRoot:
    """Verify a root against the digest given out of band at enrolment. Raises `VerificationError`."""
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
    """Verify the successor of `current`: one version higher, and meeting both roots' thresholds (S14).

    Raises `VerificationError`: malformed, kind, signature, threshold, version, mesh, root.
    """
    _verify_root_signatures(current.root, blob)
    new = open_root(blob)
    check_follows(current, new.root)
    return new


def check_follows(current: TrustedRoot | None, root: Root) -> None:
    """Raise `VerificationError` unless `root` is the same mesh's next version (1 if `current` is None)."""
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
    """Raise `VerificationError` if `root` has expired or needs a release newer than `client` (S14, S65)."""
    if root.expires <= now:
        raise VerificationError(VerificationReason.EXPIRED, "expired", document=DocumentKind.ROOT)
    if not can_read(client, root.min_client):
        raise VerificationError(
            VerificationReason.MIN_CLIENT,
            f"requires gitmesh {root.min_client}, but {client} is installed; upgrade gitmesh",
            document=DocumentKind.ROOT,
        )


def _verify_root_signatures(root: Root, blob: bytes) -> str:
    """Verify `blob` against the root role of `root` and return its payload digest."""
    role = root.roles.root
    return open_envelope(
        blob, DocumentKind.ROOT, verifying_keys(role.keys), role.threshold, MAX_ROOT_BYTES
    ).digest


def check_roles(root: Root) -> None:
    """Raise `VerificationError` if a role has too few or too many keys, or a key that would count twice."""
    roles = root.roles
    needs = {
        "root": (roles.root.keys, roles.root.threshold),
        "approver": (roles.approver.keys, roles.approver.threshold),
        "deployer": (roles.deployer.keys, 1),
    }
    for name, (keys, threshold) in needs.items():
        distinct = set(map(raw_key, keys))
        if len(keys) > MAX_ROLE_KEYS or len(distinct) != len(keys) or len(keys) < threshold:
            raise VerificationError(
                VerificationReason.MALFORMED,
                f"the role {name} needs {threshold} to {MAX_ROLE_KEYS} keys, without duplicates",
                document=DocumentKind.ROOT,
            )


def is_vault(root: Root, node: str) -> bool:
    """Return whether the trust root places the vault on `node`."""
    return root.roles.vault.node == node


def merge_approves(root: Root, controller: str) -> bool:
    """Return whether the `controller` key (`ed25519:…`) alone meets the approval threshold."""
    role = root.roles.approver
    return role.threshold == 1 and controller in role.keys
