"""Sealed values: encrypt, then sign, with the header also bound inside the ciphertext.

    header = canon({v, mesh, node, node_epoch, vault_epoch, secret, assignment, field, slot, version, alg})
    inner  = canon({ctx: sha256(header), value: "<text>" | {"b64": "..."}})
    ct     = crypto_box_seal(sodium_pad(inner, 256), node.seal)
    file   = DSSE(sealed, header + {ct}, vault.sign)

The vault signs because anyone can seal to a public key. The inner digest keeps a ciphertext from being
reused under another signed header. Confirmations use the same format, from a node to the vault.
"""

from __future__ import annotations

import json
import unicodedata
from collections.abc import Mapping

import nacl.exceptions
import nacl.public
from msgspec import Struct
from nacl.bindings import sodium_pad, sodium_unpad

from gitmesh.core.model.codec import VERSION, DecodeError, decode, encode, encode_document
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Json
from gitmesh.trust import canonical, parts
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.document_bytes import SignedDocument, check_version, payload_of, read_signed
from gitmesh.trust.documents import Confirm, Confirms, SealedHeader, Slice
from gitmesh.trust.envelope import DocumentKind, open_envelope, sign
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.fields import SecretId
from gitmesh.trust.keys import InvalidKeyError, SealingKey, SigningKey, raw_signing_key
from gitmesh.trust.secret import Secret

CONFIRMS_FILE = "confirms.json"
_CONFIRMS_PARTS = parts.Layout("confirms", lambda _: iter([parts.Table(("served",), lambda node, _: node)]))
ALGORITHM = "sealedbox-pad256"
BLOCK = 256
"""The padding block size in bytes. Padding keeps a ciphertext in git from revealing a password's length."""
MAX_VALUE_BYTES = 1 << 20
"""The maximum size of a secret value."""
_MAX_INNER_BYTES = 4 * MAX_VALUE_BYTES
"""The maximum size of the JSON inside a ciphertext: enough for the largest value once encoded."""
_MAX_FILE_BYTES = 8 * MAX_VALUE_BYTES
"""The maximum size of a sealed file: the inner JSON in base64 twice, as ciphertext and as payload."""


def seal(header: SealedHeader, value: Secret, recipient: bytes, vault: SigningKey) -> bytes:
    """Return a signed file with `value` sealed to the raw X25519 key `recipient`. Not deterministic.

    Raises `ValueError` if the value exceeds `MAX_VALUE_BYTES` or the key is unusable.
    """
    bound = _header_fields(header)
    ct = _encrypt_value(value, header.secret, bound, recipient)
    return sign(DocumentKind.SEALED, {**bound, "ct": ct}, [vault])


def open_sealed(blob: bytes, expected: SealedHeader, key: SealingKey, vault: bytes) -> Secret:
    """Decrypt a value that the `vault` (raw Ed25519 key) signed with exactly the `expected` header.

    Raises `VerificationError`: malformed, kind, signature, version, sealed-header, unseal, context (F2,
    S16–S18, S68).
    """
    try:
        payload = open_envelope(blob, DocumentKind.SEALED, [vault], limit=_MAX_FILE_BYTES).payload
    except VerificationError as refused:
        if refused.why is not VerificationReason.SIGNATURE:
            raise
        raise VerificationError(refused.why, "the sealed value is not signed by the vault's key") from None
    name = f"{expected.secret} for {expected.node}"
    check_version(payload, name)
    ct = payload.pop("ct", None)
    bound = _header_fields(expected)
    if payload != bound:
        mismatched = sorted(key for key in bound if payload.get(key) != bound[key])
        raise VerificationError(
            VerificationReason.SEALED_HEADER,
            f"{name}: sealed with a different {', '.join(mismatched) or 'header'}",
        )
    return value_from_json(_decrypt(ct, key, binding_of(bound), "value", name), name)


class OpenedConfirms(Struct, frozen=True):
    """A node's decrypted confirmations by secret, with their document and its digest."""

    document: Confirms
    digest: str
    confirms: Mapping[str, Confirm]


def confirms_files(
    confirms: Mapping[str, Confirm], header: Confirms, key: SigningKey, vault: bytes, *, split: bool
) -> dict[str, bytes]:
    """Return sealed confirmations by path. With `split`, those of other nodes' secrets are in parts."""
    by_node: dict[str, dict[str, Json]] = {header.node: {}}
    for secret, each in confirms.items():
        by_node.setdefault(node_of(secret) if split else header.node, {})[secret] = encode(each, strict=True)
    bound, files = header_of(header), dict[str, bytes]()
    served = {
        node: _encrypt({"ctx": binding_of(bound), "confirms": each}, vault) for node, each in by_node.items()
    }
    payload = {**bound, "ct": served.pop(header.node)}
    if served:
        files = parts.split_document(_CONFIRMS_PARTS, {**payload, "served": served})
        payload = json.loads(files[CONFIRMS_FILE])
    return {**files, CONFIRMS_FILE: sign(DocumentKind.CONFIRMS, payload, [key])}


def open_confirms(
    blob: bytes, slice_: Slice, mesh: str, key: SealingKey, files: Mapping[str, bytes] = parts.EMPTY
) -> OpenedConfirms:
    """Verify a node's confirmations against its approved slice and decrypt them with the vault's `key`.

    The caller must check the document's (epoch, seq) for rollback. Raises `VerificationError`: malformed,
    kind, signature, version, mesh, epoch, unseal, context.
    """
    document, digest = read_signed(
        Confirms,
        blob,
        mesh,
        keys=[raw_signing_key(slice_.sign)],
        limit=_MAX_FILE_BYTES,
        layout=_CONFIRMS_PARTS,
        files=files,
    )
    name = f"confirmations from {slice_.node}"
    if (document.node, document.epoch) != (slice_.node, slice_.epoch):
        raise VerificationError(VerificationReason.EPOCH, f"{name}: signed for another node or epoch")
    binding, confirms = binding_of(header_of(document)), dict[str, Confirm]()
    try:
        for ct in (document.ct, *(document.served or {}).values()):
            inner = _decrypt(ct, key, binding, "confirms", name)
            confirms |= decode(dict[SecretId, Confirm], inner, name, strict=True)
    except DecodeError as error:
        raise VerificationError(VerificationReason.UNSEAL, str(error)) from None
    return OpenedConfirms(document, digest, confirms)


def seal_issued(value: Secret, mesh: str, node: str, *, epoch: int, secret: str, vault: bytes) -> str:
    """Seal a value issued by a backend on `node` to the vault's raw X25519 key, for `Confirm.issued`.

    Not deterministic. Raises `ValueError` like `seal`.
    """
    return _encrypt_value(value, secret, _issued_header(mesh, node, epoch, secret), vault)


def open_issued(text: str, mesh: str, node: str, *, epoch: int, secret: str, key: SealingKey) -> Secret:
    """Decrypt a `Confirm.issued` that `node` sent in `epoch`. Raises `VerificationError`: unseal, context."""
    subject = f"{secret} as delivered by {node}"
    binding = binding_of(_issued_header(mesh, node, epoch, secret))
    return value_from_json(_decrypt(text, key, binding, "value", subject), subject)


def _issued_header(mesh: str, node: str, epoch: int, secret: str) -> dict[str, Json]:
    return {
        "v": VERSION,
        "alg": ALGORITHM,
        "mesh": mesh,
        "node": node,
        "node_epoch": epoch,
        "secret": secret,
        "kind": "issued",
    }


def _header_fields(header: SealedHeader) -> dict[str, Json]:
    return {**encode_document(header, strict=True), "alg": ALGORITHM}


def header_of(document: SignedDocument) -> dict[str, Json]:
    """Return all fields of a document except its ciphertext."""
    return {key: value for key, value in payload_of(document).items() if key not in ("ct", "served")}


def binding_of(bound: Mapping[str, Json]) -> str:
    """Return the header digest that is embedded in a ciphertext to bind the two."""
    return canonical.digest(canonical.encode(dict(bound)))


def _encrypt_value(value: Secret, secret: str, bound: Mapping[str, Json], recipient: bytes) -> str:
    if len(value.reveal()) > MAX_VALUE_BYTES:
        raise ValueError(f"{secret}: longer than {MAX_VALUE_BYTES} bytes")
    return _encrypt({"ctx": binding_of(bound), "value": _value_to_json(value)}, recipient)


def _encrypt(inner: Mapping[str, Json], recipient: bytes) -> str:
    """Pad `inner`, seal it to the raw X25519 key `recipient`, and return the base64 ciphertext."""
    padded = sodium_pad(canonical.encode(dict(inner)), BLOCK)
    box = nacl.public.SealedBox(nacl.public.PublicKey(recipient))
    try:
        return canonical.to_base64(box.encrypt(padded))
    except nacl.exceptions.CryptoError:
        raise ValueError("cannot seal a secret to this key") from None


def _decrypt(ct: Json, key: SealingKey, binding: str, name: str, subject: str) -> Json:
    """Decrypt `ct`, check that it is bound to the header digest `binding`, and return its field `name`."""
    try:
        padded = key.open(canonical.from_base64(ct))
        inner = canonical.decode(_unpad(padded), _MAX_INNER_BYTES)
    except (NotCanonicalError, InvalidKeyError):
        raise VerificationError(
            VerificationReason.UNSEAL, f"{subject}: cannot be decrypted, or the content is malformed"
        ) from None
    return bound_content(inner, binding, name, subject)


def bound_content(inner: Json, binding: str, name: str, subject: str) -> Json:
    """Return field `name` of a plaintext bound to `binding`. Raises `VerificationError`: unseal, context."""
    if not isinstance(inner, dict) or inner.keys() != {"ctx", name}:
        raise VerificationError(VerificationReason.UNSEAL, f"{subject}: the decrypted content is malformed")
    if inner["ctx"] != binding:
        raise VerificationError(
            VerificationReason.BINDING, f"{subject}: the content was sealed under a different header"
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
    """Return plain NFC text as a string and anything else as base64, so that all bytes round-trip."""
    try:
        text = value.text()
    except ValueError:
        return {"b64": canonical.to_base64(value.reveal())}
    controls = any(each < " " and each not in "\t\n\r" for each in text)
    if controls or not unicodedata.is_normalized("NFC", text):
        return {"b64": canonical.to_base64(value.reveal())}
    return text


def value_from_json(value: Json, subject: str) -> Secret:
    """Decode a secret from a string or `{"b64": …}`. Raises `VerificationError`: unseal."""
    match value:
        case str(text):
            found = Secret(text)
        case {"b64": encoded, **rest} if not rest:
            try:
                found = Secret(canonical.from_base64(encoded))
            except NotCanonicalError:
                raise VerificationError(
                    VerificationReason.UNSEAL, f"{subject}: the decrypted content is malformed"
                ) from None
        case _:
            raise VerificationError(
                VerificationReason.UNSEAL, f"{subject}: the decrypted content is malformed"
            )
    if len(found.reveal()) > MAX_VALUE_BYTES:
        raise VerificationError(VerificationReason.UNSEAL, f"{subject}: longer than {MAX_VALUE_BYTES} bytes")
    return found
