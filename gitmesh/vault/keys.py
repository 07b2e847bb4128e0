"""The vault's keys, which are generated on the machine that runs the vault (C3)."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.trust.keys import AgeKey, Key, SealingKey, SigningKey, read_key, write_key
from gitmesh.vault.paths import KEYS


class VaultPublicKeys(Struct, frozen=True):
    """The vault's public keys for the trust root. `new` means that a key was just generated."""

    sign: str
    seal: str
    age: str
    new: bool


def ensure_vault_keys(root_folder: Path) -> VaultPublicKeys:
    """Generate any missing vault keys below `root_folder` and return the public keys.

    Existing keys are never overwritten. Raises `InvalidKeyError` and `OSError`.
    """
    folder = root_folder / KEYS
    for each in reversed([folder, *folder.parents]):
        if not each.exists():
            fsops.make_directory(each, 0o700 if each == folder else 0o755)
    before = {each.name for each in folder.iterdir()}
    sign, seal, age = (
        _load_or_generate(folder / "sign", SigningKey),
        _load_or_generate(folder / "seal", SealingKey),
        _load_or_generate(folder / "age", AgeKey),
    )
    new = not {"sign", "seal", "age"} <= before
    return VaultPublicKeys(sign.public_text, seal.public_text, age.public_text, new)


def _load_or_generate(path: Path, kind: type[Key]) -> Key:
    try:
        return read_key(path, kind)
    except FileNotFoundError:
        key = kind.generate()
        write_key(path, key)
        return key
