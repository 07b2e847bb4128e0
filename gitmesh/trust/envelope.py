"""Signed documents as DSSE 1.0.2 envelopes.

The payload type is signed, so a signature is never valid for another kind of document. Exactly the verified
bytes are parsed. A document is identified by its payload's digest, never its envelope's, because `keyid` is a
hint that anyone can change.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum

import nacl.exceptions
import nacl.signing
from msgspec import Struct

from gitmesh.core.model.mesh import Json
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import Signer
from gitmesh.trust.sshsig import VerifyingKey, raw_key, raw_of

MAX_SIGNATURES = 32
"""The maximum number of signatures in an envelope."""


class DocumentKind(StrEnum):
    """The closed set of signed documents."""

    ROOT = "root"
    APPROVAL = "approval"
    DEPLOY = "deploy"
    VAULT_INDEX = "vault-index"
    SEALED = "sealed"
    ANSWERS = "answers"
    CONFIRMS = "confirms"
    REPORT = "report"
    ENROL = "enrol"
    BACKUP = "backup"
    REVEAL = "reveal"

    @property
    def type(self) -> str:
        """Return the DSSE payload type."""
        return f"application/vnd.gitmesh.{self.value}.v1+json"


class Payload(Struct, frozen=True):
    """An envelope's decoded payload and the digest of the payload's bytes."""

    payload: dict[str, Json]
    digest: str


def pae(type_: str, body: bytes) -> bytes:
    """Return DSSE's pre-authentication encoding, the bytes that are signed."""
    name = type_.encode("utf-8")
    return b"DSSEv1 %d %s %d %s" % (len(name), name, len(body), body)


def sign(kind: DocumentKind, payload: Mapping[str, Json], keys: Sequence[Signer]) -> bytes:
    """Return `payload` in an envelope signed by all `keys`. With machine keys, this is deterministic.

    Raises `NotCanonicalError`, and `InvalidKeyError` if a person's key fails to sign.
    """
    body = canonical.encode(dict(payload))
    message = pae(kind.type, body)
    entries = {_key_id(key.public_text): key.sign(message) for key in keys}
    return _encode_envelope(kind, body, entries)


def add_signature(blob: bytes, kind: DocumentKind, key: Signer) -> bytes:
    """Return the envelope with a signature by `key` added, replacing any earlier one by that key.

    Raises `VerificationError` (malformed, kind), and `InvalidKeyError` if signing fails.
    """
    body, entries = _parse_envelope(blob, kind, canonical.DEFAULT_LIMIT)
    signatures = {hint: signature for hint, signature in entries if hint != _key_id(key.public_text)}
    if len(signatures) >= MAX_SIGNATURES:
        raise VerificationError(
            VerificationReason.MALFORMED,
            f"already has the maximum of {MAX_SIGNATURES} signatures",
            document=kind,
        )
    return _encode_envelope(
        kind, body, {**signatures, _key_id(key.public_text): key.sign(pae(kind.type, body))}
    )


def signed_by(blob: bytes, kind: DocumentKind, keys: Sequence[VerifyingKey]) -> tuple[VerifyingKey, ...]:
    """Return the `keys` that signed, one per raw key. Raises `VerificationError`: malformed, kind."""
    body, entries = _parse_envelope(blob, kind, canonical.DEFAULT_LIMIT)
    return tuple(
        _verified_signers(pae(kind.type, body), [signature for _, signature in entries], keys).values()
    )


def _key_id(public: str) -> str:
    return canonical.digest(raw_key(public))[:16]


def _encode_envelope(kind: DocumentKind, body: bytes, entries: Mapping[str, bytes]) -> bytes:
    """Return a DSSE envelope for `body`. `entries` are the signatures by key id."""
    signatures = [
        {"keyid": hint, "sig": canonical.to_base64(signature)} for hint, signature in sorted(entries.items())
    ]
    envelope = {"payload": canonical.to_base64(body), "payloadType": kind.type, "signatures": signatures}
    return canonical.encode(envelope)


def open_envelope(
    blob: bytes,
    kind: DocumentKind,
    keys: Collection[VerifyingKey],
    threshold: int = 1,
    limit: int = canonical.DEFAULT_LIMIT,
) -> Payload:
    """Return the payload if at least `threshold` distinct raw `keys` signed it (S13).

    `limit` is the maximum size in bytes. Raises `VerificationError`: malformed, kind, signature, threshold.
    """
    body, entries = _parse_envelope(blob, kind, limit)
    signed = _verified_signers(pae(kind.type, body), [signature for _, signature in entries], keys)
    if not signed:
        raise VerificationError(
            VerificationReason.SIGNATURE, "not signed by an authorised key", document=kind
        )
    if threshold < 1 or len(signed) < threshold:
        raise VerificationError(
            VerificationReason.THRESHOLD,
            f"signed by {len(signed)} of the {threshold} required keys",
            document=kind,
        )
    return _decode_payload(body, kind, limit)


def read_unverified(blob: bytes, kind: DocumentKind, limit: int = canonical.DEFAULT_LIMIT) -> Payload:
    """Return the payload without checking signatures. Raises `VerificationError`: malformed, kind.

    Use this to find the keys to verify with, such as a root's own keys or those of an enrolment's node.
    """
    body, _ = _parse_envelope(blob, kind, limit)
    return _decode_payload(body, kind, limit)


def _parse_envelope(blob: bytes, kind: DocumentKind, limit: int) -> tuple[bytes, list[tuple[str, bytes]]]:
    """Return the payload bytes and the (key id, signature) pairs, all unverified."""
    try:
        match canonical.decode(blob, limit):
            case {"payload": str(payload), "payloadType": str(type_), "signatures": list(entries), **rest}:
                if rest or len(entries) > MAX_SIGNATURES:
                    raise NotCanonicalError("the envelope has an unknown field or too many signatures")
                if type_ != kind.type:
                    raise VerificationError(
                        VerificationReason.KIND,
                        "the envelope contains another kind of document",
                        document=kind,
                    )
                return canonical.from_base64(payload), [_parse_signature(each) for each in entries]
            case _:
                raise NotCanonicalError("not a signed envelope")
    except NotCanonicalError as error:
        raise VerificationError(VerificationReason.MALFORMED, f"{error}", document=kind) from None


def _parse_signature(entry: Json) -> tuple[str, bytes]:
    match entry:
        case {"keyid": str(hint), "sig": str(text), **rest} if not rest:
            return hint, canonical.from_base64(text)
        case _:
            raise NotCanonicalError("a signature is malformed")


def _verified_signers(
    message: bytes, signatures: list[bytes], keys: Collection[VerifyingKey]
) -> dict[bytes, VerifyingKey]:
    """Return the `keys` with a valid signature, by raw key. The envelope's key ids are ignored."""
    return {
        raw_of(key): key
        for key in keys
        if any(_is_valid_signature(key, message, each) for each in signatures)
    }


def _is_valid_signature(key: VerifyingKey, message: bytes, signature: bytes) -> bool:
    if not isinstance(key, bytes):
        return key.verifies(message, signature)
    try:
        nacl.signing.VerifyKey(key).verify(message, signature)
    except nacl.exceptions.CryptoError:  # a bad signature, or a key or signature of a wrong length
        return False
    return True


def _decode_payload(body: bytes, kind: DocumentKind, limit: int) -> Payload:
    try:
        payload = canonical.decode(body, limit)
    except NotCanonicalError as error:
        raise VerificationError(
            VerificationReason.MALFORMED, f"invalid payload: {error}", document=kind
        ) from None
    if not isinstance(payload, dict):
        raise VerificationError(
            VerificationReason.MALFORMED, "the payload is not a JSON object", document=kind
        )
    return Payload(payload, canonical.digest(body))
