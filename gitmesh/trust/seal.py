"""Sealed values: encrypt, then sign, with the header inside too.

    header = canon({v, mesh, node, node_epoch, vault_epoch, secret, assignment, field, slot, version, alg})
    inner  = canon({ctx: sha256(header), value: "<text>" | {"b64": "..."}})
    ct     = crypto_box_seal(sodium_pad(inner, 256), node.seal)
    file   = DSSE(sealed, header + {ct}, vault.sign)

Anyone can seal to a public key, so the vault signs; and who holds a ciphertext could be given it under
another signed header, so the header stands inside too. Confirms go the other way in the same form.
"""

from __future__ import annotations

import unicodedata
from collections.abc import Mapping

import nacl.exceptions
import nacl.public
from msgspec import Struct
from nacl.bindings import sodium_pad, sodium_unpad

from gitmesh.core.model.codec import VERSION, DecodeError, decode, encode, encode_document
from gitmesh.core.model.mesh import Json
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.document_bytes import SignedDocument, check_version, payload_of, read_signed
from gitmesh.trust.documents import Confirm, Confirms, SealedHeader, Slice
from gitmesh.trust.envelope import DocumentKind, open_envelope, sign
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.fields import SecretId
from gitmesh.trust.keys import InvalidKeyError, SealingKey, SigningKey, raw_sign
from gitmesh.trust.secret import Secret

ALGORITHM = "sealedbox-pad256"
BLOCK = 256
"""What is sealed is padded to a multiple of this, in bytes. So a ciphertext in git does not tell how long a
password is."""
LARGEST = 1 << 20
"""The longest value, in bytes."""
_INNER = 4 * LARGEST
"""The longest JSON within a ciphertext, in bytes: room for the largest value as JSON spells it."""
_FILE = 8 * LARGEST
"""The longest sealed file, in bytes: room for `_INNER` in base64 twice, as ciphertext and as payload."""


def seal(header: SealedHeader, value: Secret, recipient: bytes, vault: SigningKey) -> bytes:
    """The file of a value sealed to the raw X25519 key `recipient`; other bytes each time.

    Raises `ValueError` for a value longer than `LARGEST` and for a key that nothing can be sealed to.
    """
    bound = _bound(header)
    ct = _encrypt_value(value, header.secret, bound, recipient)
    return sign(DocumentKind.SEALED, {**bound, "ct": ct}, [vault])


def open_sealed(blob: bytes, expected: SealedHeader, key: SealingKey, vault: bytes) -> Secret:
    """The value in a file that the vault (raw Ed25519 key) signed for exactly the place `expected`.

    Raises `VerificationError`: malformed, kind, signature, version, sealed-header, unseal, context (F2,
    S16–S18, S68).
    """
    try:
        payload = open_envelope(blob, DocumentKind.SEALED, [vault], limit=_FILE).payload
    except VerificationError as refused:
        if refused.why is not VerificationReason.SIGNATURE:
            raise
        raise VerificationError(refused.why, "the sealed value is not signed by the vault's key") from None
    name = f"{expected.secret} for {expected.node}"
    check_version(payload, name)
    ct = payload.pop("ct", None)
    bound = _bound(expected)
    if payload != bound:
        wrong = sorted(key for key in bound if payload.get(key) != bound[key])
        raise VerificationError(
            VerificationReason.SEALED_HEADER,
            f"{name}: sealed with a different {', '.join(wrong) or 'header'}",
        )
    return value_from_json(_decrypt(ct, key, binding_of(bound), "value", name), name)


class OpenedConfirms(Struct, frozen=True):
    """What a node confirmed, by secret, with its document's counters and digest."""

    document: Confirms
    digest: str
    confirms: Mapping[str, Confirm]


def seal_confirms(
    confirms: Mapping[str, Confirm],
    mesh: str,
    issued: int,
    node: str,
    epoch: int,
    seq: int,
    key: SigningKey,
    vault: bytes,
) -> bytes:
    """The file of a node's confirms, signed by it and sealed to the vault's raw X25519 key."""
    empty = Confirms(mesh=mesh, issued=issued, node=node, epoch=epoch, seq=seq, ct="")
    bound = header_of(empty)
    ct = _encrypt({"ctx": binding_of(bound), "confirms": encode(confirms, strict=True)}, vault)
    return sign(DocumentKind.CONFIRMS, {**bound, "ct": ct}, [key])


def open_confirms(blob: bytes, of: Slice, mesh: str, key: SealingKey) -> OpenedConfirms:
    """What the node of the approved slice `of` confirmed to the vault whose key is `key`.

    The caller holds the document's (epoch, seq) against what it saw before. Raises `VerificationError`:
    malformed, kind, signature, version, mesh, epoch, unseal, context.
    """
    document, digest = read_signed(Confirms, blob, mesh, [raw_sign(of.sign)], limit=_FILE)
    name = f"confirmations from {of.node}"
    if (document.node, document.epoch) != (of.node, of.epoch):
        raise VerificationError(VerificationReason.EPOCH, f"{name}: signed for another node or epoch")
    inner = _decrypt(document.ct, key, binding_of(header_of(document)), "confirms", name)
    try:
        confirms = decode(dict[SecretId, Confirm], inner, name, strict=True)
    except DecodeError as wrong:
        raise VerificationError(VerificationReason.UNSEAL, str(wrong)) from None
    return OpenedConfirms(document, digest, confirms)


def seal_issued(value: Secret, mesh: str, node: str, epoch: int, secret: str, vault: bytes) -> str:
    """A value that a backend on `node` issued, sealed to the vault's raw X25519 key, for `Confirm.issued`;
    other text each time. Raises `ValueError` as `seal` does."""
    return _encrypt_value(value, secret, _issued_bound(mesh, node, epoch, secret), vault)


def open_issued(text: str, mesh: str, node: str, epoch: int, secret: str, key: SealingKey) -> Secret:
    """The value in a `Confirm.issued` that `node` said in that epoch. Raises `VerificationError`: unseal,
    context."""
    where = f"{secret} as delivered by {node}"
    binding = binding_of(_issued_bound(mesh, node, epoch, secret))
    return value_from_json(_decrypt(text, key, binding, "value", where), where)


def _issued_bound(mesh: str, node: str, epoch: int, secret: str) -> dict[str, Json]:
    return {
        "v": VERSION,
        "alg": ALGORITHM,
        "mesh": mesh,
        "node": node,
        "node_epoch": epoch,
        "secret": secret,
        "kind": "issued",
    }


def _bound(header: SealedHeader) -> dict[str, Json]:
    return {**encode_document(header, strict=True), "alg": ALGORITHM}


def header_of(document: SignedDocument) -> dict[str, Json]:
    """All that a document says beside its ciphertext."""
    return {key: value for key, value in payload_of(document).items() if key != "ct"}


def binding_of(bound: Mapping[str, Json]) -> str:
    """What a ciphertext holds of the header that it is made under."""
    return canonical.digest(canonical.encode(dict(bound)))


def _encrypt_value(value: Secret, secret: str, bound: Mapping[str, Json], recipient: bytes) -> str:
    if len(value.reveal()) > LARGEST:
        raise ValueError(f"{secret}: longer than {LARGEST} bytes")
    return _encrypt({"ctx": binding_of(bound), "value": _value_to_json(value)}, recipient)


def _encrypt(inner: Mapping[str, Json], recipient: bytes) -> str:
    padded = sodium_pad(canonical.encode(dict(inner)), BLOCK)
    box = nacl.public.SealedBox(nacl.public.PublicKey(recipient))
    try:
        return canonical.to_base64(box.encrypt(padded))
    except nacl.exceptions.CryptoError:
        raise ValueError("cannot seal a secret to this key") from None


def _decrypt(ct: Json, key: SealingKey, binding: str, name: str, where: str) -> Json:
    """What stands under `name` in a ciphertext that was made under the header `binding` is the digest of."""
    try:
        padded = key.open(canonical.from_base64(ct))
        inner = canonical.decode(_unpad(padded), _INNER)
    except (NotCanonicalError, InvalidKeyError):
        raise VerificationError(
            VerificationReason.UNSEAL, f"{where}: cannot be decrypted, or the content is malformed"
        ) from None
    return bound_content(inner, binding, name, where)


def bound_content(inner: Json, binding: str, name: str, where: str) -> Json:
    """The same of what was decrypted. Raises `VerificationError`: unseal, context."""
    if not isinstance(inner, dict) or inner.keys() != {"ctx", name}:
        raise VerificationError(VerificationReason.UNSEAL, f"{where}: the decrypted content is malformed")
    if inner["ctx"] != binding:
        raise VerificationError(
            VerificationReason.BINDING, f"{where}: the content was sealed under a different header"
        )
    return inner[name]


def _unpad(padded: bytes) -> bytes:
    if len(padded) % BLOCK:
        raise NotCanonicalError("not padded")
    try:
        return sodium_unpad(padded, BLOCK)
    except nacl.exceptions.CryptoError:
        raise NotCanonicalError("not padded") from None


def _value_to_json(value: Secret) -> Json:
    """Text where JSON can say it plainly; any other bytes in base64, so that all come back the same."""
    try:
        text = value.text()
    except ValueError:
        return {"b64": canonical.to_base64(value.reveal())}
    controls = any(each < " " and each not in "\t\n\r" for each in text)
    if controls or not unicodedata.is_normalized("NFC", text):
        return {"b64": canonical.to_base64(value.reveal())}
    return text


def value_from_json(value: Json, where: str) -> Secret:
    """The value that a ciphertext spells as text or in base64. Raises `VerificationError`: unseal."""
    match value:
        case str(text):
            found = Secret(text)
        case {"b64": encoded, **rest} if not rest:
            try:
                found = Secret(canonical.from_base64(encoded))
            except NotCanonicalError:
                raise VerificationError(
                    VerificationReason.UNSEAL, f"{where}: the decrypted content is malformed"
                ) from None
        case _:
            raise VerificationError(VerificationReason.UNSEAL, f"{where}: the decrypted content is malformed")
    if len(found.reveal()) > LARGEST:
        raise VerificationError(VerificationReason.UNSEAL, f"{where}: longer than {LARGEST} bytes")
    return found
