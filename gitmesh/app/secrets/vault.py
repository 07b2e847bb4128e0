"""Inspect the vault's store on this machine, and recover it from the mailbox backup (C9)."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.app.errors import CommandError, UsageError
from gitmesh.app.log import warn
from gitmesh.app.nodes.this_machine import file_error
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.local_git import mailbox_url
from gitmesh.app.workspace.origin import fetch_files, operator_access
from gitmesh.deploy.remote_state import newest_root
from gitmesh.host.node.home import CACHE, HOME, DamagedStateError
from gitmesh.host.node.installation import NODE_FILE, Installation, NotEnrolledError, read_installation
from gitmesh.host.node.state import StateStore
from gitmesh.repo.git.objects import read_files
from gitmesh.repo.git.transport import fetch, init_bare, without_credentials
from gitmesh.text.wording import in_utc
from gitmesh.trust.counters import Counters
from gitmesh.trust.document_bytes import read_slice
from gitmesh.trust.documents import FRESH_REF, Root, VaultRole
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import AgeKey, read_key
from gitmesh.trust.root import TrustedRoot, open_root, pinned_root
from gitmesh.trust.verify import walk_roots
from gitmesh.vault.approved_secrets import all_roots, roots_of, store_location, vault_signers
from gitmesh.vault.backup import RECOVERED, RecoveryResult, last_backup_of, open_backup, recover
from gitmesh.vault.keys import VaultPublicKeys, ensure_vault_keys
from gitmesh.vault.mailbox import BACKUP
from gitmesh.vault.paths import KEYS
from gitmesh.vault.sops import SopsEncryptError, SopsReadError
from gitmesh.vault.state import VaultState
from gitmesh.vault.status import SecretStatus, secret_statuses
from gitmesh.vault.store import RECOVER, Store


class VaultRecovery(Struct, frozen=True):
    """A restored backup, this machine's vault keys, and whether the trust root lists those keys."""

    backup: RecoveryResult
    keys: VaultPublicKeys
    is_trusted: bool


def recover_store(root: Path, key_file: Path, repo: Path | None, mailbox: str | None) -> VaultRecovery:
    """Restore the mailbox backup under `root`, using the recovery key in `key_file`."""
    try:
        recovery = read_key(key_file, AgeKey).public_text
        roots, trusted, url = _load_roots_and_mailbox(repo, root, mailbox)
        # Accept removed keys too: if the vault was lost before it ran under the newer trust root, only the
        # old key can decrypt its backup.
        if not any(recovery in each.root.recovery.age for each in all_roots(roots, trusted)):
            raise CommandError(
                f"the key in {key_file} ({recovery}) is not a recovery key of trust root "
                f"{trusted.root.version}",
                "gitmesh trust show",
            )
        files = _fetch_backup(root, url)
        mesh, signers = trusted.root.mesh, vault_signers(roots, trusted)
        _check_store_not_newer(root, files, mesh, signers)
        _warn_if_not_vault_node(root, trusted.root)
        vault_keys = ensure_vault_keys(root)
        recipients = (vault_keys.age, *trusted.root.recovery.age)
        backup = recover(
            files,
            mesh,
            signers,
            key_file=key_file,
            own=root / KEYS / "age",
            recipients=recipients,
            root_folder=root,
        )
    except FileNotFoundError as error:
        raise UsageError(f"{error.filename} does not exist") from None
    except VerificationError as error:
        raise CommandError(f"the backup failed verification: {error.message}") from None
    except (SopsReadError, SopsEncryptError) as error:
        raise _decryption_error(str(error), recovery, trusted.root) from None
    except OSError as error:
        raise file_error(error, root, "sudo gitmesh vault recover …") from None
    is_trusted = keys_by_name(trusted.root.roles.vault) == keys_by_name(vault_keys)
    return VaultRecovery(backup, vault_keys, is_trusted)


def read_vault_status(root: Path) -> tuple[tuple[SecretStatus, ...], VaultState]:
    """Return each secret's status and the vault's state after its last run. Raises CommandError."""
    try:
        return _read_store_status(root)
    except SopsReadError as error:
        raise CommandError(str(error), f"sudo {RECOVER}") from None
    except OSError as error:
        raise file_error(error, root, "sudo gitmesh vault status") from None


def _read_store_status(root: Path) -> tuple[tuple[SecretStatus, ...], VaultState]:
    if not root.is_dir():
        raise CommandError(f"{root} is not a folder", "pass the node's root directory as --root")
    store_path, files = _locate_store(root)
    if store_path is None and not (root / NODE_FILE).exists():
        raise CommandError(
            "no vault runs on this machine, which is not a node; run this on the vault's node",
            "ssh root@ADDRESS gitmesh vault status",
        )
    if store_path is None:
        raise CommandError(
            "no vault runs on this node: its approved declaration has no vault store", "gitmesh pull"
        )
    try:
        node_slice = read_slice(files.get("slice.json", b""), files)
    except VerificationError as error:
        raise CommandError(error.message, "gitmesh pull") from None
    store = Store(store_path, root / KEYS / "age", ())
    stored = store.read_state()
    if damaged := store.damaged():
        raise SopsReadError("; ".join(damaged.values()))
    if not stored and store.nodes():
        raise SopsReadError("the vault's state is missing or empty")
    state = VaultState.from_json(stored) if stored else VaultState()
    return secret_statuses(node_slice.secrets, state), state


def keys_by_name(keys: VaultPublicKeys | VaultRole) -> dict[str, str]:
    return {"sign": keys.sign, "seal": keys.seal, "age": keys.age}


def _locate_store(root: Path) -> tuple[Path | None, Mapping[str, bytes]]:
    """Return the store's path (None if no vault runs here) and the node's accepted deployment files."""
    if not (root / HOME).is_dir():
        return None, {}
    with fsops.RootDir(root) as folder:
        files = StateStore(folder).accepted() or {}
    return store_location(root, files), files


def _check_store_not_newer(
    root: Path, files: Mapping[str, bytes], mesh: str, signers: Collection[bytes]
) -> None:
    """Raise CommandError if the local store is intact and newer than the backup in `files`.

    Also raises VerificationError, SopsReadError and OSError.
    """
    backup = open_backup(files, mesh, signers)
    try:
        store_path, _ = _locate_store(root)
    except DamagedStateError:
        return  # the next pull repairs the state and repeats this check
    if store_path is None:
        return
    store = Store(store_path, root / KEYS / "age", ())
    local = last_backup_of(store)
    # In a newer but damaged store, the pull replaces only the files that cannot be decrypted.
    if local.seq <= backup.seq or not (root / KEYS / "age").exists() or store.damaged():
        return
    local_version, backup_version = (f"{each.seq} of {in_utc(each.issued)}" for each in (local, backup))
    raise CommandError(
        f"the store in {store_path} was kept because it is newer (backup {local_version}) than the "
        f"mailbox's copy (backup {backup_version})\n  the next pull backs it up to the mailbox again",
        "sudo gitmesh pull",
    )


def _decryption_error(why: str, recovery: str, root: Root) -> CommandError:
    """Return the error for an undecryptable backup, with a hint if the `recovery` key was removed."""
    message = f"the backup could not be decrypted: {why}"
    if recovery in root.recovery.age:
        return CommandError(message)
    other = f"trust root {root.version} no longer lists this recovery key\n  use a current recovery key"
    return CommandError(f"{message}; {other}", "gitmesh trust show")


def _warn_if_not_vault_node(root: Path, trusted: Root) -> None:
    """Warn, before secrets are restored, if the trust root names another node as the vault."""
    try:
        node = read_installation(root).node
    except NotEnrolledError:
        return
    named = trusted.roles.vault.node
    if node != named:
        message = (
            f"warning: restoring every secret of the mesh to {node}, although trust root {trusted.version} "
            f"names {named} as the vault's node"
        )
        warn(f"{message}\n  to remove the secrets again, run: {remove_recovered_command(root)}")


def remove_recovered_command(root: Path) -> str:
    return f"sudo rm -r {shlex.quote(str(root / RECOVERED))}"


def _load_roots_and_mailbox(
    repo: Path | None, root: Path, mailbox: str | None
) -> tuple[Mapping[int, bytes], TrustedRoot, str]:
    """Return the trust roots by version, the newest trust root and the mailbox URL.

    The roots come from `repo`, or else from origin. Raises CommandError, VerificationError and RepoError.
    """
    try:
        installation = read_installation(root)
    except NotEnrolledError as error:
        if repo is None:
            command = "gitmesh vault recover --key RECOVERY.age --repo CLONE"
            raise CommandError(
                f"--repo is required to read the trust roots, because {error}", command
            ) from None
    else:
        mailbox = mailbox or installation.mailbox
        if repo is None:
            return *_fetch_pinned_roots(installation), mailbox
    checkout = open_mesh(repo)
    url = mailbox or mailbox_url(checkout.folder, checkout.mesh.origin, checkout.mesh.mailbox)
    if not url:
        raise UsageError(
            "mesh.yaml defines no mailbox, and --mailbox was not passed",
            "gitmesh vault recover --mailbox URL …",
        )
    return roots_of(checkout.files), newest_root(checkout.files), url


def _fetch_pinned_roots(installation: Installation) -> tuple[Mapping[int, bytes], TrustedRoot]:
    """Return origin's trust roots by version and the newest, verified from the root that this node pins."""
    cache = installation.root / CACHE
    cache.parent.mkdir(parents=True, exist_ok=True)
    init_bare(cache)
    commit = fetch(cache, installation.origin, [FRESH_REF], access=installation.access()).get(FRESH_REF)
    roots = {} if commit is None else roots_of(read_files(cache, commit))
    first = pinned_root(roots.get(1, b""), installation.root_sha256)
    trusted, _, _ = walk_roots(first, roots, Counters(root_version=1))
    before = installation.root / HOME / "trust/root.json"
    if before.exists() and (seen := open_root(before.read_bytes()).root.version) > trusted.root.version:
        raise CommandError(
            f"origin has trust root {trusted.root.version}, but this node has already "
            f"accepted trust root {seen}"
        )
    return roots, trusted


def _fetch_backup(root: Path, url: str) -> dict[str, bytes]:
    """Return the backup's files from the mailbox at `url`. Raises CommandError and RepoError."""
    try:
        access = read_installation(root).access()
    except NotEnrolledError:
        access = operator_access(Path(), None)
    files = fetch_files(url, BACKUP, access)
    if files is None:
        raise CommandError(f"{without_credentials(url)} has no {BACKUP}")
    return files
