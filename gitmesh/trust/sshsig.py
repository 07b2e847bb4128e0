"""Parse OpenSSH public keys and verify signatures from `ssh-keygen -Y sign`.

This avoids `ssh-keygen -Y verify`: a node checks a root without a subprocess, and a program's output is not
proof. The format is OpenSSH's PROTOCOL.sshsig, with PROTOCOL.u2f for FIDO keys.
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

from gitmesh.trust.keys import KEY_BYTES, InvalidKeyError, raw_signing_key

NAMESPACE = "gitmesh"
"""The signature namespace. Signatures made for git, files or other programs are rejected."""
PLAIN = "ssh-ed25519"
TOKEN = "sk-ssh-ed25519@openssh.com"  # noqa: S105 - the name of a key type
_MAGIC = b"SSHSIG"
_VERSION = 1
"""The only accepted version of the SSHSIG format."""
_HASHES = {"sha256": hashlib.sha256, "sha512": hashlib.sha512}
_USER_PRESENT = 0x01
"""The FIDO flag that is set when the user touched the token."""
_MAX_SIGNATURE_BYTES = 4096
"""The maximum accepted size of a signature."""


class _WireFormatError(Exception):
    """Bytes that do not have the expected SSH wire format."""


class SshKey(Struct, frozen=True):
    """An operator's Ed25519 public key, whose private key is in a file, an agent or a FIDO token.

    `raw` is the 32-byte key. `application` is the FIDO application string, empty for other keys.
    """

    type: str
    raw: bytes
    application: str = ""

    def __str__(self) -> str:
        return f"{self.type} {base64.b64encode(self.blob).decode('ascii')}"

    @property
    def blob(self) -> bytes:
        """Return the key in OpenSSH's wire format."""
        parts = [self.type.encode(), self.raw]
        return b"".join(
            _encode_string(each) for each in [*parts, *([self.application.encode()] * self.token)]
        )

    @property
    def token(self) -> bool:
        """Return whether a FIDO token holds the private key."""
        return self.type == TOKEN

    @property
    def fingerprint(self) -> str:
        """Return the fingerprint as `ssh-keygen -l` prints it: `SHA256:` and unpadded base64."""
        return "SHA256:" + base64.b64encode(hashlib.sha256(self.blob).digest()).decode("ascii").rstrip("=")

    @classmethod
    def parse(cls, line: str) -> Self:
        """Parse an OpenSSH public key line with an optional comment. Raises `InvalidKeyError`."""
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
            key = cls._from_wire(blob)
        except (ValueError, _WireFormatError):
            raise InvalidKeyError(f"the `{words[0]}` key is damaged: its base64 data is invalid") from None
        if key.type != words[0] or key.blob != blob:
            raise InvalidKeyError(
                f"the `{words[0]}` key is damaged: its base64 data does not match the key type"
            )
        return key

    @classmethod
    def _from_wire(cls, blob: bytes) -> Self:
        """Parse a key in wire format. Raises `_WireFormatError`."""
        type_, rest = _read_string(blob)
        raw, rest = _read_string(rest)
        application = b""
        if type_ == TOKEN.encode():
            application, rest = _read_string(rest)
        if rest or len(raw) != KEY_BYTES or type_ not in (PLAIN.encode(), TOKEN.encode()):
            raise _WireFormatError
        return cls(_decode_ascii(type_), raw, _decode_ascii(application))

    def verifies(self, message: bytes, signature: bytes, namespace: str = NAMESPACE) -> bool:
        """Return whether the unarmoured `signature` is this key's signature of `message` in `namespace`.

        A FIDO signature is valid only if the user touched the token (S66).
        """
        try:
            return self._verify_or_raise(message, signature, namespace.encode())
        except (_WireFormatError, nacl.exceptions.CryptoError, nacl.exceptions.ValueError):
            return False

    def _verify_or_raise(self, message: bytes, signature: bytes, namespace: bytes) -> bool:
        """Return True for a valid signature and False for another key or namespace. Otherwise raise."""
        if len(signature) > _MAX_SIGNATURE_BYTES or not signature.startswith(_MAGIC):
            raise _WireFormatError
        version, rest = _read_uint32(signature.removeprefix(_MAGIC))
        blob, rest = _read_string(rest)
        made_for, rest = _read_string(rest)
        reserved, rest = _read_string(rest)
        algorithm, rest = _read_string(rest)
        inner, rest = _read_string(rest)
        digest = _HASHES.get(_decode_ascii(algorithm))
        if rest or version != _VERSION or reserved or digest is None:
            raise _WireFormatError
        if blob != self.blob or made_for != namespace:
            return False
        signed = _MAGIC + b"".join(
            _encode_string(each) for each in (namespace, b"", algorithm, digest(message).digest())
        )
        if self.token:
            raw, flags_and_counter = _parse_token_signature(inner)
            application, signed = self.application.encode(), hashlib.sha256(signed).digest()
            signed = hashlib.sha256(application).digest() + flags_and_counter + signed
        else:
            raw = _parse_plain_signature(inner)
        nacl.signing.VerifyKey(self.raw).verify(signed, raw)
        return True


VerifyingKey = bytes | SshKey
"""A key that verifies signatures: a machine's raw Ed25519 key or a person's SSH key."""


def verifying_key(text: str) -> VerifyingKey:
    """Parse `ed25519:<base64>` or an OpenSSH public key. Raises `InvalidKeyError`."""
    return SshKey.parse(text) if text.startswith((f"{PLAIN} ", f"{TOKEN} ")) else raw_signing_key(text)


def verifying_keys(texts: Sequence[str]) -> tuple[VerifyingKey, ...]:
    """Parse the keys of a role. Raises `InvalidKeyError`."""
    return tuple(verifying_key(each) for each in texts)


def raw_of(key: VerifyingKey) -> bytes:
    """Return the raw public key, which identifies a key regardless of its notation.

    If thresholds counted notations or key ids, one key could count twice.
    """
    return key.raw if isinstance(key, SshKey) else key


def raw_key(text: str) -> bytes:
    """Return the raw public key of a key listed in a role. Raises `InvalidKeyError`."""
    return raw_of(verifying_key(text))


def parse_armoured(text: bytes) -> bytes:
    """Return the signature inside the armour from `ssh-keygen -Y sign`. Raises `InvalidKeyError`."""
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


def _parse_plain_signature(inner: bytes) -> bytes:
    """Return the raw signature of a non-FIDO key. Raises `_WireFormatError`."""
    key_type, rest = _read_string(inner)
    signature, rest = _read_string(rest)
    if rest or key_type != PLAIN.encode():
        raise _WireFormatError
    return signature


def _parse_token_signature(inner: bytes) -> tuple[bytes, bytes]:
    """Return a FIDO key's raw signature and its signed flags and counter.

    Raises `_WireFormatError`, including when the token was not touched.
    """
    key_type, rest = _read_string(inner)
    signature, flags_and_counter = _read_string(rest)
    if key_type != TOKEN.encode() or len(flags_and_counter) != 5 or not flags_and_counter[0] & _USER_PRESENT:
        raise _WireFormatError
    return signature, flags_and_counter


def _encode_string(value: bytes) -> bytes:
    return struct.pack(">I", len(value)) + value


def _read_uint32(blob: bytes) -> tuple[int, bytes]:
    if len(blob) < 4:
        raise _WireFormatError
    return struct.unpack(">I", blob[:4])[0], blob[4:]


def _read_string(blob: bytes) -> tuple[bytes, bytes]:
    """Return the first length-prefixed string and the remaining bytes. Raises `_WireFormatError`."""
    length, rest = _read_uint32(blob)
    if length > len(rest):
        raise _WireFormatError
    return rest[:length], rest[length:]


def _decode_ascii(value: bytes) -> str:
    try:
        return value.decode("ascii")
    except UnicodeDecodeError:
        raise _WireFormatError from None
