"""Back up the store to the mailbox, and recover it with a recovery key (C9).

A backup is encrypted to the vault and the recovery keys, and has a manifest that the vault signs. Anyone can
encrypt to a public key, so without the signature anyone with mailbox access could plant a store (S52). New
values are backed up in the push that distributes them. If the mailbox rejects only the backup, each run warns
and continues, because blocking nodes is worse than lacking a copy.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.trust import canonical, parts
from gitmesh.trust.canonical import NotCanonicalError
from gitmesh.trust.document_bytes import read_signed, sign_document
from gitmesh.trust.documents import Backup
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import SigningKey
from gitmesh.vault.approved_secrets import ApprovedSecrets
from gitmesh.vault.mailbox import BACKUP, Mailbox
from gitmesh.vault.sops import SopsReadError
from gitmesh.vault.state import BackupState, IndexState, VaultState
from gitmesh.vault.store import RECOVER, STATE, Store, UnstorableValueError

RECOVERED = "var/lib/gitmesh/recovered"
"""The staging directory for a recovered store. The next vault run knows the final location."""
REPLACED = "var/lib/gitmesh/replaced-store"
"""The path prefix for a replaced store. A digest of its state is appended."""
_RECOVERY_STAMP = "run/gitmesh/vault-recovered"
"""The file with the time, in seconds, at which a recovered store was last adopted."""
_RECOVERY_WINDOW = 86400
"""Seconds after a recovery during which values held by nodes take precedence over the store's."""
_MANIFEST = "backup.json"
_STORE_PREFIX = "store/"
_STATE_PARTS = parts.Layout(
    f"{_STORE_PREFIX}{STATE.removesuffix('.json')}",
    lambda _: (parts.Table((name,), required=True) for name in ("secrets", "left", "waits", "taken")),
)
_MANIFEST_LIMIT = 16 << 20
"""The maximum size in bytes of `backup.json`, which has a digest for each store file."""
_INDEX_SEQ_GAP = 1 << 20
"""Index numbers skipped after a recovery: more than a vault issues between two backups, since only the older
backup may have survived (S3)."""
NEWER_BACKUP_MESSAGE = (
    f"the backup in the mailbox is newer than this store and was not overwritten; recover it: {RECOVER}"
)


class NewerBackupError(Exception):
    """The mailbox has a backup that is newer than this store and must not be overwritten."""


def prepare_backup(
    mailbox: Mailbox,
    store: Store,
    state: VaultState,
    *,
    approved_secrets: ApprovedSecrets,
    sign: SigningKey,
    now: int,
) -> tuple[VaultState, dict[str, bytes] | None]:
    """Return the new state and the backup files to push (None if up to date). Raises `NewerBackupError`."""
    files = _backup_files(store, state, approved_secrets, sign)
    commit = mailbox.fetch([BACKUP]).get(BACKUP)
    if commit is not None:
        if mailbox.files(BACKUP, commit) == files:
            return state, None
        if last_backup_number(mailbox, approved_secrets) > state.backup.seq:
            raise NewerBackupError
    following = replace(state, backup=BackupState(state.backup.seq + 1, now))
    return following, _backup_files(store, following, approved_secrets, sign)


def _backup_files(
    store: Store, state: VaultState, approved_secrets: ApprovedSecrets, sign: SigningKey
) -> dict[str, bytes]:
    """Return the store's files and signed manifest. The same state always gives the same bytes."""
    value = state.to_json()
    files = {f"{_STORE_PREFIX}{name}": blob for name, blob in store.backup_files(value).items()}
    if len(state.secrets) > parts.MANY_ENTRIES:
        files |= parts.split_document(_STATE_PARTS, {**value, "node": approved_secrets.vault.node})
    digests = {name: canonical.digest(blob) for name, blob in files.items()}
    issued, seq = state.backup.issued, max(1, state.backup.seq)
    backup = Backup(approved_secrets.mesh, issued, approved_secrets.vault.epoch, seq, digests)
    return {**files, _MANIFEST: sign_document(backup, [sign])}


def last_backup_number(mailbox: Mailbox, approved_secrets: ApprovedSecrets) -> int:
    """Return the number of the mailbox's backup, or 0 unless a vault of this mesh signed one."""
    commit = mailbox.fetch([BACKUP]).get(BACKUP)
    blob = None if commit is None else mailbox.file(BACKUP, commit, _MANIFEST, _MANIFEST_LIMIT)
    mesh, signers = approved_secrets.mesh, approved_secrets.signers
    try:
        return read_signed(Backup, blob or b"", mesh, keys=signers, limit=_MANIFEST_LIMIT)[0].seq
    except VerificationError:
        return 0


# --- recovery ------------------------------------------------------------------------------------------


class RecoveryResult(Struct, frozen=True):
    """A recovered backup's number, its creation time in seconds, and its count of secrets by node."""

    seq: int
    issued: int
    secrets: Mapping[str, int]


def open_backup(files: Mapping[str, bytes], mesh: str, signers: Collection[bytes]) -> Backup:
    """Verify a backup's signature and file digests, and return its manifest. Raises `VerificationError`."""
    if _MANIFEST not in files:
        raise VerificationError(VerificationReason.MISSING, f"{BACKUP}: {_MANIFEST} is missing")
    backup, _ = read_signed(Backup, files[_MANIFEST], mesh, keys=signers, limit=_MANIFEST_LIMIT)
    for name, digest in backup.files.items():
        if name not in files or canonical.digest(files[name]) != digest:
            raise VerificationError(
                VerificationReason.DIGEST, f"{BACKUP}: {name} is not the file that the vault saved"
            )
    return backup


def recover(
    files: Mapping[str, bytes],
    mesh: str,
    signers: Collection[bytes],
    *,
    key_file: Path,
    own: Path,
    recipients: Collection[str],
    root_folder: Path,
) -> RecoveryResult:
    """Decrypt a backup with the recovery `key_file`, re-encrypt it, and stage it for the next vault run.

    The age key in `own` must be among the `recipients`. Raises `VerificationError` unless a vault of this
    mesh signed the backup, and `SopsReadError`, `SopsEncryptError` and `OSError`.
    """
    backup = open_backup(files, mesh, signers)
    folder = root_folder / RECOVERED
    _remove_recovered_store(folder)
    source, target = Store(folder, key_file, ()), Store(folder, own, tuple(recipients))
    secrets: dict[str, int] = {}
    for name in sorted(backup.files):
        node = name.removeprefix(_STORE_PREFIX).removesuffix(".json")
        if name.startswith(_STATE_PARTS.name):
            continue
        entries = source.open(node, files[name])
        try:
            target.write(node, entries)
        except UnstorableValueError as error:
            raise SopsReadError(str(error)) from None
        secrets[node] = len(entries)
    # Write the state last, because a directory without it is not adopted.
    target.write_state(_read_backup_state(files).to_json())
    return RecoveryResult(backup.seq, backup.issued, secrets)


def _read_backup_state(files: Mapping[str, bytes]) -> VaultState:
    try:
        value = canonical.decode(files[f"{_STORE_PREFIX}{STATE}"], 1 << 26)
    except (KeyError, NotCanonicalError):
        raise SopsReadError("the backup's state file is missing or damaged") from None
    if isinstance(value, dict):
        value.pop("node", None)
    return VaultState.from_json(parts.join_document(_STATE_PARTS, value, files))


def has_recovered_store(root_folder: Path) -> bool:
    """Return whether a recovered store is staged and awaits adoption."""
    return (root_folder / RECOVERED / STATE).exists()


def misplaced_store_warnings(root_folder: Path, vault: str) -> list[str]:
    """Return a warning if a recovered store is staged here. For nodes other than the `vault` node."""
    where = root_folder / RECOVERED
    warning = (
        f"{where} contains all secrets of the mesh, but the vault is on {vault}; remove it: sudo rm -r "
        f"{where}"
    )
    return [warning] if has_recovered_store(root_folder) else []


def last_backup_of(store: Store) -> BackupState:
    """Return the store's last backup, numbered 0 if the state is missing or damaged. Raises `OSError`."""
    try:
        kept = store.read_state()
        return VaultState.from_json(kept).backup if kept else BackupState()
    except SopsReadError:
        return BackupState()


def was_recently_recovered(root_folder: Path, now: int) -> bool:
    """Return whether a store was recovered in the last day, the only time that nodes' values are adopted."""
    try:
        return 0 <= now - int(fsops.read_private(root_folder / _RECOVERY_STAMP, 64)) < _RECOVERY_WINDOW
    except (FileNotFoundError, ValueError):
        return False


def adopt_recovered_store(
    root_folder: Path, store: Store, epoch: int, nodes: Collection[str], now: int
) -> str:
    """Install a staged recovered store. Return a message, or "" if none is staged.

    A newer existing store is kept, except for its damaged files; an older one is archived. The staged copy is
    removed last, so an interrupted run starts again. Raises `SopsReadError` and `OSError`.
    """
    folder = root_folder / RECOVERED
    recovered = Store(folder, Path(), ())
    if not recovered.read_state():
        return ""
    state = VaultState.from_json(recovered.read_state())
    if last_backup_of(store).seq > state.backup.seq:
        message = f"the vault kept its store, which is newer than recovered backup {state.backup.seq}"
        state = VaultState.from_json(store.read_state())
        if damaged := store.damaged():
            aside = _archive_store(root_folder, store)
            message += f", except for the damaged files for {', '.join(damaged)}, which were moved to {aside}"
        for node in damaged:
            _copy_node_file(recovered, store, node)
    else:
        message = "the vault switched to the recovered store"
        aside = _archive_store(root_folder, store)
        message += f"; the previous store is in {aside}" if aside else ""
        for node in sorted({*recovered.nodes(), *store.nodes()}):
            _copy_node_file(recovered, store, node)
    # In both cases, operators have declared this store authoritative. Index numbers also jump to the current
    # time, because the same backup may be recovered twice and may not list all `nodes`.
    known = {**dict.fromkeys(nodes, IndexState(epoch, 0, "")), **state.indexes}
    indexes = {node: replace(each, seq=max(each.seq + _INDEX_SEQ_GAP, now)) for node, each in known.items()}
    fsops.make_directory((root_folder / _RECOVERY_STAMP).parent)
    fsops.write(root_folder / _RECOVERY_STAMP, str(now).encode(), 0o600)
    store.write_state(replace(state, recovered=epoch, indexes=indexes).to_json())
    _remove_recovered_store(folder)
    return message


def _copy_node_file(recovered: Store, store: Store, node: str) -> None:
    """Replace the node's file in `store` with the recovered one, or delete it if there is none."""
    blob = recovered.ciphertext(node)
    if blob is None:
        store.write(node, {})
    else:
        store.put(node, blob)


def _archive_store(root_folder: Path, store: Store) -> Path | None:
    """Copy a store before it is replaced. Return the copy's path, or None if there is no store."""
    files = store.raw_files()
    if STATE not in files:
        return None
    folder = root_folder / f"{REPLACED}-{canonical.digest(files[STATE])[:8]}"
    if not (folder / STATE).exists():  # if an interrupted run made the copy, the store is now a mixture
        fsops.make_directory(folder, 0o700)
        for name in sorted(files, key=lambda each: each == STATE):
            fsops.write(folder / name, files[name], 0o600)
    return folder


def _remove_recovered_store(folder: Path) -> None:
    """Delete a staged store, starting with its state so that a partial store is never adopted."""
    if folder.is_dir():
        fsops.remove(folder / STATE)
        for node in Store(folder, Path(), ()).nodes():
            fsops.remove(folder / f"{node}.json")
