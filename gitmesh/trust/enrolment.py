"""Enrolment: binding a machine's keys to a node (C7).

The machine signs its keys twice: with the new signing key, to prove possession, and with a key that the mesh
already knows. That is the one-time token's key, whose public half is in the node's file, or the node's
previous key. The git host and the controller have neither, so they can verify an enrolment but not forge one.
"""

from __future__ import annotations

import hashlib
import re
from typing import Self

from msgspec import Struct

from gitmesh.core.model.mesh import Keys
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError, from_base64, to_base64
from gitmesh.trust.document_bytes import read_signed, sign_document, unverified_document
from gitmesh.trust.documents import Enrol
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import KEY_BYTES, InvalidKeyError, SigningKey, raw_signing_key
from gitmesh.trust.secret import Secret

FILE = "enrol.json"
"""The request's file name in its mailbox ref."""
LIMIT = 16 << 10
"""The maximum size of an enrolment request in bytes."""
_TOKEN_PREFIX = "gitmesh-enrol-2"  # noqa: S105 - a public prefix
_MAX_TOKEN_CHARS = 256
"""Enough for the prefix, a 63-character node name and a base64 key."""
_CONSONANTS, _VOWELS = "bdfghjklmnprstvz", "aiou"
_FINGERPRINT_WORDS = 5
"""The number of 16-bit words in a fingerprint."""


class Token(Struct, frozen=True):
    """A node's one-time token: a signing key that is given to the machine and never stored (C7)."""

    node: str
    key: SigningKey

    @classmethod
    def generate(cls, node: str) -> Self:
        return cls(node, SigningKey.generate())

    @classmethod
    def parse(cls, given: Secret) -> Self:
        """Parse a token, ignoring outer whitespace. Raises `InvalidKeyError` without quoting the input."""
        try:
            start, node, encoded = given.text().strip()[:_MAX_TOKEN_CHARS].split(":")
            seed = from_base64(encoded)
        except (ValueError, NotCanonicalError):
            start, node, seed = "", "", b""
        if (
            start != _TOKEN_PREFIX
            or len(seed) != KEY_BYTES
            or not re.fullmatch(r"[a-z0-9-]{1,63}", node, re.ASCII)
        ):
            raise InvalidKeyError(
                f"not an enrolment token: expected `{_TOKEN_PREFIX}:NODE:` followed by base64"
            )
        return cls(node, SigningKey(seed))

    @property
    def text(self) -> Secret:
        """Return the token's text form, to be copied to the machine."""
        seed = self.key.to_file().decode("ascii").strip().partition(":")[2]
        return Secret(f"{_TOKEN_PREFIX}:{self.node}:{seed}")


def make_enrolment(
    mesh: str,
    node: str,
    keys: Keys,
    *,
    sign: SigningKey,
    known: SigningKey,
    issued: int,
    arch: str | None = None,
) -> bytes:
    """Return an enrolment request for `keys`, signed by the new key `sign` and by `known`.

    `known` is the token's key or the node's previous key. `issued` is in seconds.
    """
    document = Enrol(
        mesh=mesh,
        issued=issued,
        node=node,
        epoch=keys.epoch,
        sign=keys.sign,
        seal=keys.seal,
        git=keys.git,
        wireguard=keys.wireguard,
        forge=keys.forge,
        arch=arch,
    )
    return sign_document(document, [sign, known])


def open_enrolment(blob: bytes, mesh: str, node: str, known: str, epoch: int) -> Keys:
    """Return a request's keys if both its new key and `known` signed it for this mesh, node and epoch.

    Raises `VerificationError`: malformed, kind, signature, threshold, version, mesh, not-in-mesh, epoch.
    """
    claimed = unverified_document(Enrol, blob, LIMIT)
    if raw_signing_key(claimed.sign) == raw_signing_key(known):
        raise VerificationError(
            VerificationReason.SIGNATURE,
            "enrol: the new key is the same as the key that authorises the request",
        )
    keys = (raw_signing_key(claimed.sign), raw_signing_key(known))
    document, _ = read_signed(Enrol, blob, mesh, keys=keys, threshold=2, limit=LIMIT)
    if document.node != node:
        raise VerificationError(VerificationReason.NOT_IN_MESH, "enrol: the request is for another node")
    if document.epoch != epoch:
        raise VerificationError(
            VerificationReason.EPOCH, f"enrol: expected epoch {epoch}, found {document.epoch}"
        )
    return Keys(
        document.sign,
        document.seal,
        document.epoch,
        git=document.git,
        wireguard=document.wireguard,
        forge=document.forge,
    )


def enrolled_architecture(blob: bytes) -> str | None:
    """Return the architecture in a request that `open_enrolment` has accepted, if it states one."""
    return unverified_document(Enrol, blob, LIMIT).arch


def enrolment_to_line(blob: bytes) -> str:
    """Encode a request as one line, for manual transfer when the mailbox is unreachable."""
    return to_base64(blob)


def enrolment_from_line(text: bytes) -> bytes:
    """Return the request in JSON or one-line `text`. Invalid input is left for `open_enrolment` to reject."""
    stripped = text.strip()
    try:
        return stripped if stripped.startswith(b"{") else from_base64(stripped.decode("ascii"))
    except (NotCanonicalError, UnicodeDecodeError):
        return stripped


def fingerprint(mesh: str, node: str, keys: Keys) -> str:
    """Return a pronounceable 80-bit digest of the enrolled keys, for a person to compare on both sides.

    Each word is a proquint: 16 bits as five alternating consonants and vowels, easy to read over the phone.
    """
    fields = {"mesh": mesh, "node": node, "epoch": keys.epoch, "sign": keys.sign, "seal": keys.seal}
    fields |= {} if keys.git is None else {"git": keys.git}
    fields |= {} if keys.wireguard is None else {"wireguard": keys.wireguard}
    fields |= {} if keys.forge is None else {"forge": dict(keys.forge)}
    digest = hashlib.sha256(canonical.encode(fields)).digest()
    numbers = (int.from_bytes(digest[2 * each : 2 * each + 2], "big") for each in range(_FINGERPRINT_WORDS))
    return "-".join(map(_proquint, numbers))


def _proquint(number: int) -> str:
    """Encode a 16-bit number as a pronounceable five-letter word."""
    return "".join((
        _CONSONANTS[number >> 12],
        _VOWELS[number >> 10 & 3],
        _CONSONANTS[number >> 6 & 15],
        _VOWELS[number >> 4 & 3],
        _CONSONANTS[number & 15],
    ))  # fmt: skip


def next_epoch(keys: Keys | None) -> int:
    """Return the epoch for the keys that replace `keys`, or 1 for a node without keys."""
    return 1 if keys is None else keys.epoch + 1
