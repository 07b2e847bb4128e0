"""Run the vault during its node's pull: generate the approved secrets and seal them.

Keys, secrets, generation rules and recipients come only from approved slices. Everything is stored locally,
then backed up and published, and is republished byte for byte until it has to change.
"""

from __future__ import annotations

import errno
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.frozen_text import needs_vault_recovery
from gitmesh.repo.conversions.releases import is_old_format
from gitmesh.repo.git.transport import Access, RepoError
from gitmesh.trust.counters import Counters, follows_restore
from gitmesh.trust.documents import WHOLE_REF, Root
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.keys import AgeKey, InvalidKeyError, SealingKey, SigningKey, read_key
from gitmesh.trust.root import TrustedRoot
from gitmesh.trust.shortcuts import fingerprint, load_shortcut, save_shortcut
from gitmesh.trust.verify import Bundle, verify_head
from gitmesh.vault.approved_secrets import (
    ApprovedSecrets,
    fetch_deploy_commit,
    is_later_deploy,
    read_approved_secrets,
    store_locations,
)
from gitmesh.vault.backup import (
    NEWER_BACKUP_MESSAGE,
    NewerBackupError,
    adopt_recovered_store,
    has_recovered_store,
    last_backup_number,
    prepare_backup,
    was_recently_recovered,
)
from gitmesh.vault.idle import (
    IDLE_RUN,
    SETTLED_NODES,
    IdleRun,
    SeenConfirms,
    confirms_commits,
    last_idle_run,
    read_inputs,
)
from gitmesh.vault.incoming import IncomingConfirms, fetch_confirms
from gitmesh.vault.mailbox import BACKUP, REVEAL, SEALED, Mailbox
from gitmesh.vault.paths import KEYS
from gitmesh.vault.reveal import prepare_reveals
from gitmesh.vault.seal_for_nodes import Sealer, load_sealed
from gitmesh.vault.secret_renames import follow_secret_renames
from gitmesh.vault.settled import SettledNode, node_inputs, skippable_secrets
from gitmesh.vault.sops import SopsEncryptError, SopsReadError
from gitmesh.vault.state import VaultState
from gitmesh.vault.store import RECOVER, STATE, Store, StoredValue
from gitmesh.vault.store_update import StoreUpdate

_RECOVERY_HINT = "see `gitmesh help recover-vault`"
_AWAITS_UPGRADE = "the vault creates and rotates no secrets until you run `gitmesh upgrade`"
_OVERTAKEN = "a newer deploy was published during this pull; the vault will process it in the next pull"


def with_recovery_hint(error: SopsReadError) -> str:
    """Return a store error's message, ensuring that it includes the recovery command."""
    return str(error) if needs_vault_recovery(str(error)) else f"{error}; recover the store: {RECOVER}"


class VaultResult(Struct):
    """A run's `sealed` files by node, its actions (`did`) and its problems (`remarks`)."""

    sealed: dict[str, dict[str, bytes]] = field(default_factory=dict)
    did: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    idle_with: Mapping[str, SeenConfirms] | None = None
    """The confirmations that the run saw, if it had nothing to do and has nothing to retry."""
    listed: Mapping[str, str] = field(default_factory=dict)
    """The mailbox's refs as the run saw or left them."""


class Vault(Struct, frozen=True):
    """The vault's keys. `root_folder` is the node's `/`, and `machine` has the node's public signing keys."""

    sign: SigningKey
    seal: SealingKey
    age_file: Path
    root_folder: Path
    machine: tuple[str, ...]
    progress: Callable[[str], None] = lambda _: None

    @classmethod
    def load(cls, root_folder: Path, root: Root, machine: tuple[str, ...] = ()) -> Vault:
        """Load the vault's keys from below `root_folder`.

        Raises `InvalidKeyError`, and `VerificationError` if the keys do not match the trust root.
        """
        keys = root_folder / KEYS
        try:
            sign, seal = read_key(keys / "sign", SigningKey), read_key(keys / "seal", SealingKey)
            age = read_key(keys / "age", AgeKey)
        except FileNotFoundError as gone:
            raise InvalidKeyError(f"{gone.filename} does not exist", RECOVER) from None
        except OSError as error:
            raise InvalidKeyError(f"{error.filename or keys}: {error.strerror}") from None
        except InvalidKeyError as error:
            if error.fix is not None:
                raise
            raise InvalidKeyError(
                f"{error.message}; if you have no copy of the key, remove the file and {_RECOVERY_HINT}"
            ) from None
        role = root.roles.vault
        if (sign.public_text, seal.public_text, age.public_text) != (role.sign, role.seal, role.age):
            raise VerificationError(
                VerificationReason.NOT_MY_KEY,
                f"the vault keys on this node do not match the trust root; {_RECOVERY_HINT}",
            )
        return cls(sign, seal, keys / "age", root_folder, machine)

    def run(
        self,
        cache: Path,
        origin: str,
        mailbox: str,
        *,
        files: Mapping[str, bytes],
        trusted: TrustedRoot,
        counters: Counters,
        now: int,
        access: Access | None = None,
    ) -> VaultResult:
        """Generate, seal and publish the secrets that the approval in `files` requires.

        Raises `VerificationError` if origin's deploy is neither that approval's nor a later one, `RepoError`,
        `InvalidKeyError` and `SopsEncryptError`. Any other failure becomes `SopsReadError`, so that the
        node's pull always continues (G9).
        """
        try:
            return self._run_unless_idle(
                cache,
                origin,
                mailbox,
                files=files,
                trusted=trusted,
                counters=counters,
                now=now,
                access=access,
            )
        except (VerificationError, RepoError, InvalidKeyError, SopsEncryptError):
            raise
        except SopsReadError as error:
            why = with_recovery_hint(error)
        except OSError as error:
            why = f"{error.filename or 'its store'}: {error.strerror or type(error).__name__}"
        except Exception as error:
            # Omit the exception's text: it may quote a secret, and the node's report is published.
            at = traceback.extract_tb(error.__traceback__)[-1]
            why = f"{type(error).__name__} in {Path(at.filename).name}:{at.lineno} (a bug in gitmesh)"
        raise SopsReadError(why)  # outside the handler, to drop frames whose locals hold secrets (S53)

    def _run_unless_idle(
        self,
        cache: Path,
        origin: str,
        mailbox: str,
        *,
        files: Mapping[str, bytes],
        trusted: TrustedRoot,
        counters: Counters,
        now: int,
        access: Access | None,
    ) -> VaultResult:
        """Verify the head and run the vault, unless the inputs match those of a recent idle run."""
        bundle = Bundle.from_files(files)
        head = verify_head(bundle, trusted, counters, now)
        (place, old_location), node = (
            store_locations(self.root_folder, files),
            head.trusted.root.roles.vault.node,
        )
        if is_old_format(head.deploy.formats):  # old nodes cannot read what this release publishes
            return VaultResult({node: load_sealed(place, node)} if place else {}, [], [_AWAITS_UPGRADE])
        if old_location is not None and (old_location / STATE).exists():
            # The store is not lost. A store recovered here would later be overwritten by the older one.
            raise FileNotFoundError(
                errno.ENOENT, f"the vault's store must be moved here from {old_location}", str(place)
            )
        box = Mailbox.connect(cache, mailbox, access, [WHOLE_REF] if mailbox == origin else [])
        whole = fetch_deploy_commit(
            cache, origin, access, box.listed.get(WHOLE_REF) if mailbox == origin else None
        )

        def run_vault() -> VaultResult:
            try:
                approved = read_approved_secrets(cache, whole, head, bundle.roots)
            except VerificationError:
                # The node fetched its head before the branch, and a deploy may have landed between the two.
                if not is_later_deploy(cache, whole, head, now):
                    raise
                sealed = {node: load_sealed(place, node)} if place else {}
                return VaultResult(sealed, [], [_OVERTAKEN], listed=box.listed)
            restored = follows_restore(counters.deploy.seq, head.deploy.seq)
            result = self._run_if_authorised(approved, place, box, now, restored=restored)
            return replace(result, listed=box.listed)

        if place is None or has_recovered_store(self.root_folder):
            return run_vault()
        idle = last_idle_run(self.root_folder, head.deploy_sha256)
        if (
            idle
            and (idle.whole, idle.store) == (whole, str(place))
            and idle.is_current(self.root_folder, box, self.seal, now)
        ):
            return VaultResult({node: load_sealed(place, node)}, [], list(idle.remarks), listed=box.listed)
        before, vault_result = read_inputs(place, box), run_vault()
        if vault_result.idle_with is None or box.failed:
            return vault_result
        after = read_inputs(place, box)
        # Resent confirmations advance counters in the state and its backup, but cause no further work.
        counted = set() if box.remarks else {str(place / STATE), BACKUP}
        if {name for name, _ in before.items() ^ after.items()} <= counted:
            idle = IdleRun(
                mesh=head.trusted.root.mesh,
                deploy=head.deploy_sha256,
                whole=whole,
                store=str(place),
                inputs=fingerprint(after),
                commits=confirms_commits(box),
                confirms=vault_result.idle_with,
                at=now,
                remarks=tuple(vault_result.remarks),
            )
            save_shortcut(self.root_folder / IDLE_RUN, idle)
        return vault_result

    def _run_if_authorised(
        self,
        approved_secrets: ApprovedSecrets | None,
        place: Path | None,
        mailbox: Mailbox,
        now: int,
        *,
        restored: bool,
    ) -> VaultResult:
        """Adopt any recovered store and do a full run, if the approval makes this machine the vault."""
        if approved_secrets is None:
            return VaultResult(remarks=["the vault's own node is not in the approval"])
        own_slice = approved_secrets.readers().get(approved_secrets.vault.node)
        if own_slice is None or own_slice.sign not in self.machine:
            # A stolen machine must not generate the values that are meant to lock the thief out (G14).
            return VaultResult(remarks=["the vault is inactive because this machine was revoked or replaced"])
        if place is None:
            return VaultResult(remarks=["the approval does not define a vault store on this node"])
        root = approved_secrets.head.trusted.root
        store = Store(place, self.age_file, (root.roles.vault.age, *root.recovery.age))
        vault_result = VaultResult()
        if message := adopt_recovered_store(
            self.root_folder, store, root.roles.vault.epoch, approved_secrets.readers(), now
        ):
            vault_result.did.append(message)
        _VaultRun(
            vault=self,
            approved_secrets=approved_secrets,
            store=store,
            place=place,
            mailbox=mailbox,
            now=now,
            result=vault_result,
        ).run(restored=restored)
        return vault_result


class _VaultRun(Struct, frozen=True):
    """The steps of one full vault run."""

    vault: Vault
    approved_secrets: ApprovedSecrets
    store: Store
    place: Path
    mailbox: Mailbox
    now: int
    result: VaultResult

    def run(self, *, restored: bool) -> None:
        """Update, seal, back up and publish, in an order that loses nothing if interrupted (S45).

        If origin was just `restored`, new data-bound secrets are marked as possibly replacing a lost value.
        """
        before = self.store.read_state()
        first = state = VaultState.from_json(before) if before else VaultState()
        incoming = fetch_confirms(self.mailbox, self.approved_secrets, state, self.vault.seal)
        if not before:
            self._check_store_not_lost(incoming)
        renames = follow_secret_renames(self.approved_secrets, self.store, state)
        update = StoreUpdate(
            approved_secrets=self.approved_secrets,
            store=self.store,
            renames=renames,
            incoming=incoming,
            key=self.vault.seal,
            age_file=self.vault.age_file,
            now=self.now,
        )
        recovering = was_recently_recovered(self.vault.root_folder, self.now)
        behind = last_backup_number(self.mailbox, self.approved_secrets) > state.backup.seq
        owned = {} if recovering or behind or restored else skippable_secrets(self.approved_secrets)
        inputs = node_inputs(owned, self.approved_secrets, self.store, renames.state, incoming)
        settled = self._load_settled(inputs)
        contents = update.update_all(
            settled, self.vault.progress, recovering=recovering, behind=behind, restored=restored
        )
        keys = {node: of.seal for node, of in self.approved_secrets.slices.items()}
        secrets = update.states()
        state = replace(
            renames.state,
            secrets=secrets,
            left={secret: each for secret, each in renames.state.left.items() if secret not in secrets},
            keys={**renames.state.keys, **{each.identity: each for each in contents.keys.values()}},
            confirms=incoming.marks,
            waits=contents.waits,
            taken=update.handed.taken,
            seen=tuple(sorted(update.handed.seen)) or None,
            again=tuple(sorted(update.handed.again)) or None,
        ).without_stale_seal_keys(keys)
        if state != first or not before:
            self.store.write_state(state.to_json())
        sealed = Sealer(
            approved_secrets=self.approved_secrets,
            update=update,
            incoming=incoming,
            state=state,
            sign=self.vault.sign,
            location=self.place,
            now=self.now,
            settled={secret for node in settled for secret in owned[node]},
        ).seal_all(
            self.vault.progress, lambda done: self.store.write_state(replace(state, indexes=done).to_json())
        )
        self.result.did += [*contents.actions, *sealed.actions]
        self.result.remarks += [
            *incoming.remarks,
            *contents.all_remarks(),
            *update.handed.reuse_warnings(),
            *sealed.remarks,
        ]
        state = self._save_and_publish(replace(state, indexes=sealed.indexes), sealed.files, incoming)
        self._delete_departed()
        self._publish_reveals(state, update.contents.current)
        self.result.sealed = sealed.files
        self.result.remarks += self.mailbox.remarks
        updated = {node: ids for node, ids in owned.items() if node not in settled}
        if updated and not sealed.remarks:
            published = {node: (files, sealed.contents.get(node)) for node, files in sealed.files.items()}
            outputs = node_inputs(
                updated, self.approved_secrets, self.store, state, replace(incoming, published=published)
            )
            for node, _ in outputs.items() & inputs.items():
                settled[node] = SettledNode(inputs[node], self.now, min(map(update.due_at, owned[node])))
            save_shortcut(self.vault.root_folder / SETTLED_NODES, settled)
        # The vault replaces a value that a provider rejected after a delay.
        is_rejected = any(any((each.waits_on or {}).values()) for each in secrets.values())
        is_same = replace(state, confirms=first.confirms, backup=first.backup) == first
        if is_same and not (self.result.did or is_rejected or contents.postponed or sealed.remarks):
            self.result.idle_with = incoming.seen

    def _load_settled(self, inputs: Mapping[str, str]) -> dict[str, SettledNode]:
        """Return the nodes that are still settled, given the current fingerprints of their `inputs`."""
        noted = load_shortcut(self.vault.root_folder / SETTLED_NODES, dict[str, SettledNode]) or {}
        return {
            node: each
            for node, each in noted.items()
            if each.inputs == inputs.get(node) and each.since <= self.now < each.until
        }

    def _check_store_not_lost(self, incoming: IncomingConfirms) -> None:
        """Raise `SopsReadError` if a vault has run in this mesh before. Call only if there is no store.

        A new store would give every secret a different value under a version that nodes have seen (S49).
        """
        if (
            incoming.has_history
            or last_backup_number(self.mailbox, self.approved_secrets)
            or self.approved_secrets.vault.epoch > 1
        ):
            raise SopsReadError(
                f"the vault's existing store is missing from {self.place}; recover the store: {RECOVER}"
            )

    def _save_and_publish(
        self, state: VaultState, sealed: Mapping[str, Mapping[str, bytes]], incoming: IncomingConfirms
    ) -> VaultState:
        """Write the state, and push the store's backup and the `sealed` refs if they changed.

        Comparing with the mailbox lets the next run complete an interrupted one. Return the written state.
        """
        is_backup_failing = last_backup_number(self.mailbox, self.approved_secrets) < state.backup.seq
        try:
            state, files = prepare_backup(
                self.mailbox,
                self.store,
                state,
                approved_secrets=self.approved_secrets,
                sign=self.vault.sign,
                now=self.now,
            )
        except NewerBackupError:
            files = None
            self.result.remarks.append(NEWER_BACKUP_MESSAGE)
        self.store.write_state(state.to_json())
        changed = {
            f"{SEALED}{node}": each
            for node, each in sealed.items()
            if incoming.published.get(node, ({}, None))[0] != each
        }
        backup = {} if files is None else {BACKUP: files}
        if backup and changed and not is_backup_failing:
            with suppress(RepoError):  # the host may reject the whole push because of the backup
                self.mailbox.put(backup | changed, self.now)
                return state
        try:
            self.mailbox.put(changed, self.now)
        finally:  # the host may have accepted some of the refs
            self._push_backup(backup)
        return state

    def _push_backup(self, backup: Mapping[str, Mapping[str, bytes]]) -> None:
        try:
            self.mailbox.put(backup, self.now)
        except RepoError as error:
            self.result.remarks.append(f"the store could not be backed up to the mailbox: {error.message}")

    def _publish_reveals(self, state: VaultState, kept: Mapping[str, StoredValue]) -> None:
        """Publish reveals, then record them. If interrupted in between, the next run finds the files."""
        sign = self.vault.sign
        try:
            found = prepare_reveals(
                self.mailbox, self.approved_secrets, kept, before=state.revealed, sign=sign, now=self.now
            )
            if found.files != found.published:
                self.mailbox.put({REVEAL: found.files or None}, self.now)
        except RepoError as error:
            self.result.remarks.append(f"revealed secrets could not be published: {error.message}")
            return
        self.result.did += found.actions
        self.result.remarks += found.remarks
        if found.revealed != state.revealed:
            self.store.write_state(replace(state, revealed=found.revealed).to_json())

    def _delete_departed(self) -> None:
        """Delete the `sealed` refs of revoked or removed nodes."""
        readers = self.approved_secrets.readers()
        gone = {f"{SEALED}{node}": None for node in self.mailbox.names(SEALED) if node not in readers}
        try:
            self.mailbox.put(gone, self.now)
        except RepoError as error:
            self.result.remarks.append(
                f"the sealed secrets of removed nodes could not be deleted: {error.message}"
            )
