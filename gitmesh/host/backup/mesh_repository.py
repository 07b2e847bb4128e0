"""The restic repository of the mesh itself, and its password, which is sealed to the recovery keys.

The repository's password is derived from the vault's key and the recovery keys. Replacing either starts a new
repository, which the old key cannot read, and leaves the old repository as it was.
"""

from __future__ import annotations

import hashlib
import hmac
import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.backup import Point
from gitmesh.host.backup.points import find_point
from gitmesh.host.backup.restic import BackupCause, BackupError, BackupStorage, Repository
from gitmesh.host.backup.snapshot_ids import SnapshotIndex
from gitmesh.trust.documents import Root
from gitmesh.trust.keys import SigningKey
from gitmesh.trust.secret import Secret
from gitmesh.vault import sops
from gitmesh.vault.mesh_archive import BUNDLE, MANIFEST

_SEALED_PASSWORD = "password.json"  # noqa: S105 - a file name
OUTAGES = (BackupCause.UNREACHABLE, BackupCause.TIMEOUT)
"""Failures that do not show damage, so a recovery must stop instead of selecting an older backup."""


def password_repository(storage: BackupStorage) -> Repository:
    """Return the repository of sealed passwords. It exists because restic is our only storage client."""
    return Repository(replace(storage, cache=None), "recovery", Secret("public"))


def open_with(storage: BackupStorage, password: Secret) -> Repository:
    """Return the repository that `password` opens, without a cache, which would hide damaged storage."""
    return Repository(
        replace(storage, cache=None), f"mesh-{hashlib.sha256(password.reveal()).hexdigest()[:16]}", password
    )


def derive_password(vault_key: SigningKey, root: Root) -> Secret:
    purpose = " ".join(("gitmesh mesh backup", str(root.roles.vault.epoch), *sorted(root.recovery.age)))
    return Secret(hmac.new(vault_key.to_file(), purpose.encode(), "sha256").hexdigest())


def publish_password(repository: Repository, root: Root, key_file: Path, scratch: Path) -> None:
    """Seal the password to the recovery keys and the vault, unless the vault's `key_file` opens a copy."""
    sealed = password_repository(repository.storage)
    sealed.ensure()
    if repository.password not in unseal_passwords(sealed, key_file, []):
        plain = Secret(json.dumps({"repository": repository.name, "password": repository.password.text()}))
        fsops.write(
            scratch / _SEALED_PASSWORD, sops.encrypt(plain, (root.roles.vault.age, *root.recovery.age))
        )
        sealed.backup("--force", _SEALED_PASSWORD, cwd=scratch)


def unseal_passwords(sealed: Repository, key_file: Path, problems: list[str]) -> Iterator[Secret]:
    """Yield the passwords that the age key opens, and add damaged entries to `problems`."""
    for snapshot in sealed.snapshots():
        try:
            blob = sealed.dump(snapshot["id"], _SEALED_PASSWORD)
        except BackupError as error:
            if error.cause in OUTAGES:
                raise
            problems.append(f"{sealed.name}: {error}")
            continue
        with suppress(sops.SopsReadError, KeyError):  # another mesh's, or sealed to other keys
            yield Secret(str(sops.decrypt(blob, key_file)["password"]))


def download_archive(repository: Repository, point: Point, folder: Path) -> None:
    """Fetch only the two known files, because the snapshot is not verified yet."""
    snapshot = find_point(SnapshotIndex(repository.snapshots()), point.id, point.time)
    for name in (MANIFEST, BUNDLE):
        fsops.write(folder / name, repository.dump(snapshot["id"], name))
