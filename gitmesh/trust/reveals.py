"""A value that the vault seals to a person, who asked for it in git.

It is encrypted by age, to the person's SSH key or to a recovery key, and signed by the vault: anyone can
encrypt to a public key. Where it belongs is bound inside too, as in every sealed value.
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
from gitmesh.trust.seal import LARGEST, binding_of, bound_content, header_of, value_from_json
from gitmesh.trust.secret import Secret

if TYPE_CHECKING:
    import pyrage

_FILE = 8 * LARGEST
"""The longest file that is read, in bytes: room for the largest value, encrypted and encoded."""
_SSH = "ssh-ed25519 "
_BEGIN = b"-----BEGIN OPENSSH PRIVATE KEY-----"


class RevealedValue(Struct, frozen=True):
    """One value of a secret, sealed `to` a person's key; `ct` is age's, in base64. `epoch` is the vault's."""

    KIND: ClassVar[DocumentKind] = DocumentKind.REVEAL
    mesh: MeshId
    issued: Time
    epoch: Count
    secret: SecretId
    version: Count
    to: RevealKey
    ct: str


def may_read(root: Root) -> tuple[str, ...]:
    """The public keys of a root that a value can be revealed to: approvers' of OpenSSH, but for a
    token's, which only signs, and recovery keys."""
    people = (key for key in root.roles.approver.keys if key.startswith("ssh-"))
    return tuple(key for key in (*people, *root.recovery.age) if _takes(key))


def seal_revealed(
    value: Secret, mesh: str, issued: int, epoch: int, secret: str, version: int, to: str, vault: SigningKey
) -> bytes:
    """The file that reveals a value. Raises `InvalidKeyError` for a key that nothing can be encrypted to."""
    import pyrage

    bound = RevealedValue(mesh=mesh, issued=issued, epoch=epoch, secret=secret, version=version, to=to, ct="")
    inner: dict[str, Json] = {"ctx": binding_of(header_of(bound)), "value": _spelt(value)}
    ct = pyrage.encrypt(canonical.encode(inner), [_recipient(to)])
    return sign_document(replace(bound, ct=canonical.to_base64(ct)), [vault])


def read_revealed(blob: bytes, mesh: str, vault: bytes) -> RevealedValue:
    """What the vault, by its raw signing key, revealed in a file, still encrypted. Raises
    `VerificationError`."""
    return read_signed(RevealedValue, blob, mesh, [vault], limit=_FILE)[0]


def open_revealed(document: RevealedValue, key_file: Path) -> Secret:
    """The value, opened with a private key: of OpenSSH without a passphrase, or an age identity.

    Raises `InvalidKeyError`, `VerificationError` where it does not open, and OSError.
    """
    import pyrage

    try:
        plain = pyrage.decrypt(canonical.from_base64(document.ct), [_identity(key_file)])
        inner = canonical.decode(plain, 4 * LARGEST)
    except (pyrage.DecryptError, NotCanonicalError):
        raise VerificationError(
            VerificationReason.UNSEAL, f"{document.secret}: cannot be decrypted with {key_file}"
        ) from None
    value = bound_content(inner, binding_of(header_of(document)), "value", document.secret)
    return value_from_json(value, document.secret)


def _spelt(value: Secret) -> Json:
    """Text where canonical JSON says it plainly, else base64."""
    try:
        text = value.text()
        canonical.encode({"value": text})
    except (ValueError, NotCanonicalError):
        return {"b64": canonical.to_base64(value.reveal())}
    return text


def _takes(key: str) -> bool:
    try:
        _recipient(key)
    except InvalidKeyError:
        return False
    return True


def _recipient(key: str) -> pyrage.x25519.Recipient | pyrage.ssh.Recipient:
    import pyrage

    kind = pyrage.ssh.Recipient if key.startswith(_SSH) else pyrage.x25519.Recipient
    try:
        return kind.from_str(key)
    except pyrage.RecipientError:
        raise InvalidKeyError(f"cannot encrypt to the key {key[:40]}") from None


def _identity(key_file: Path) -> pyrage.x25519.Identity | pyrage.ssh.Identity:
    import pyrage

    try:
        blob = fsops.read_private(key_file)
    except fsops.ExposedFileError:
        raise InvalidKeyError(
            f"{key_file}: the private key is accessible to other users", f"chmod 600 {key_file}"
        ) from None
    try:
        if blob.startswith(_BEGIN):
            return pyrage.ssh.Identity.from_buffer(blob)
        return pyrage.x25519.Identity.from_str(AgeKey.from_file(blob.decode("ascii")).identity())
    except pyrage.IdentityError:
        raise InvalidKeyError(
            f"{key_file}: gitmesh cannot decrypt with a key that has a passphrase"
        ) from None
    except (UnicodeDecodeError, InvalidKeyError):
        raise InvalidKeyError(f"{key_file}: not an OpenSSH private key or an age identity") from None
