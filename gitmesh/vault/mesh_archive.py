"""Pack the mesh's git refs, which include the vault's encrypted store, into a signed bundle.

The archive is built only from git, so it cannot contain a machine's private key (C3). It is signed because
anyone with the storage credential can add a backup, and commits on main carry no signature.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from pathlib import Path

from gitmesh import fsops
from gitmesh.repo.git.error_messages import error_summary
from gitmesh.repo.git.objects import read_files
from gitmesh.repo.git.run import Access, RepoError, ResourceLimits, run_git
from gitmesh.repo.git.transport import DamagedRepoError, fetch, init_bare, rebuild
from gitmesh.trust.counters import Counters
from gitmesh.trust.document_bytes import read_signed, sign_document, unverified_document
from gitmesh.trust.documents import FRESH_REF, Backup, Root
from gitmesh.trust.envelope import DocumentKind, signed_by
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey, raw_signing_key
from gitmesh.trust.root import TrustedRoot, open_root
from gitmesh.trust.sshsig import verifying_keys
from gitmesh.trust.verify import walk_roots
from gitmesh.vault.approved_secrets import roots_of, vault_signers
from gitmesh.vault.backup import open_backup
from gitmesh.vault.mailbox import BACKUP

BUNDLE, MANIFEST = "mesh.bundle", "manifest.json"
MAIN = "refs/heads/main"
_REFS = ("refs/heads/*", "refs/tags/*", "refs/gitmesh/*")
_LIMITS = ResourceLimits(seconds=1800, memory=8 << 30, file=4 << 30)
"""Limits that allow for the whole history."""


def mirror_refs(mirror: Path, origin: str, mailbox: str, access: Access) -> dict[str, str]:
    """Update the bare repository `mirror` and return its commits by ref. Raises `RepoError`.

    A separate mailbox contributes only the store: any node can write there, and nodes resend the rest.
    """
    init_bare(mirror)
    try:
        refs = fetch(mirror, origin, _REFS, _LIMITS, access)
    except DamagedRepoError:
        rebuild(mirror)  # for the next attempt
        raise
    return refs if mailbox == origin else refs | fetch(mirror, mailbox, [BACKUP], _LIMITS, access)


def read_store_manifest(repo: Path, refs: Mapping[str, str], root: TrustedRoot) -> Backup:
    """Verify the vault's store in `repo`. Raises `VerificationError` and `RepoError`."""
    signers = vault_signers(roots_of(_files_of(repo, refs, FRESH_REF)), root)
    return open_backup(_files_of(repo, refs, BACKUP), root.root.mesh, signers)


def write_archive(mirror: Path, folder: Path, root: Root, key: SigningKey, *, seq: int, now: int) -> None:
    """Write the bundle and its manifest into `folder`. `seq` is the number of the store's backup."""
    done = run_git(
        ["bundle", "create", "--quiet", str(folder / BUNDLE), "--all"], "", mirror, _LIMITS, Access()
    )
    if done.returncode:
        rebuild(mirror)
        raise RepoError(f"cannot bundle the mesh repository: {error_summary(done.stderr)}")
    manifest = Backup(root.mesh, now, root.roles.vault.epoch, seq, {BUNDLE: _digest_of(folder / BUNDLE)})
    fsops.write(folder / MANIFEST, sign_document(manifest, [key]))


def verify_archive(folder: Path, root_sha256: str, root_keys: Collection[str] = ()) -> Backup:
    """Unpack and verify the archive in `folder`. Raises `VerificationError`, `RepoError` and OSError.

    Trust starts at the trust root with the digest `root_sha256` or, if that is empty, at the first one that
    one of the public `root_keys` signed. Being listed is not enough, because anyone can list a public key.
    """
    repo = folder / "unpacked.git"
    init_bare(repo)
    refs = fetch(repo, str(folder.absolute() / BUNDLE), _REFS, _LIMITS)
    roots = roots_of(_files_of(repo, refs, FRESH_REF))
    first = open_root(roots.get(1, b""))
    newest, _, later = walk_roots(first, roots, Counters(root_version=1))
    chain = [first, *later]
    while chain and not _is_anchor(chain[0], root_sha256, root_keys):
        del chain[0]
    if not chain:
        why = "has the given digest" if root_sha256 else "was signed with the given root key"
        raise VerificationError(VerificationReason.ROOT, f"no trust root in the backup {why}")
    blob = (folder / MANIFEST).read_bytes()
    # A stolen vault must not be able to claim a later epoch.
    epoch = unverified_document(Backup, blob).epoch
    vaults = (each.root.roles.vault for each in chain)
    keys = [raw_signing_key(each.sign) for each in vaults if each.epoch == epoch]
    manifest, _ = read_signed(Backup, blob, newest.root.mesh, keys=keys)
    if manifest.files != {BUNDLE: _digest_of(folder / BUNDLE)}:
        raise VerificationError(VerificationReason.DIGEST, f"{BUNDLE} is not the file that the vault saved")
    read_store_manifest(repo, refs, newest)
    return manifest


def _is_anchor(root: TrustedRoot, sha256: str, keys: Collection[str]) -> bool:
    if sha256:
        return root.digest == sha256
    return bool(signed_by(root.blob, DocumentKind.ROOT, verifying_keys(tuple(keys))))


def _files_of(repo: Path, refs: Mapping[str, str], ref: str) -> dict[str, bytes]:
    if ref not in refs:
        raise VerificationError(VerificationReason.MISSING, f"the mesh repository has no {ref}")
    return read_files(repo, refs[ref])


def _digest_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
