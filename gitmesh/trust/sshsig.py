"""SSH signatures of people: public keys as OpenSSH spells them, and what `ssh-keygen -Y sign` makes.

Read here and not by `ssh-keygen -Y verify`: a node checks a root without starting a program, and what a
program prints is no proof. The format is OpenSSH's PROTOCOL.sshsig; keys of FIDO tokens are PROTOCOL.u2f's.
"""

from __future__ import annotations

import base64
import hashlib
import struct
from collections.abc import Sequence
from typing import Self

import nacl.exceptions
import nacl.signing
from msgspec import Struct

from gitmesh.trust.keys import SIZE, InvalidKeyError, raw_sign

NAMESPACE = "gitmesh"
"""What a signature is for: one that was made for git, a file or another program counts for nothing."""
PLAIN = "ssh-ed25519"
TOKEN = "sk-ssh-ed25519@openssh.com"  # noqa: S105 - the name of a key type
_MAGIC = b"SSHSIG"
_VERSION = 1
"""Of OpenSSH's SSHSIG format; a signature of another version does not count."""
_HASHES = {"sha256": hashlib.sha256, "sha512": hashlib.sha512}
_PRESENT = 0x01
"""The flag of a token that somebody touched."""
_LONGEST = 4096
"""The longest signature or key that is read, in bytes."""


class _WireFormatError(Exception):
    """Bytes that are not the structure that was expected."""


class SshKey(Struct, frozen=True):
    """An operator's public key: an Ed25519 key in a file or an agent, or one that a FIDO token holds.

    `raw` are its 32 bytes, `application` is what a token's key was made for, empty for a plain one.
    """

    type: str
    raw: bytes
    application: str = ""

    def __str__(self) -> str:
        return f"{self.type} {base64.b64encode(self.blob).decode('ascii')}"

    @property
    def blob(self) -> bytes:
        """The key as OpenSSH's wire format has it."""
        parts = [self.type.encode(), self.raw]
        return b"".join(_string(each) for each in [*parts, *([self.application.encode()] * self.token)])

    @property
    def token(self) -> bool:
        """Whether a FIDO token holds the private key."""
        return self.type == TOKEN

    @property
    def fingerprint(self) -> str:
        """As `ssh-keygen -l` prints it: `SHA256:` and base64 without padding."""
        return "SHA256:" + base64.b64encode(hashlib.sha256(self.blob).digest()).decode("ascii").rstrip("=")

    @classmethod
    def parse(cls, line: str) -> Self:
        """The key of an OpenSSH public key line, with or without a comment. Raises `InvalidKeyError`."""
        if line.startswith("-----BEGIN"):
            raise InvalidKeyError("this is a private key; use the public key from its .pub file")
        words = line.strip().split(None, 2)
        if len(words) < 2 or words[0] not in (PLAIN, TOKEN):
            raise InvalidKeyError(
                f"not an OpenSSH Ed25519 key: expected `{PLAIN}` or `{TOKEN}` followed by base64",
                "ssh-keygen -t ed25519",
            )
        try:
            blob = base64.b64decode(words[1], validate=True)
            key = cls._read(blob)
        except (ValueError, _WireFormatError):
            raise InvalidKeyError(f"the `{words[0]}` key is damaged: its base64 data is invalid") from None
        if key.type != words[0] or key.blob != blob:
            raise InvalidKeyError(
                f"the `{words[0]}` key is damaged: its base64 data does not match the key type"
            )
        return key

    @classmethod
    def _read(cls, blob: bytes) -> Self:
        """The key in wire format. Raises `_WireFormatError`."""
        type_, rest = _take(blob)
        raw, rest = _take(rest)
        application = b""
        if type_ == TOKEN.encode():
            application, rest = _take(rest)
        if rest or len(raw) != SIZE or type_ not in (PLAIN.encode(), TOKEN.encode()):
            raise _WireFormatError
        return cls(_text(type_), raw, _text(application))

    def verifies(self, message: bytes, signature: bytes, namespace: str = NAMESPACE) -> bool:
        """Whether `signature`, the bytes within ssh-keygen's armour, is this key's of `message`, made for
        `namespace`; a token's counts only where somebody touched it (S66)."""
        try:
            return self._verifies(message, signature, namespace.encode())
        except (_WireFormatError, nacl.exceptions.CryptoError, nacl.exceptions.ValueError):
            return False

    def _verifies(self, message: bytes, signature: bytes, namespace: bytes) -> bool:
        if len(signature) > _LONGEST or not signature.startswith(_MAGIC):
            raise _WireFormatError
        version, rest = _number(signature.removeprefix(_MAGIC))
        blob, rest = _take(rest)
        made_for, rest = _take(rest)
        reserved, rest = _take(rest)
        algorithm, rest = _take(rest)
        inner, rest = _take(rest)
        digest = _HASHES.get(_text(algorithm))
        if rest or version != _VERSION or reserved or digest is None:
            raise _WireFormatError
        if blob != self.blob or made_for != namespace:
            return False
        signed = _MAGIC + b"".join(
            _string(each) for each in (namespace, b"", algorithm, digest(message).digest())
        )
        if self.token:
            raw, counted = _of_token(inner)
            application, signed = self.application.encode(), hashlib.sha256(signed).digest()
            signed = hashlib.sha256(application).digest() + counted + signed
        else:
            raw = _of_plain(inner)
        nacl.signing.VerifyKey(self.raw).verify(signed, raw)
        return True


VerifyingKey = bytes | SshKey
"""What a signature is checked with: a machine's raw Ed25519 key, or a person's SSH key."""


def verifying_key(text: str) -> VerifyingKey:
    """The key that a role names: `ed25519:<base64>`, or an OpenSSH public key. Raises `InvalidKeyError`."""
    return SshKey.parse(text) if text.startswith((f"{PLAIN} ", f"{TOKEN} ")) else raw_sign(text)


def verifying_keys(texts: Sequence[str]) -> tuple[VerifyingKey, ...]:
    """The keys of a role. Raises `InvalidKeyError`."""
    return tuple(verifying_key(each) for each in texts)


def raw_of(key: VerifyingKey) -> bytes:
    """The raw public key: by it keys are told apart, however they are spelled.

    A threshold that counted spellings or key ids could be met by one key twice.
    """
    return key.raw if isinstance(key, SshKey) else key


def raw_key(text: str) -> bytes:
    """The same of a key as a role names it. Raises `InvalidKeyError`."""
    return raw_of(verifying_key(text))


def parse_armoured(text: bytes) -> bytes:
    """The signature within the armour that `ssh-keygen -Y sign` writes. Raises `InvalidKeyError`."""
    lines = text.decode("ascii", "replace").split()
    body = "".join(lines).removeprefix("-----BEGINSSHSIGNATURE-----")
    body = body.removesuffix("-----ENDSSHSIGNATURE-----")
    try:
        found = base64.b64decode(body, validate=True)
    except ValueError:
        found = b""
    if not found.startswith(_MAGIC):
        raise InvalidKeyError("not a signature from `ssh-keygen -Y sign`")
    return found


def _of_plain(inner: bytes) -> bytes:
    """The raw signature of a plain key. Raises `_WireFormatError`."""
    named, rest = _take(inner)
    signature, rest = _take(rest)
    if rest or named != PLAIN.encode():
        raise _WireFormatError
    return signature


def _of_token(inner: bytes) -> tuple[bytes, bytes]:
    """A token's raw signature, and the flags and the counter that it signed too. Raises
    `_WireFormatError`."""
    named, rest = _take(inner)
    signature, counted = _take(rest)
    if named != TOKEN.encode() or len(counted) != 5 or not counted[0] & _PRESENT:
        raise _WireFormatError
    return signature, counted


def _string(value: bytes) -> bytes:
    return struct.pack(">I", len(value)) + value


def _number(blob: bytes) -> tuple[int, bytes]:
    if len(blob) < 4:
        raise _WireFormatError
    return struct.unpack(">I", blob[:4])[0], blob[4:]


def _take(blob: bytes) -> tuple[bytes, bytes]:
    """The first string of `blob`, and what follows it. Raises `_WireFormatError`."""
    length, rest = _number(blob)
    if length > len(rest):
        raise _WireFormatError
    return rest[:length], rest[length:]


def _text(value: bytes) -> str:
    try:
        return value.decode("ascii")
    except UnicodeDecodeError:
        raise _WireFormatError from None
