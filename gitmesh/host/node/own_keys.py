"""A node's current keys and, during renewal, its next keys.

The next keys take effect with the deploy that approves them. The old keys are deleted once the new keys
decrypt all of the node's secrets.
"""

from __future__ import annotations

from pathlib import Path
from typing import Self

from msgspec import Struct

from gitmesh import fsops
from gitmesh.host.node.home import ETC
from gitmesh.host.node.installation import read_own_key
from gitmesh.trust.document_bytes import read_slice_index
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import Key, SealingKey, SigningKey, read_key, write_key
from gitmesh.trust.verify import OwnKeys

KEYS = f"{ETC}/keys"
NEXT = f"{KEYS}/next"


class KeyPair(Struct, frozen=True):
    """The private keys that match a slice. `earlier` is the previous sealing key, if it still exists."""

    sign: SigningKey
    seal: SealingKey
    earlier: SealingKey | None = None

    @property
    def public(self) -> OwnKeys:
        return OwnKeys(self.sign.public_text, self.seal.public_text)


class OwnKeyPairs(Struct, frozen=True):
    """All of the node's keys, current first. An interrupted renewal may leave only one next key."""

    root: Path
    signs: tuple[SigningKey, ...]
    seals: tuple[SealingKey, ...]

    @classmethod
    def read(cls, root: Path) -> Self:
        """Read the node's current and next keys. Raises `InvalidKeyError` and OSError."""
        return cls(
            root,
            _read_current_and_next(root, "sign", SigningKey),
            _read_current_and_next(root, "seal", SealingKey),
        )

    def for_slice(self, slice_blob: bytes | None) -> KeyPair:
        """Return the keys that a possibly unverified slice names, defaulting to the current keys."""
        if len(self.signs) == len(self.seals) == 1:
            return KeyPair(self.signs[0], self.seals[0])  # avoids parsing the vault's large slice
        try:
            named = read_slice_index(slice_blob or b"")
        except VerificationError:
            return KeyPair(self.signs[0], self.seals[0])
        seal = next((each for each in self.seals if each.public_text == named.seal), self.seals[0])
        earlier = None if seal is self.seals[0] else self.seals[0]
        return KeyPair(self.signing_key(named.sign), seal, earlier)

    def signing_key(self, public: str) -> SigningKey:
        """Return the signing key that matches `public`, defaulting to the current key."""
        return next((each for each in self.signs if each.public_text == public), self.signs[0])

    def is_next(self, pair: KeyPair) -> bool:
        """Return whether `pair` is the key pair that a pending or interrupted key renewal generated."""
        if len(self.signs) == len(self.seals) == 1:
            return False
        return pair.public == OwnKeys(self.signs[-1].public_text, self.seals[-1].public_text)

    def promote(self, pair: KeyPair) -> None:
        """Replace the current keys with `pair`, which stays readable after a crash. Raises OSError."""
        write_key(self.root / KEYS / "seal", pair.seal)
        write_key(self.root / KEYS / "sign", pair.sign)
        with fsops.RootDir(self.root) as root:
            for path in (f"{NEXT}/seal", f"{NEXT}/sign"):
                root.remove(path)
            root.remove_directory(NEXT)


def _read_current_and_next(root: Path, name: str, kind: type[Key]) -> tuple[Key, ...]:
    """Return the current key, followed by the next key if there is one."""
    in_use, next_ = read_own_key(root, f"keys/{name}", kind), root / NEXT / name
    return (in_use, read_key(next_, kind)) if next_.exists() else (in_use,)


def ensure_next_keys(root: Path) -> KeyPair:
    """Return the node's renewal keys, generating missing ones. Raises `InvalidKeyError` and OSError."""
    folder = root / NEXT
    fsops.make_directory(folder, 0o700)
    if not (folder / "seal").exists():
        write_key(folder / "seal", SealingKey.generate())
    if not (folder / "sign").exists():
        write_key(folder / "sign", SigningKey.generate())
    return KeyPair(read_key(folder / "sign", SigningKey), read_key(folder / "seal", SealingKey))
