"""Encode and decode trust documents.

`read_signed` verifies signed documents against their authorised keys. Unsigned documents are bound by a
digest in a signed one: see `read_slice`, `read_shard` and `declaration_bytes.read_declaration`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from typing import ClassVar, Protocol, TypeVar

from gitmesh import __version__
from gitmesh.core.model import size_limits
from gitmesh.core.model.codec import VERSION, DecodeError, decode, decode_document, encode_document
from gitmesh.core.model.format_versions import can_read
from gitmesh.core.model.mesh import Json
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.documents import Slice, Slices
from gitmesh.trust.envelope import DocumentKind, open_envelope, read_unverified, sign
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.fields import Release
from gitmesh.trust.keys import Signer
from gitmesh.trust.parts import EMPTY, SLICE, Layout, join_document, without_parts
from gitmesh.trust.sshsig import VerifyingKey

_VERSION_WITH_FORMATS = 2
"""The `v` of a deploy that has `formats`. It makes releases before 0.4.0 ask for an upgrade, whereas the
unknown key alone would make them report a damaged document."""


class SignedDocument(Protocol):
    """A document that is the payload of a signed envelope."""

    KIND: ClassVar[DocumentKind]

    @property
    def mesh(self) -> str:
        """Return the id of the document's mesh."""


Document = TypeVar("Document", bound=SignedDocument)


Noun = TypeVar("Noun")


def payload_of(document: SignedDocument) -> dict[str, Json]:
    payload = encode_document(document, strict=True)
    if document.KIND is DocumentKind.DEPLOY and "formats" in payload:
        payload["v"] = _VERSION_WITH_FORMATS
    # A report quotes file names and programs' output, which must not prevent it from being sent.
    return canonical.normalise_texts(payload) if document.KIND is DocumentKind.REPORT else payload


def sign_document(document: SignedDocument, keys: Sequence[Signer]) -> bytes:
    """Return `document` in an envelope signed by all `keys`.

    Raises `NotCanonicalError`, and `InvalidKeyError` if a key fails to sign.
    """
    return sign(document.KIND, payload_of(document), keys)


def from_payload(kind: type[Document], payload: Mapping[str, Json]) -> Document:
    """Decode an envelope's payload as `kind`. Raises `VerificationError`: version, malformed."""
    if kind.KIND is DocumentKind.DEPLOY and "formats" in payload:
        _check_formats(payload["formats"])
        check_version(payload, kind.KIND, _VERSION_WITH_FORMATS)
        payload = {**payload, "v": VERSION}
    return _decode_versioned(kind, payload, kind.KIND)


def _check_formats(value: Json) -> None:
    """Raise `VerificationError` unless this release can read a deploy's `formats`."""
    try:
        formats = decode(Release, value, "deploy.formats", strict=True)
    except DecodeError as error:
        raise VerificationError(VerificationReason.MALFORMED, str(error)) from None
    if not can_read(__version__, formats):
        raise VerificationError(
            VerificationReason.VERSION,
            f"uses the formats of gitmesh {formats}, but {__version__} is installed; upgrade gitmesh",
            document=DocumentKind.DEPLOY,
        )


def _decode_versioned(kind: type[Noun], payload: Json, name: str) -> Noun:
    check_version(payload, name)
    try:
        return decode_document(kind, payload, name, strict=True)
    except DecodeError as error:
        raise VerificationError(VerificationReason.MALFORMED, str(error)) from None


def check_version(payload: Json, name: str, supported: int = VERSION) -> None:
    """Raise `VerificationError` if the payload's format version is missing or unsupported (S65)."""
    version = payload.get("v") if isinstance(payload, dict) else None
    if type(version) is not int:
        raise VerificationError(
            VerificationReason.MALFORMED, "the format version `v` is missing", document=name
        )
    if version != supported:
        raise VerificationError(
            VerificationReason.VERSION,
            f"uses format {version}, but this gitmesh reads format {supported}; upgrade gitmesh",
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
    layout: Layout | None = None,
    files: Mapping[str, bytes] = EMPTY,
) -> tuple[Document, str]:
    """Verify that `threshold` of `keys` signed a document for `mesh`. Return it and its payload digest.

    A document with a `layout` may list parts, which must be in `files`. Raises `VerificationError`:
    malformed, kind, signature, threshold, version, mesh, missing, digest.
    """
    opened = open_envelope(blob, kind.KIND, keys, threshold, limit)
    document = from_payload(
        kind, opened.payload if layout is None else join_document(layout, opened.payload, files)
    )
    if document.mesh != mesh:
        raise VerificationError(VerificationReason.MESH, "belongs to another mesh", document=kind.KIND)
    return document, opened.digest


def unverified_document(kind: type[Document], blob: bytes, limit: int = canonical.DEFAULT_LIMIT) -> Document:
    """Decode a document without checking signatures. Raises `VerificationError`: malformed, kind, version."""
    return from_payload(kind, read_unverified(blob, kind.KIND, limit).payload)


def unsigned_bytes(document: Slice | Slices) -> bytes:
    """Encode a slice or shard. Raises `NotCanonicalError`."""
    return canonical.encode(encode_document(document, strict=True))


def read_slice(blob: bytes, files: Mapping[str, bytes] = EMPTY, folder: str = "") -> Slice:
    """Decode a slice with its parts, without checking the digest of `blob`.

    Raises `VerificationError`: malformed, version, missing, digest.
    """
    index = _parse(blob, "slice", size_limits.SLICE)
    return _decode_versioned(Slice, join_document(SLICE, index, files, folder), "slice")


def read_slice_index(blob: bytes) -> Slice:
    """Decode a slice without its parts, for the node's keys and state. Raises like `read_slice`."""
    return _decode_versioned(Slice, without_parts(_parse(blob, "slice", size_limits.SLICE)), "slice")


@lru_cache(maxsize=256)
def read_shard(blob: bytes, limit: int = canonical.DEFAULT_LIMIT) -> Slices:
    """Decode a shard, once for all of its nodes. Raises `VerificationError`: malformed, version."""
    return _decode_versioned(Slices, _parse(blob, "shard", limit), "shard")


def _parse(blob: bytes, name: str, limit: int) -> Json:
    try:
        return canonical.decode(blob, limit)
    except NotCanonicalError as error:
        raise VerificationError(VerificationReason.MALFORMED, f"{error}", document=name) from None
