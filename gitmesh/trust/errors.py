"""Verification errors and their reasons."""

from __future__ import annotations

from enum import StrEnum


class VerificationReason(StrEnum):
    """The closed set of reasons for rejecting a document."""

    MALFORMED = "malformed"
    """The document has the wrong structure, is not canonical, or is too large."""
    KIND = "kind"
    """The document was signed as a different kind."""
    SIGNATURE = "signature"
    """No authorised key signed the document."""
    THRESHOLD = "threshold"
    """Fewer distinct keys signed than the role requires."""
    MESH = "mesh"
    """The document belongs to another mesh."""
    VERSION = "version"
    """This release does not support the document's format."""
    MIN_CLIENT = "min-client"
    """The trust root requires a newer gitmesh."""
    ROOT = "root"
    """A trust root is out of sequence, or the document was not signed under the newest root."""
    EXPIRED = "expired"
    LIFETIME = "lifetime"
    """The document is valid for longer than the trust root allows."""
    ROLLBACK = "rollback"
    """The document is older than one seen before."""
    EQUIVOCATION = "equivocation"
    """The number was seen before with different content: someone is serving two histories."""
    MISSING = "missing"
    DIGEST = "digest"
    """The content does not match the digest in the approval or deploy."""
    NOT_IN_MESH = "not-in-mesh"
    NOT_MY_KEY = "not-my-key"
    EPOCH = "epoch"
    """The document was signed in a different epoch of its node or the vault."""
    RECIPIENT = "recipient"
    """The approval does not list this node as a recipient."""
    SEALED_HEADER = "sealed-header"
    """The value was sealed for a different destination, slot or version."""
    UNSEAL = "unseal"
    """The value cannot be decrypted with this key, or its plaintext is malformed."""
    BINDING = "context"
    """The plaintext is bound to a different header."""
    FIELDS = "fields"
    """An answer violates its contract."""


RESTORE_GUIDE = "`gitmesh help restore-git-host`"
"""The page that explains whether a rollback is a restored backup or an attack."""


class VerificationError(Exception):
    """A document must not be used, for reason `why`. The `message` names it but never quotes it."""

    def __init__(self, why: VerificationReason, detail: str, *, document: str = "") -> None:
        self.why = why
        self.document = document
        self.detail = detail
        self.message = f"{document}: {detail}" if document else detail
        super().__init__(f"{self.message} ({why})")
