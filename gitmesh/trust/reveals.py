"""Secret values that the vault seals to a person who requested them in git.

A value is encrypted with age to the person's SSH key or a recovery key. The vault signs it, because anyone
can encrypt to a public key. As in every sealed value, the header is also bound inside the ciphertext.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.mesh import Json
from gitmesh.trust import canonical
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.document_bytes import read_signed, sign_document
from gitmesh.trust.documents import Root
from gitmesh.trust.envelope import DocumentKind
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.fields import Count, MeshId, RevealKey, SecretId, Time
from gitmesh.trust.keys import AgeKey, InvalidKeyError, SigningKey
from gitmesh.trust.seal import MAX_VALUE_BYTES, binding_of, bound_content, header_of, value_from_json
from gitmesh.trust.secret import Secret

if TYPE_CHECKING:
    import pyrage

_MAX_FILE_BYTES = 8 * MAX_VALUE_BYTES
"""Enough for the largest value after encryption and encoding."""
_SSH_PREFIX = "ssh-ed25519 "
_OPENSSH_HEADER = b"-----BEGIN OPENSSH PRIVATE KEY-----"


class RevealedValue(Struct, frozen=True):
    """A secret value encrypted `to` a person's key. `ct` is base64 age ciphertext; `epoch` is the vault's."""

    KIND: ClassVar[DocumentKind] = DocumentKind.REVEAL
    mesh: MeshId
    issued: Time
    epoch: Count
    secret: SecretId
    version: Count
    to: RevealKey
    ct: str


def reveal_recipients(root: Root) -> tuple[str, ...]:
    """Return the keys that secrets may be revealed to: approvers' SSH keys and recovery keys.

    FIDO keys are excluded, because they can only sign.
    """
    people = (key for key in root.roles.approver.keys if key.startswith("ssh-"))
    return tuple(key for key in (*people, *root.recovery.age) if _can_encrypt_to(key))


def seal_revealed(
    value: Secret,
    mesh: str,
    issued: int,
    *,
    epoch: int,
    secret: str,
    version: int,
    to: str,
    vault: SigningKey,
) -> bytes:
    """Return a signed file with `value` encrypted to `to`. Raises `InvalidKeyError` for an unusable key."""
    import pyrage

    bound = RevealedValue(mesh=mesh, issued=issued, epoch=epoch, secret=secret, version=version, to=to, ct="")
    inner: dict[str, Json] = {"ctx": binding_of(header_of(bound)), "value": _value_to_json(value)}
    ct = pyrage.encrypt(canonical.encode(inner), [_parse_recipient(to)])
    return sign_document(replace(bound, ct=canonical.to_base64(ct)), [vault])


def read_revealed(blob: bytes, mesh: str, vault: bytes) -> RevealedValue:
    """Verify a reveal against the vault's raw signing key, without decrypting. Raises `VerificationError`."""
    return read_signed(RevealedValue, blob, mesh, keys=[vault], limit=_MAX_FILE_BYTES)[0]


def open_revealed(document: RevealedValue, key_file: Path) -> Secret:
    """Decrypt a reveal with an age identity or an OpenSSH private key that has no passphrase.

    Raises `InvalidKeyError`, `OSError`, and `VerificationError` if decryption fails.
    """
    import pyrage

    try:
        plain = pyrage.decrypt(canonical.from_base64(document.ct), [_load_identity(key_file)])
        inner = canonical.decode(plain, 4 * MAX_VALUE_BYTES)
    except (pyrage.DecryptError, NotCanonicalError):
        raise VerificationError(
            VerificationReason.UNSEAL, f"{document.secret}: cannot be decrypted with {key_file}"
        ) from None
    value = bound_content(inner, binding_of(header_of(document)), "value", document.secret)
    return value_from_json(value, document.secret)


def _value_to_json(value: Secret) -> Json:
    """Return the value as a string if canonical JSON allows it, otherwise as `{"b64": …}`."""
    try:
        text = value.text()
        canonical.encode({"value": text})
    except (ValueError, NotCanonicalError):
        return {"b64": canonical.to_base64(value.reveal())}
    return text


def _can_encrypt_to(key: str) -> bool:
    try:
        _parse_recipient(key)
    except InvalidKeyError:
        return False
    return True


def _parse_recipient(key: str) -> pyrage.x25519.Recipient | pyrage.ssh.Recipient:
    import pyrage

    kind = pyrage.ssh.Recipient if key.startswith(_SSH_PREFIX) else pyrage.x25519.Recipient
    try:
        return kind.from_str(key)
    except pyrage.RecipientError:
        raise InvalidKeyError(f"cannot encrypt to the key {key[:40]}") from None


def _load_identity(key_file: Path) -> pyrage.x25519.Identity | pyrage.ssh.Identity:
    import pyrage

    try:
        blob = fsops.read_private(key_file)
    except fsops.ExposedFileError:
        raise InvalidKeyError(
            f"{key_file}: the private key is accessible to other users", f"chmod 600 {key_file}"
        ) from None
    try:
        if blob.startswith(_OPENSSH_HEADER):
            return pyrage.ssh.Identity.from_buffer(blob)
        return pyrage.x25519.Identity.from_str(AgeKey.from_file(blob.decode("ascii")).identity())
    except pyrage.IdentityError:
        raise InvalidKeyError(
            f"{key_file}: gitmesh cannot decrypt with a key that has a passphrase"
        ) from None
    except (UnicodeDecodeError, InvalidKeyError):
        raise InvalidKeyError(f"{key_file}: not an OpenSSH private key or an age identity") from None
