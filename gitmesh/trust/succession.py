"""Trust root updates: the proposed changes and the signatures that they still need.

A partly signed root is kept on main as `trust/next.root.json`, which nodes ignore. Root key holders add their
signatures, and the last one saves it under its version number.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.trust.document_bytes import sign_document, unverified_document
from gitmesh.trust.documents import Root, VaultRole
from gitmesh.trust.envelope import DocumentKind, add_signature, signed_by
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import Signer
from gitmesh.trust.people import NOBODY, People, display_key
from gitmesh.trust.root import LIFETIME, MAX_ROOT_BYTES, TrustedRoot, check_follows, check_roles
from gitmesh.trust.sshsig import raw_key, raw_of, verifying_keys

PENDING_ROOT_PATH = "trust/next.root.json"


class MissingSignatures(Struct, frozen=True):
    """The `count` of signatures that the root role of `version` still needs, and the eligible `keys`."""

    version: int
    count: int
    keys: tuple[str, ...]


class PendingRoot(Struct, frozen=True):
    """A proposed trust root, its envelope, and the signatures that it lacks."""

    root: Root
    blob: bytes
    lacks: tuple[MissingSignatures, ...]

    @property
    def path(self) -> str:
        """Return the root's repository path: the pending path until fully signed, then the versioned path."""
        return PENDING_ROOT_PATH if self.lacks else f"trust/{self.root.version}.root.json"


def successor_root(current: TrustedRoot, now: int) -> Root:
    """Return a copy of the current root with the next version, valid for `LIFETIME` seconds from `now`."""
    root = current.root
    return replace(root, version=root.version + 1, issued=now, expires=now + LIFETIME)


def propose(current: TrustedRoot | None, root: Root) -> PendingRoot:
    """Return `root` as an unsigned successor of `current`, which is None for a mesh's first root.

    Raises `VerificationError` (malformed) if a role's threshold cannot be met.
    """
    check_roles(root)
    return _build_pending_root(current, root, sign_document(root, []), NOBODY)


def read_pending_root(current: TrustedRoot | None, blob: bytes, people: People = NOBODY) -> PendingRoot:
    """Decode the pending successor of `current`. Raises `VerificationError`: malformed, kind, mesh, root."""
    root = unverified_document(Root, blob, MAX_ROOT_BYTES)
    check_roles(root)
    check_follows(current, root)
    return _build_pending_root(current, root, blob, people)


def with_signature(
    current: TrustedRoot | None, pending: PendingRoot, key: Signer, people: People = NOBODY
) -> PendingRoot:
    """Return the pending root with a signature by `key` added. Raises `InvalidKeyError` if signing fails.

    Raises `VerificationError` unless `key` is a root key of the current or the pending root.
    """
    roots = [pending.root] if current is None else [current.root, pending.root]
    if raw_key(key.public_text) not in {raw_key(each) for root in roots for each in root.roles.root.keys}:
        raise VerificationError(
            VerificationReason.SIGNATURE,
            f"{display_key(key.public_text)} is not a root key that may sign this trust root",
            document=DocumentKind.ROOT,
        )
    return _build_pending_root(
        current, pending.root, add_signature(pending.blob, DocumentKind.ROOT, key), people
    )


def _build_pending_root(current: TrustedRoot | None, root: Root, blob: bytes, people: People) -> PendingRoot:
    roots = [root] if current is None else [current.root, root]
    found = (_missing_signatures(each, blob, people) for each in roots)
    return PendingRoot(root, blob, tuple(lack for lack in found if lack is not None))


def _missing_signatures(root: Root, blob: bytes, people: People) -> MissingSignatures | None:
    """Return the signatures that `blob` still needs from the root role of `root`, or None.

    One person's keys count once, unless there are too few people for the threshold: nodes count only keys.
    """
    role = root.roles.root
    signed_keys = {raw_of(each) for each in signed_by(blob, DocumentKind.ROOT, verifying_keys(role.keys))}
    owners = {key: people.owner_of(key) or key for key in role.keys}
    signed = {who for key, who in owners.items() if raw_key(key) in signed_keys}
    enough = min(role.threshold, len(set(owners.values())))
    count = max(role.threshold - len(signed_keys), enough - len(signed))
    if count <= 0:
        return None
    others = tuple(key for key in role.keys if raw_key(key) not in signed_keys)
    missing_keys = tuple(key for key in others if owners[key] not in signed)
    return MissingSignatures(root.version, count, missing_keys if len(signed) < enough else others)


def pending_root_signers(current: TrustedRoot | None, pending: PendingRoot) -> tuple[str, ...]:
    """Return the current and proposed root keys that have signed the pending root."""
    before = () if current is None else current.root.roles.root.keys
    keys = dict.fromkeys([*before, *pending.root.roles.root.keys])
    signed_keys = {
        raw_of(each) for each in signed_by(pending.blob, DocumentKind.ROOT, verifying_keys(tuple(keys)))
    }
    return tuple(key for key in keys if raw_key(key) in signed_keys)


def describe_missing_signatures(pending: PendingRoot, people: People) -> str:
    """Return a message listing who still has to sign the pending root."""
    # Omit a requirement that is implied by a stricter one.
    needed = [
        each
        for each in pending.lacks
        if not any(other.count >= each.count and set(other.keys) < set(each.keys) for other in pending.lacks)
    ]
    lacks = (f"{each.count} of {', '.join(map(people.describe, each.keys))}" for each in needed)
    return f"trust root {pending.root.version} needs signatures from {' and '.join(dict.fromkeys(lacks))}"


def root_differences(before: Root, after: Root, people: People = NOBODY) -> dict[str, tuple[str, str]]:
    """Return (old, new) descriptions of each changed setting, for review before signing `after`.

    The version and timestamps always differ and are omitted.
    """
    old, new = _describe_roles(before, people), _describe_roles(after, people)
    return {name: (old[name], new[name]) for name in old if old[name] != new[name]}


def _describe_roles(root: Root, people: People) -> Mapping[str, str]:
    """Describe a root's roles, recovery keys, lifetime limits and minimum release, by label."""
    roles = root.roles
    return {
        "root": _describe_role(roles.root.threshold, roles.root.keys, people),
        "approver": _describe_role(roles.approver.threshold, roles.approver.keys, people),
        "deployer": _describe_role(1, roles.deployer.keys, people),
        "vault": describe_vault(roles.vault),
        "recovery": ", ".join(map(people.describe, root.recovery.age)),
        "approvals live": f"{root.limits.approval_max_age} s",
        "deploys live": f"{root.limits.deploy_max_age} s",
        "client": f"{root.min_client} or later",
    }


def _describe_role(threshold: int, keys: tuple[str, ...], people: People) -> str:
    return f"{threshold} of {len(keys)}: {', '.join(map(people.describe, keys))}"


def describe_vault(vault: VaultRole) -> str:
    return f"on {vault.node}, epoch {vault.epoch}: {vault.sign}, {vault.seal}, {vault.age}"
