"""Encode and decode trust documents.

`read_signed` verifies signed documents against their authorised keys. Unsigned documents are bound by a
digest in a signed one: see `read_slice`, `read_shard` and `declaration_bytes.read_declaration`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import ClassVar, Protocol, TypeVar

from gitmesh.core.model import size_limits
from gitmesh.core.model.codec import VERSION, DecodeError, decode_document, encode_document
from gitmesh.core.model.mesh import Json
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.documents import Slice, Slices
from gitmesh.trust.envelope import DocumentKind, open_envelope, read_unverified, sign
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import Signer
from gitmesh.trust.sshsig import VerifyingKey


class SignedDocument(Protocol):
    """A document that is the payload of a signed envelope."""

    KIND: ClassVar[DocumentKind]

    @property
    def mesh(self) -> str:
        """Return the id of the document's mesh."""


Document = TypeVar("Document", bound=SignedDocument)


Noun = TypeVar("Noun")


def payload_of(document: SignedDocument) -> dict[str, Json]:
    return encode_document(document, strict=True)


def sign_document(document: SignedDocument, keys: Sequence[Signer]) -> bytes:
    """Return `document` in an envelope signed by all `keys`.

    Raises `NotCanonicalError`, and `InvalidKeyError` if a key fails to sign.
    """
    return sign(document.KIND, payload_of(document), keys)


def from_payload(kind: type[Document], payload: Mapping[str, Json]) -> Document:
    """Decode an envelope's payload as `kind`. Raises `VerificationError`: version, malformed."""
    return _decode_versioned(kind, payload, kind.KIND)


def _decode_versioned(kind: type[Noun], payload: Json, name: str) -> Noun:
    check_version(payload, name)
    try:
        return decode_document(kind, payload, name, strict=True)
    except DecodeError as error:
        raise VerificationError(VerificationReason.MALFORMED, str(error)) from None


def check_version(payload: Json, name: str) -> None:
    """Raise `VerificationError` if the payload's format version is missing or unsupported (S65)."""
    version = payload.get("v") if isinstance(payload, dict) else None
    if type(version) is not int:
        raise VerificationError(
            VerificationReason.MALFORMED, "the format version `v` is missing", document=name
        )
    if version != VERSION:
        raise VerificationError(
            VerificationReason.VERSION,
            f"uses format {version}, but this gitmesh reads format {VERSION}; upgrade gitmesh",
            document=name,
        )


def read_signed(
    kind: type[Document],
    blob: bytes,
    mesh: str,
    *,
    keys: Collection[VerifyingKey],
    threshold: int = 1,
    limit: int = canonical.DEFAULT_LIMIT,
) -> tuple[Document, str]:
    """Verify that `threshold` of `keys` signed a document for `mesh`. Return it and its payload digest.

    Raises `VerificationError`: malformed, kind, signature, threshold, version, mesh.
    """
    opened = open_envelope(blob, kind.KIND, keys, threshold, limit)
    document = from_payload(kind, opened.payload)
    if document.mesh != mesh:
        raise VerificationError(VerificationReason.MESH, "belongs to another mesh", document=kind.KIND)
    return document, opened.digest


def unverified_document(kind: type[Document], blob: bytes, limit: int = canonical.DEFAULT_LIMIT) -> Document:
    """Decode a document without checking signatures. Raises `VerificationError`: malformed, kind, version."""
    return from_payload(kind, read_unverified(blob, kind.KIND, limit).payload)


def unsigned_bytes(document: Slice | Slices) -> bytes:
    """Encode a slice or shard. Raises `NotCanonicalError`."""
    return canonical.encode(encode_document(document, strict=True))


def read_slice(blob: bytes) -> Slice:
    """Decode a slice without checking its digest. Raises `VerificationError`: malformed, version."""
    return _read_unsigned(Slice, blob, "slice", size_limits.SLICE)


def read_shard(blob: bytes, limit: int = canonical.DEFAULT_LIMIT) -> Mapping[str, str]:
    """Decode a shard into slice digests by node. Raises `VerificationError`: malformed, version."""
    return _read_unsigned(Slices, blob, "shard", limit).nodes


def _read_unsigned(kind: type[Noun], blob: bytes, name: str, limit: int) -> Noun:
    try:
        payload = canonical.decode(blob, limit)
    except NotCanonicalError as error:
        raise VerificationError(VerificationReason.MALFORMED, f"{error}", document=name) from None
    return _decode_versioned(kind, payload, name)
