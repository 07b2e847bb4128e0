"""The store saved in the mailbox, and brought back from there with a recovery key (C9).

What is saved is ciphertext to the vault and the root's recovery keys, with a list that the vault signs: else
whoever can write to the mailbox could put a store of their own there, since anyone can encrypt to a public
key (S52). It is saved before anything made since is given out; where the mailbox refuses just that, each run
says so and goes on, since nodes that wait are worse off than without a copy.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.trust import canonical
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
"""Where a store that was brought back waits for the vault's next run, which knows where it belongs."""
REPLACED = "var/lib/gitmesh/replaced-store"
"""Where the store is kept that another one took the place of; a word for its state follows."""
_TAKEN_UP = "run/gitmesh/vault-recovered"
"""Says when a store was last taken up, in seconds."""
_LISTENS = 86400
"""For so many seconds after that, the values that nodes have count above the store's."""
_LIST = "backup.json"
_FILES = "store/"
_LIST_LIMIT = 16 << 20
"""The longest `backup.json` that is read, in bytes; it has a digest for each file of the store."""
_PASSED_OVER = 1 << 20
"""So many numbers of indexes are left out once a store is brought back: more than a vault gives out between
two backups, of which the older one may be all that is left (S3)."""
BEHIND = f"the backup in the mailbox is newer than this store and was not overwritten; recover it: {RECOVER}"


class NewerBackupError(Exception):
    """The mailbox has a newer backup than this store could make; it is not written over."""


def backup_due(
    mailbox: Mailbox,
    store: Store,
    state: VaultState,
    approved_secrets: ApprovedSecrets,
    sign: SigningKey,
    now: int,
) -> tuple[VaultState, dict[str, bytes] | None]:
    """The state to keep, and the files to save where the mailbox does not have them yet. Raises
    `NewerBackupError`."""
    files = _listed(store, state, approved_secrets, sign)
    commit = mailbox.fetch([BACKUP]).get(BACKUP)
    if commit is not None:
        if mailbox.files(BACKUP, commit) == files:
            return state, None
        if last_backup_number(mailbox, approved_secrets) > state.backup.seq:
            raise NewerBackupError
    following = replace(state, backup=BackupState(state.backup.seq + 1, now))
    return following, _listed(store, following, approved_secrets, sign)


def _listed(
    store: Store, state: VaultState, approved_secrets: ApprovedSecrets, sign: SigningKey
) -> dict[str, bytes]:
    """The files of a backup of `state`'s number: the same state gives the same bytes."""
    files = {f"{_FILES}{name}": blob for name, blob in store.files(state.to_json()).items()}
    digests = {name: canonical.digest(blob) for name, blob in files.items()}
    issued, seq = state.backup.issued, max(1, state.backup.seq)
    backup = Backup(approved_secrets.mesh, issued, approved_secrets.vault.epoch, seq, digests)
    return {**files, _LIST: sign_document(backup, [sign])}


def last_backup_number(mailbox: Mailbox, approved_secrets: ApprovedSecrets) -> int:
    """The number of the backup that stands in the mailbox, if a vault of this mesh made it; else 0."""
    commit = mailbox.fetch([BACKUP]).get(BACKUP)
    blob = None if commit is None else mailbox.file(BACKUP, commit, _LIST, _LIST_LIMIT)
    mesh, signers = approved_secrets.mesh, approved_secrets.signers
    try:
        return read_signed(Backup, blob or b"", mesh, signers, limit=_LIST_LIMIT)[0].seq
    except VerificationError:
        return 0


# --- bringing it back ----------------------------------------------------------------------------------


class RecoveryResult(Struct, frozen=True):
    """What was brought back: the backup's number, when it was made in seconds, how many secrets by node."""

    seq: int
    issued: int
    secrets: Mapping[str, int]


def open_backup(files: Mapping[str, bytes], mesh: str, signers: Collection[bytes]) -> Backup:
    """The backup that `files` are, whole and as a vault of this mesh signed it. Raises
    `VerificationError`."""
    if _LIST not in files:
        raise VerificationError(VerificationReason.MISSING, f"{BACKUP}: {_LIST} is missing")
    backup, _ = read_signed(Backup, files[_LIST], mesh, signers, limit=_LIST_LIMIT)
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
    key_file: Path,
    own: Path,
    recipients: Collection[str],
    root_folder: Path,
) -> RecoveryResult:
    """Open every file of a backup with the recovery key in `key_file`, encrypt it to `recipients`, of whom
    the age key in `own` is one, and leave it below `root_folder` for the vault's next run.

    Raises `VerificationError` for a backup that no vault of the mesh made, `SopsReadError`,
    `SopsEncryptError` and OSError.
    """
    backup = open_backup(files, mesh, signers)
    folder = root_folder / RECOVERED
    _clear(folder)
    source, target = Store(folder, key_file, ()), Store(folder, own, tuple(recipients))
    secrets: dict[str, int] = {}
    for name in sorted(backup.files):
        node = name.removeprefix(_FILES).removesuffix(".json")
        if name == f"{_FILES}{STATE}":
            continue
        entries = source.open(node, files[name])
        try:
            target.write(node, entries)
        except UnstorableValueError as wrong:
            raise SopsReadError(str(wrong)) from None
        secrets[node] = len(entries)
    # Last: a folder without it is not taken up.
    target.write_state(_state_of(files).to_json())
    return RecoveryResult(backup.seq, backup.issued, secrets)


def _state_of(files: Mapping[str, bytes]) -> VaultState:
    try:
        value = canonical.decode(files[f"{_FILES}{STATE}"], 1 << 26)
    except (KeyError, NotCanonicalError):
        raise SopsReadError("the backup's state file is missing or damaged") from None
    return VaultState.from_json(value)


def is_recovered(root_folder: Path) -> bool:
    """Whether a store that was brought back waits to be taken up."""
    return (root_folder / RECOVERED / STATE).exists()


def misplaced_store_warnings(root_folder: Path, vault: str) -> list[str]:
    """A remark where a store was brought back on a node that is not the `vault`'s."""
    where = root_folder / RECOVERED
    warning = (
        f"{where} contains all secrets of the mesh, but the vault is on {vault}; remove it: sudo rm -r "
        f"{where}"
    )
    return [warning] if is_recovered(root_folder) else []


def number_of(store: Store) -> BackupState:
    """The last backup that was made of a store; its number is 0 where there is none, or a damaged one. Raises
    OSError."""
    try:
        kept = store.read_state()
        return VaultState.from_json(kept).backup if kept else BackupState()
    except SopsReadError:
        return BackupState()


def was_recently_recovered(root_folder: Path, now: int) -> bool:
    """Whether operators have lately brought a store back. At no other time does a node decide a value."""
    try:
        return 0 <= now - int(fsops.read_private(root_folder / _TAKEN_UP, 64)) < _LISTENS
    except (FileNotFoundError, ValueError):
        return False


def adopt_recovered_store(
    root_folder: Path, store: Store, epoch: int, nodes: Collection[str], now: int
) -> str:
    """Make a store that was brought back the vault's own, and say so; empty where there was none.

    A newer one that is there stays, but for its damaged files, and an older one is set aside. What was
    brought back is there until all of it was taken, so that a killed run does it again. Raises
    `SopsReadError`, OSError.
    """
    folder = root_folder / RECOVERED
    found = Store(folder, Path(), ())
    if not found.read_state():
        return ""
    state = VaultState.from_json(found.read_state())
    if number_of(store).seq > state.backup.seq:
        message = f"the vault kept its store, which is newer than recovered backup {state.backup.seq}"
        state = VaultState.from_json(store.read_state())
        if damaged := store.damaged():
            aside = _set_aside(root_folder, store)
            message += f", except for the damaged files for {', '.join(damaged)}, which were moved to {aside}"
        for node in damaged:
            _take_file(found, store, node)
    else:
        message = "the vault switched to the recovered store"
        aside = _set_aside(root_folder, store)
        message += f"; the previous store is in {aside}" if aside else ""
        for node in sorted({*found.nodes(), *store.nodes()}):
            _take_file(found, store, node)
    # Either way operators have said that what is here counts.
    # By the time too: the same backup may be brought back twice, and it may not know of all `nodes`.
    known = {**dict.fromkeys(nodes, IndexState(epoch, 0, "")), **state.indexes}
    indexes = {node: replace(each, seq=max(each.seq + _PASSED_OVER, now)) for node, each in known.items()}
    fsops.make_directory((root_folder / _TAKEN_UP).parent)
    fsops.write(root_folder / _TAKEN_UP, str(now).encode(), 0o600)
    store.write_state(replace(state, recovered=epoch, indexes=indexes).to_json())
    _clear(folder)
    return message


def _take_file(found: Store, store: Store, node: str) -> None:
    """Let `store` have the node's file as it was `found`, or none."""
    blob = found.ciphertext(node)
    if blob is None:
        store.write(node, {})
    else:
        store.put(node, blob)


def _set_aside(root_folder: Path, store: Store) -> Path | None:
    """Copy a store that is about to be replaced, and say where to; None where there is none."""
    files = store.blobs()
    if STATE not in files:
        return None
    folder = root_folder / f"{REPLACED}-{canonical.digest(files[STATE])[:8]}"
    if not (folder / STATE).exists():  # else a killed run did it, and what is there now is a mixture
        fsops.make_directory(folder, 0o700)
        for name in sorted(files, key=lambda each: each == STATE):
            fsops.write(folder / name, files[name], 0o600)
    return folder


def _clear(folder: Path) -> None:
    """Take away a store that was brought back; its state first, without which it is not taken up."""
    if folder.is_dir():
        fsops.remove(folder / STATE)
        for node in Store(folder, Path(), ()).nodes():
            fsops.remove(folder / f"{node}.json")
