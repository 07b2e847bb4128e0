"""Enrolment: how a machine's keys come to be a node's (C7).

The machine signs its keys with the new signing key, which shows that it has it, and with a second key that
the mesh knows already: that of its one-time token, whose public half stands in the node's file, or the one
that the node had before. Git and the controller have neither, so they can check an enrolment and make none.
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
from gitmesh.trust.keys import SIZE, InvalidKeyError, SigningKey, raw_sign
from gitmesh.trust.secret import Secret

FILE = "enrol.json"
"""The document's name in its ref of the mailbox."""
LIMIT = 16 << 10
"""The longest enrolment that is read, in bytes."""
_TOKEN = "gitmesh-enrol-1"  # noqa: S105 - how the text of every token begins
_LONGEST = 256
"""Characters that are read of a token: room for `_TOKEN`, a node's name of 63 and a key in base64."""
_CONSONANTS, _VOWELS = "bdfghjklmnprstvz", "aiou"
_QUINTS = 5
"""Words of a fingerprint, of 16 bits each."""


class Token(Struct, frozen=True):
    """The one-time token of a node: a signing key that the machine is given, and nobody keeps (C7)."""

    node: str
    key: SigningKey

    @classmethod
    def generate(cls, node: str) -> Self:
        """A new one for `node`."""
        return cls(node, SigningKey.generate())

    @classmethod
    def parse(cls, given: Secret) -> Self:
        """The token whose text was given, with blanks around it or without. Raises `InvalidKeyError`, which
        repeats nothing of it."""
        try:
            start, node, encoded = given.text().strip()[:_LONGEST].split(":")
            seed = from_base64(encoded)
        except (ValueError, NotCanonicalError):
            start, node, seed = "", "", b""
        if start != _TOKEN or len(seed) != SIZE or not re.fullmatch(r"[a-z0-9-]{1,63}", node, re.ASCII):
            raise InvalidKeyError(f"not an enrolment token: expected `{_TOKEN}:NODE:` followed by base64")
        return cls(node, SigningKey(seed))

    @property
    def text(self) -> Secret:
        """The token as it is carried to the machine."""
        seed = self.key.to_file().decode("ascii").strip().partition(":")[2]
        return Secret(f"{_TOKEN}:{self.node}:{seed}")


def make_enrolment(
    mesh: str, node: str, keys: Keys, sign: SigningKey, known: SigningKey, issued: int
) -> bytes:
    """The enrolment of `keys` as the node's, signed by its new key `sign` and by the `known` one: its
    token's, or the one that it had before. `issued` is in seconds."""
    document = Enrol(
        mesh=mesh,
        issued=issued,
        node=node,
        epoch=keys.epoch,
        sign=keys.sign,
        seal=keys.seal,
        git=keys.git,
        wireguard=keys.wireguard,
    )
    return sign_document(document, [sign, known])


def open_enrolment(blob: bytes, mesh: str, node: str, known: str, epoch: int) -> Keys:
    """The keys that an enrolment brings, once its own key and the one spelled `known` have both signed it
    for this node, mesh and epoch.

    Raises `VerificationError`: malformed, kind, signature, threshold, version, mesh, not-in-mesh, epoch.
    """
    claimed = unverified_document(Enrol, blob, LIMIT)
    if raw_sign(claimed.sign) == raw_sign(known):
        raise VerificationError(
            VerificationReason.SIGNATURE,
            "enrol: the new key is the same as the key that authorises the request",
        )
    keys = (raw_sign(claimed.sign), raw_sign(known))
    document, _ = read_signed(Enrol, blob, mesh, keys, threshold=2, limit=LIMIT)
    if document.node != node:
        raise VerificationError(VerificationReason.NOT_IN_MESH, "enrol: the request is for another node")
    if document.epoch != epoch:
        raise VerificationError(
            VerificationReason.EPOCH, f"enrol: expected epoch {epoch}, found {document.epoch}"
        )
    return Keys(document.sign, document.seal, document.epoch, document.git, document.wireguard)


def one_line(blob: bytes) -> str:
    """The document as one line, to be handed over where no mailbox can be reached."""
    return to_base64(blob)


def from_line(text: bytes) -> bytes:
    """The document in a file or a line: as it stands in the mailbox, or as `one_line` spells it. What is
    neither is left for `open_enrolment` to refuse."""
    stripped = text.strip()
    try:
        return stripped if stripped.startswith(b"{") else from_base64(stripped.decode("ascii"))
    except (NotCanonicalError, UnicodeDecodeError):
        return stripped


def fingerprint(mesh: str, node: str, keys: Keys) -> str:
    """What a person compares on both sides, in syllables that can be said on a telephone: 80 bits of a digest
    of everything that the enrolment brings.

    Each group is 16 bits as a consonant, a vowel, a consonant, a vowel, a consonant ("proquints").
    """
    fields = {"mesh": mesh, "node": node, "epoch": keys.epoch, "sign": keys.sign, "seal": keys.seal}
    fields |= {} if keys.git is None else {"git": keys.git}
    fields |= {} if keys.wireguard is None else {"wireguard": keys.wireguard}
    digest = hashlib.sha256(canonical.encode(fields)).digest()
    numbers = (int.from_bytes(digest[2 * each : 2 * each + 2], "big") for each in range(_QUINTS))
    return "-".join(map(_quint, numbers))


def _quint(number: int) -> str:
    return "".join((
        _CONSONANTS[number >> 12],
        _VOWELS[number >> 10 & 3],
        _CONSONANTS[number >> 6 & 15],
        _VOWELS[number >> 4 & 3],
        _CONSONANTS[number & 15],
    ))  # fmt: skip


def next_epoch(keys: Keys | None) -> int:
    """The epoch of the keys that come after `keys`."""
    return 1 if keys is None else keys.epoch + 1
