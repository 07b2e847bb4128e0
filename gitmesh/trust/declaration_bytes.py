"""Encode and decode declarations: unsigned canonical JSON, bound by the digest in the node's slice."""

from __future__ import annotations

from gitmesh.core.model import size_limits
from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.core.model.declaration import Declaration
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.document_bytes import check_version
from gitmesh.trust.errors import VerificationError, VerificationReason


def declaration_blob(declaration: Declaration) -> bytes:
    """Encode a declaration as it is approved and published. Raises `NotCanonicalError`."""
    return canonical.encode(encode_document(declaration))


def read_declaration(blob: bytes) -> Declaration:
    """Decode an approved declaration. Raises `VerificationError`: malformed, version."""
    try:
        value = canonical.decode(blob, size_limits.DECLARATION)
        check_version(value, "the declaration")
        return decode_document(Declaration, value, "declaration")
    except (NotCanonicalError, DecodeError) as error:
        raise VerificationError(VerificationReason.MALFORMED, f"the declaration: {error}") from None
