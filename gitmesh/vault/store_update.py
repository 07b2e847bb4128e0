"""Update the store to match the approval, saving generated, handed, issued and hashed values.

Values are stored before any is sealed. Versions older than nodes have seen are never issued (`versions`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.rotation import Phase, RotationState, SecretVersion, Slot, begin, initial_state
from gitmesh.trust import canonical
from gitmesh.trust.documents import SecretKind, SliceSecret
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import SealingKey
from gitmesh.trust.seal import open_issued
from gitmesh.trust.secret import Secret
from gitmesh.trust.vault_index import KeyOrigin
from gitmesh.trust.witness import is_bound_to_data
from gitmesh.vault.approved_secrets import ApprovedSecrets
from gitmesh.vault.generate import CannotMakeError, generate_secret
from gitmesh.vault.handed_secrets import HandedFiles, hand_again_hint, value_problem
from gitmesh.vault.hash import make_hash
from gitmesh.vault.incoming import IncomingConfirms
from gitmesh.vault.rotate import RotationDriver, slots_to_keep, staggered_max_age
from gitmesh.vault.secret_renames import SecretRenames
from gitmesh.vault.sops import SopsEncryptError, SopsReadError
from gitmesh.vault.state import SecretState
from gitmesh.vault.store import ORPHANED, RECOVER, HashOrigin, Store, StoredValue, UnstorableValueError
from gitmesh.vault.versions import VersionCounters

Entries = dict[str, dict[Slot, StoredValue]]
_UpdateSecret = Callable[[str, SliceSecret, Entries], None]
"""A function that updates one secret in its node's entries, or records why it must wait."""
_REPLACED_WARNING_SECONDS = 7 * 86400
"""How long `gitmesh status` warns that a data-bound secret has a new value."""


class StoreContents(Struct):
    """The store after an update, by secret.

    - `values`, `current`: all values by slot, and the current value (or the first, while it is pending).
    - `keys`: the origin of each key's value.
    - `waits`: why a secret has no new value.
    - `raised`: secrets renumbered past the versions seen, because operators declared the store authoritative.
    - `doubted`: secrets given exactly the version seen, so that a node with a different value reports it.
    - `remarked`: the nodes whose secrets caused a remark.
    - `postponed`: secrets whose rotation waits for a limited time.
    """

    current: dict[str, StoredValue] = field(default_factory=dict)
    values: dict[str, dict[Slot, StoredValue]] = field(default_factory=dict)
    keys: dict[str, KeyOrigin] = field(default_factory=dict)
    rotations: dict[str, RotationState] = field(default_factory=dict)
    waits: dict[str, str] = field(default_factory=dict)
    raised: set[str] = field(default_factory=set)
    doubted: set[str] = field(default_factory=set)
    remarked: set[str] = field(default_factory=set)
    postponed: set[str] = field(default_factory=set)
    actions: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)

    def all_remarks(self) -> list[str]:
        """Return the remarks, followed by one for each waiting secret."""
        return [*self.remarks, *(f"{secret}: {why}" for secret, why in sorted(self.waits.items()))]


class StoreUpdate:
    """One pass over all approved secrets. `key` decrypts issued values, and `age_file` handed values."""

    def __init__(
        self,
        approved_secrets: ApprovedSecrets,
        store: Store,
        renames: SecretRenames,
        *,
        incoming: IncomingConfirms,
        key: SealingKey,
        age_file: Path,
        now: int,
    ) -> None:
        self.contents = StoreContents(actions=list(renames.actions))
        self._approved_secrets = approved_secrets
        self._store = store
        self._state = state = renames.state
        self._renamed = renames.renamed
        self._identities = renames.identities
        self._incoming = incoming
        self._key = key
        self._now = now
        self._is_recovering = self._behind = self._restored = False
        self._rotation_driver = RotationDriver(
            approved_secrets, renames.identities, state.secrets, incoming, now
        )
        self.handed = HandedFiles(
            approved_secrets.handed,
            age_file,
            dict(state.taken),
            set(state.seen or ()),
            set(state.again or ()),
        )
        self.versions = VersionCounters(state, incoming, approved_secrets.vault.epoch)

    def update_all(
        self,
        settled: Collection[str],
        progress: Callable[[str], None],
        *,
        recovering: bool,
        behind: bool,
        restored: bool,
    ) -> StoreContents:
        """Update the secrets of all but the `settled` nodes. Delete unapproved ones, except orphans.

        While `recovering`, values that only nodes hold are accepted too. A store `behind` its backup
        generates no data-bound secrets. After origin was `restored`, new ones are marked as possibly
        replacing a lost value. Raises `SopsReadError`, `SopsEncryptError` and `OSError`.
        """
        self._is_recovering, self._behind, self._restored = recovering, behind, restored
        secrets = {
            id_: each
            for id_, each in self._approved_secrets.secrets.items()
            if node_of(each.assignment) not in settled
        }
        hashes = {each for each, spec in secrets.items() if spec.kind is SecretKind.HASHED}
        self._update_and_store(secrets.keys() - hashes, self._update_value, progress)
        # Store hashes last, so that an interrupted run cannot leave the hash of an unsaved value.
        self._update_and_store(hashes, self._update_hash, progress)
        owning_nodes = {ORPHANED, *(node_of(each.assignment) for each in secrets.values())}
        for node in sorted({*self._store.nodes()}.difference(settled)):
            if node not in owning_nodes:
                self._store.write(node, {})
            elif self._store.update_recipients(node):
                self.contents.actions.append(
                    f"the vault re-encrypted its file for {node} to the keys of the current trust root"
                )
        return self.contents

    def _update_and_store(
        self, secrets: Iterable[str], update_one: _UpdateSecret, progress: Callable[[str], None]
    ) -> None:
        """Apply `update_one` to each of `secrets` and save the results, one node's file at a time."""
        by_node: dict[str, list[str]] = {}
        for secret in sorted(secrets):
            node = node_of(self._approved_secrets.secrets[secret].assignment)
            by_node.setdefault(node, []).append(secret)
        for number, (node, node_secrets) in enumerate(sorted(by_node.items()), 1):
            progress(f"vault: updating the secrets of node {number} of {len(by_node)}")
            entries, remarks = self._read_entries(node), len(self.contents.remarks)
            # Logins come first, because `_postpone` needs their new phases.
            node_secrets.sort(key=lambda each: self._approved_secrets.secrets[each].applier is None)
            for secret in node_secrets:
                self._load_rotation_state(secret, entries)
                if not self._recover_from_nodes(secret, entries):
                    update_one(secret, self._approved_secrets.secrets[secret], entries)
            try:
                if self._store.write(node, entries):
                    self.contents.actions.append(f"the vault stored secrets for {node}")
            except UnstorableValueError as error:
                self.contents.remarks.append(f"new secrets for {node} were not stored: {error}")
                entries = self._read_entries(node)
                for secret in node_secrets:
                    self._load_rotation_state(secret, entries)
            for secret in node_secrets:
                stored_value = self._current_value(secret, entries)
                if stored_value is not None:
                    self.contents.values[secret] = entries[secret]
                    self.contents.current[secret] = stored_value
                    if key := self._key_origin(secret, stored_value):
                        self.contents.keys[secret] = key
                    # A key older than the one it replaced was recovered from a service that never had
                    # another.
                    if key is None or key.made >= (key.replaces or 0):
                        self._warn_if_replaced(secret, stored_value)
            if len(self.contents.remarks) > remarks:
                self.contents.remarked.add(node)

    def due_at(self, secret: str) -> int:
        """Return when an updated secret needs another update even if its inputs stay the same."""
        spec, value = self._approved_secrets.secrets[secret], self.contents.current.get(secret)
        is_rejected = any(each.wrong for each in self._incoming.confirmed.get(secret, {}).values())
        is_reported = secret in self.contents.waits or node_of(spec.assignment) in self.contents.remarked
        if value is None or is_rejected or is_reported or spec.reveal:
            return self._now
        if spec.max_age is None:
            return canonical.MAX_INTEGER
        return value.made_at + staggered_max_age(secret, spec.max_age)

    def has_fulfilled(self, secret: str) -> bool:
        """Return whether an updated secret's newest value is the one that the approval asks for."""
        spec, values = self._approved_secrets.secrets[secret], self.contents.values.get(secret)
        if not values:
            return False
        newest = max(values.values(), key=lambda each: each.version)
        if spec.kind is SecretKind.HANDED:
            return newest.source == spec.handed_sha256
        is_due = spec.kind is not SecretKind.HASHED and spec.generation > newest.generation
        return not is_due or self._rotation_driver.is_abandoned(secret)

    def _warn_if_replaced(self, secret: str, stored: StoredValue) -> None:
        """Add a remark if a data-bound secret recently changed its value.

        Only the application can detect unreadable data, and reverting the commit does not restore the value.
        """
        if (
            stored.replaced
            and stored.value not in stored.replaced
            and self._now - stored.made_at < _REPLACED_WARNING_SECONDS
        ):
            self.contents.remarks.append(
                f"{secret} has a new value, and the vault keeps the previous one; if existing data needs "
                "the previous value, see `gitmesh help secrets recover-a-key-that-was-replaced-by-mistake`"
            )

    def _values_to_retain(self, secret: str, last: StoredValue | None) -> tuple[Secret, ...]:
        """Return the earlier values to keep when `last` is replaced, adding `last` if data depends on it.

        The result is empty for hashes.
        """
        approved, before = self._approved_secrets.secrets[secret], self._state.secrets.get(secret)
        if last is None or approved.of:
            return ()
        is_key = approved.takes in ("never", "first-start") and not approved.applier
        if not (is_key or (before is not None and before.is_key)):
            return last.replaced
        return (last.value, *(each for each in last.replaced if each != last.value))

    def _key_origin(self, secret: str, value: StoredValue) -> KeyOrigin | None:
        """Return the origin of a generated, data-bound secret that no provider sets, otherwise None.

        Handed secrets need no origin: they are in git and cannot be lost.
        """
        approved, identity = self._approved_secrets.secrets[secret], self._identities[secret]
        own = approved.kind is SecretKind.MADE and approved.applier is None
        if not (own and is_bound_to_data(approved.takes, None)):
            return None
        if self._approved_secrets.record.of(approved.assignment).disposable:
            return None  # nodes would report the origin of every preview's key forever
        is_doubted = self._restored and value.made_at >= self._approved_secrets.head.deploy.issued
        last = self._state.keys.get(identity, KeyOrigin(identity, value.made_at, restored=is_doubted or None))
        if any(each.made == value.made_at for each in self._incoming.held.get(secret, {}).values()):
            # A node gave this value to the service, so it replaced all earlier ones, including lost ones.
            last = replace(last, replaces=max(value.made_at, last.replaces or 0))
        if last.made == value.made_at:
            return last
        return KeyOrigin(identity, value.made_at, max(last.made, last.replaces or 0))

    def _read_entries(self, node: str) -> Entries:
        """Return the node's stored entries, without unapproved secrets or leftovers under a reused id."""
        return {
            secret: slots
            for secret, slots in self._store.read(node).items()
            if secret in self._approved_secrets.secrets
            and max(each.version for each in slots.values()) > self.versions.highest_retired(secret)
        }

    def _load_rotation_state(self, secret: str, entries: Entries) -> None:
        """Set the secret's rotation state and newest version, counting values of an interrupted run."""
        before, slots = self._state.secrets.get(secret), entries.get(secret, {})
        self.contents.rotations.pop(secret, None)
        self.versions.newest[secret] = max((each.version for each in slots.values()), default=0)
        if not slots:
            return
        if before is None:
            slot, only = next(iter(slots.items()))
            self.contents.rotations[secret] = self._initial_state(secret, SecretVersion(slot, only.version))
            return
        state = before.rotation_state
        named = [each for each in (state.current, state.next) if each is not None]
        if self._awaits_issued_value(secret, state, slots):
            named = named[:1]
        if all(each.slot in slots and slots[each.slot].version >= each.version for each in named):
            self.versions.newest[secret] = max(self.versions.newest[secret], before.version)
            last = named[-1]
            noted = slots[last.slot].version
            if noted > last.version and state.current is not None and state.next is not None:
                state = begin(state.current, noted, self._rotation_driver.parties(secret))
            elif noted > last.version:
                state = self._initial_state(secret, SecretVersion(last.slot, noted))
        self.contents.rotations[secret] = state
        main = self._current_value(secret, entries)
        if main is not None and main.generation < self._approved_secrets.secrets[secret].generation:
            self._rotation_driver.requested.add(secret)

    def _awaits_issued_value(
        self, secret: str, state: RotationState | None, slots: Mapping[Slot, StoredValue]
    ) -> bool:
        """Return whether a rotation is waiting for the backend to issue the next value."""
        if state is None or state.next is None or state.current is None:
            return False
        return (
            self._approved_secrets.secrets[secret].kind is SecretKind.ISSUED and state.next.slot not in slots
        )

    def _initial_state(self, secret: str, value: SecretVersion) -> RotationState:
        return initial_state(value, self._approved_secrets.secrets[secret].applier is not None)

    def _current_value(self, secret: str, entries: Entries) -> StoredValue | None:
        """Return the current value, the first value while it is pending, or None if there is neither."""
        state, slots = self.contents.rotations.get(secret), entries.get(secret, {})
        value = None if state is None else state.current or state.next
        return None if value is None else slots.get(value.slot)

    def _update_value(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Obtain a new value for a non-hash secret if it needs one, then advance its rotation."""
        state = self.contents.rotations.get(secret)
        # A request made during a rotation waits until that rotation ends (S48).
        if (
            state is None
            or state.current is None
            or state.phase is Phase.CURRENT
            or approved.kind is SecretKind.ISSUED  # the backend decides when to issue a new value
            or self._rotation_driver.restart_reason(secret)
        ):
            self._obtain_value(secret, approved, entries)
        if secret in entries:
            self._catch_up_version(secret, entries)
            was_rotating = self.contents.rotations[secret].phase is not Phase.CURRENT
            self._advance_rotation(secret, approved, entries)
            has_ended = was_rotating and self.contents.rotations[secret].phase is Phase.CURRENT
            if has_ended and self._rotation_driver.is_forced(secret):
                # An index without a rotation would tell operators that the revoked value is replaced.
                self._obtain_value(secret, approved, entries)
            stored_value = self._current_value(secret, entries)
            if stored_value is not None and value_problem(approved.schema, stored_value.value) is not None:
                fix = "" if approved.rotation == "never" else f"; to replace it, run: gitmesh rotate {secret}"
                self.contents.remarks.append(
                    f"{secret}: the value no longer matches its contract, but was kept{fix}"
                )

    def _obtain_value(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        match approved.kind:
            case SecretKind.HANDED:
                self._accept_handed(secret, approved, entries)
            case SecretKind.ISSUED:
                self._accept_issued(secret, approved, entries)
            case _:
                self._generate_if_due(secret, approved, entries)

    def _advance_rotation(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Advance the rotation if all parties have confirmed, and drop the values no longer needed."""
        before, slots = self.contents.rotations[secret], entries[secret]
        state = self._rotation_driver.step(secret, before, self.versions.next_version(secret))
        if state.current is not None and state.current.slot in slots:
            stored = slots[state.current.slot]
            if state.phase is Phase.BACK and before.phase is not Phase.BACK:
                stored = replace(stored, version=state.current.version)
                self.versions.newest[secret] = stored.version
            # Do not restart an abandoned rotation. If the generation in git decreased, after a revert or a
            # temporary unassignment, lower the stored one so that the next request takes effect.
            bound = max if self._rotation_driver.is_abandoned(secret) else min
            stored = replace(stored, generation=bound(stored.generation, approved.generation))
            slots = {**slots, state.current.slot: stored}
        if state != before:
            self.contents.actions.append(f"the rotation of {secret} reached phase {state.phase}")
        self.contents.rotations[secret] = state
        last = self._state.secrets.get(secret)
        wanted = slots_to_keep(None if last is None else last.rotation_state, state)
        entries[secret] = {slot: each for slot, each in slots.items() if slot in wanted}

    # --- value sources ---------------------------------------------------------------------------------

    def _recover_from_nodes(self, secret: str, entries: Entries) -> bool:
        """Handle a different or newer value that nodes hold. Return whether to skip the normal update.

        During a recovery, the value is adopted under a new highest version. Otherwise the secret waits for
        operators (S49).
        """
        confirms, approved = self._incoming.held.get(secret), self._approved_secrets.secrets[secret]
        if not confirms:
            return False
        last, state = self._current_value(secret, entries), self.contents.rotations.get(secret)
        # Prefer the reader, which knows best which of the two logins is in use.
        reader = node_of(approved.assignment)
        node = min(confirms, key=lambda each: (confirms[each].issued is None, each != reader, each))
        confirm, seen = confirms[node], max(each.version for each in confirms.values())
        try:
            if confirm.issued is not None:
                epoch = self._approved_secrets.slices[node].epoch
                value = open_issued(
                    confirm.issued,
                    self._approved_secrets.mesh,
                    node,
                    epoch=epoch,
                    secret=secret,
                    key=self._key,
                )
            elif last is not None:
                value = last.value
            else:
                return False
            problem = (
                None if last is not None and last.value == value else value_problem(approved.schema, value)
            )
        except VerificationError as refused:
            problem = refused.message
        if problem is not None:
            self.contents.waits[secret] = f"the value that {node} holds was rejected: {problem}"
            return True
        same = last if last is not None and last.value == value else None
        if last is not None and state is not None:
            if same and last.version == seen and state.phase is Phase.CURRENT:
                return False
            key = self._key_origin(secret, last)
            forgot = key is not None and confirm.made is not None and not key.follows(confirm.made)
            if last.version > seen and (same or not (forgot or approved.takes in ("never", "first-start"))):
                return False
        if not self._is_recovering:
            self.contents.waits[secret] = (
                f"{node} holds a value that is missing from the store; recover it: {RECOVER}"
            )
            return True
        slot: Slot = "b" if confirm.slot == "b" else "a"
        version = self.versions.next_version(secret)
        # The value's generation is unknown, so use 0: an extra rotation is harmless.
        made_at = confirm.made or self._now
        stored_value = same or StoredValue(value, version, 0, approved.contract_sha256, made_at)
        replaced = same.replaced if same else self._values_to_retain(secret, last)
        entries[secret] = {slot: replace(stored_value, version=version, replaced=replaced)}
        self.contents.rotations[secret] = self._initial_state(secret, SecretVersion(slot, version))
        self.versions.newest[secret] = version
        self.contents.actions.append(f"the vault recovered {secret} from {node} as version {version}")
        return True

    def _generate_if_due(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Generate a first or next value if one is due, unless the store may be outdated."""
        last, seen = self._current_value(secret, entries), self.versions.highest_issued(secret)
        why = ""
        if last is not None:
            why = self._rotation_driver.restart_reason(secret) or self._rotation_driver.rotation_reason(
                secret, last
            )
            if not why or not self.versions.is_store_current(secret) or self._postpone(secret, entries):
                return
        elif seen > self.versions.highest_retired(secret) and (
            approved.rotation == "never" or not self.versions.may_raise(secret)
        ):
            self.contents.waits[secret] = (
                f"nodes have version {seen} of this secret, but the store has none; recover it: {RECOVER}"
            )
            return
        if self._behind and is_bound_to_data(approved.takes, approved.applier):
            # The backup may have the secret under an earlier id that no node reports any more.
            self.contents.waits[secret] = (
                f"no value was generated because the newer backup may contain one; recover it: {RECOVER}"
            )
            return
        try:
            value = generate_secret(approved.form, approved.length, approved.schema)
        except CannotMakeError as error:
            self.contents.waits[secret] = str(error)
            return
        self._add_value(secret, approved, entries, value=value)
        self.contents.actions.append(f"the vault generated {secret}" + (f" again: {why}" if why else ""))

    def _postpone(self, secret: str, entries: Entries) -> bool:
        """Record and return whether a rotation waits for a login of its node, so services restart once."""
        driver = self._rotation_driver
        if not driver.can_wait(secret):
            return False
        for login in sorted(entries):
            if driver.is_about_to_move(login, self.contents.rotations.get(login)):
                self.contents.postponed.add(secret)
                self.contents.waits[secret] = f"its rotation follows the new login of {login}"
                return True
        return False

    def _accept_handed(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Add the value of the approved handed file if it is new, or record why it was rejected."""
        last = self._current_value(secret, entries)
        digest, name = approved.handed_sha256, approved.handed
        if digest is None or name is None:
            self.contents.waits[secret] = (
                "the approval does not specify the secret's file in handed/; "
                "run gitmesh deploy on the controller"
            )
            return
        if last is not None and last.source is not None:
            self.handed.record_source(secret, last.source)
        if last is not None and last.source == digest and self.versions.is_store_current(secret):
            return
        try:
            value = self._open_handed(secret, name, digest)
            problem = value_problem(approved.schema, value)
            if problem is not None:
                problem = f"{problem}; {hand_again_hint(name)}"
            elif last is not None and last.value != value:
                problem = self.handed.replay_problem(secret, name, digest, last.source)
        except (SopsReadError, SopsEncryptError) as unreadable:
            problem = str(unreadable)
        if problem is None and last is not None and last.source != digest:
            self.handed.detect_reuse(name, digest, value, last.value)
        if problem is not None:
            self.contents.waits[secret] = f"handed/{name}.yaml: {problem}"
        elif last is not None and last.value == value and self.versions.is_store_current(secret):
            # The same value was only re-encrypted to other keys, so nodes need no new version.
            slots = entries[secret]
            entries[secret] = {
                slot: replace(last, source=digest) if each is last else each for slot, each in slots.items()
            }
        else:
            self._add_value(secret, approved, entries, value=value, source=digest)
            self.handed.record_source(secret, digest)
            self.contents.actions.append(f"the vault stored the supplied value of {secret}")

    def _open_handed(self, secret: str, name: str, digest: str) -> Secret:
        """Decrypt a handed file, or take the value that an earlier vault imported for another service."""
        try:
            return self.handed.open(name, digest)
        except SopsReadError:
            for other, spec in self._approved_secrets.secrets.items():
                if other == secret or spec.handed != name:
                    continue
                for stored in self._store.read(node_of(spec.assignment)).get(other, {}).values():
                    if stored.source == digest:
                        return stored.value
            raise

    def _accept_issued(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Validate and add a value that the backend issued, or request one if a rotation is due."""
        last, state = self._current_value(secret, entries), self.contents.rotations.get(secret)
        issue = self._incoming.issued.get(secret)
        digest = None if issue is None else canonical.digest(issue.sealed.encode())
        taken = {each.source for each in entries.get(secret, {}).values()}
        if issue is None or digest in taken:
            if last is None:
                on = ", ".join(self._approved_secrets.appliers(secret)) or "nobody"
                self.contents.waits[secret] = (
                    f"the provider has not issued this secret yet; {on} will deliver it"
                )
            else:
                self._request_reissue(secret, last)
            return
        if state is not None and state.next is not None and issue.version < state.next.version:
            return  # the value predates this rotation
        try:
            value = open_issued(
                issue.sealed,
                self._approved_secrets.mesh,
                issue.node,
                epoch=issue.epoch,
                secret=secret,
                key=self._key,
            )
            problem = value_problem(approved.schema, value)
        except VerificationError as refused:
            problem = refused.message
        if problem is not None:
            self.contents.waits[secret] = f"the value that {issue.node} delivered was rejected: {problem}"
            return
        self._add_value(secret, approved, entries, value=value, source=digest, slot=issue.slot)
        self.contents.actions.append(f"the vault stored the issued value of {secret}")

    def _request_reissue(self, secret: str, last: StoredValue) -> None:
        """Start a due rotation of an issued secret. The new version number alone signals the backend."""
        state = self.contents.rotations[secret]
        is_due = state.phase is Phase.CURRENT and self._rotation_driver.rotation_reason(secret, last)
        moves = state.next is None and self._rotation_driver.restart_reason(secret)
        if state.current is None or not (is_due or moves):
            return
        self.versions.newest[secret] = version = self.versions.next_version(secret)
        self.contents.rotations[secret] = begin(state.current, version, self._rotation_driver.parties(secret))

    def _update_hash(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Rehash the source secret only if the hash is outdated, because each hash has a new salt."""
        value = self.contents.current.get(approved.of or "")
        last = self._current_value(secret, entries)
        if approved.of is None or value is None or not self.versions.is_store_current(approved.of):
            return  # the source secret already reports its missing or outdated value
        hashed = HashOrigin(approved.of, value.version, approved.form)
        if last is not None and last.hashed is not None:
            of = self._renamed.get(last.hashed.of, last.hashed.of)
            last = replace(last, hashed=replace(last.hashed, of=of))
            entries[secret] = dict.fromkeys(entries[secret], last)
        if last is not None and last.hashed == hashed and self.versions.is_store_current(secret):
            return
        try:
            text = make_hash(approved.form, value.value)
        except CannotMakeError as error:
            self.contents.waits[secret] = str(error)
            return
        self._add_value(secret, approved, entries, value=text, hashed=hashed, generation=value.generation)
        self.contents.actions.append(f"the vault generated {secret}")

    def _add_value(
        self,
        secret: str,
        approved: SliceSecret,
        entries: Entries,
        *,
        value: Secret,
        source: str | None = None,
        hashed: HashOrigin | None = None,
        generation: int | None = None,
        slot: Slot | None = None,
    ) -> None:
        """Add `value` to `entries` under an unused version, as the next value if there is a current one.

        An issued value specifies its own `slot`.
        """
        version, state = self.versions.next_version(secret), self.contents.rotations.get(secret)
        replaced = self._values_to_retain(secret, self._current_value(secret, entries))
        if version > 1 and self.versions.may_raise(secret):
            self.contents.raised.add(secret)
        if state is not None and self._awaits_issued_value(secret, state, entries.get(secret, {})):
            assert state.next is not None
            version = state.next.version  # the value was requested under this version
        elif state is None or state.current is None or approved.kind is SecretKind.ISSUED:
            main = None if state is None else state.current or state.next
            own_slot = self._free_slot(secret) if main is None else main.slot
            state = self._initial_state(secret, SecretVersion(slot or own_slot, version))
        else:
            state = begin(state.current, version, self._rotation_driver.parties(secret))
        at = state.next or state.current
        assert at is not None
        generation = approved.generation if generation is None else generation
        stored_value = StoredValue(
            value=value,
            version=version,
            generation=generation,
            contract_sha256=approved.contract_sha256,
            made_at=self._now,
            hashed=hashed,
            source=source,
            replaced=replaced,
        )
        entries[secret] = {**entries.get(secret, {}), at.slot: stored_value}
        self.contents.rotations[secret] = state
        self.versions.newest[secret] = max(version, self.versions.newest[secret])

    def _free_slot(self, secret: str) -> Slot:
        """Return the slot for a first value, avoiding the login of an earlier secret with this id.

        Readers keep using that login until they receive the new value.
        """
        last = self._state.left.get(secret)
        parties = self._rotation_driver.parties(secret)
        two = parties.appliers and not parties.in_place
        return "b" if last is not None and last.slot == "a" and two else "a"

    # --- versions --------------------------------------------------------------------------------------

    def _catch_up_version(self, secret: str, entries: Entries) -> None:
        """If nodes have seen a newer version, renumber the value after a recovery, or record a wait."""
        stored, seen = self._current_value(secret, entries), self.versions.highest_issued(secret)
        if stored is None or self.versions.newest[secret] >= seen:
            return
        if self.versions.may_raise(secret):
            state = self.contents.rotations[secret]
            main = state.current or state.next
            assert main is not None
            approved, version = self._approved_secrets.secrets[secret], seen + 1
            if is_bound_to_data(approved.takes, approved.applier):
                version = seen
                self.contents.doubted.add(secret)
            entries[secret] = {main.slot: replace(stored, version=version)}
            self.contents.rotations[secret] = self._initial_state(secret, SecretVersion(main.slot, version))
            self.versions.newest[secret] = version
            self.contents.raised.add(secret)
            self.contents.actions.append(f"the vault reissued {secret} as version {version}")
            return
        self.contents.waits[secret] = (
            f"nodes have version {seen} of this secret, but the store was restored from an old backup and "
            f"has version {stored.version}; recover the newest backup: {RECOVER}"
        )

    def states(self) -> Mapping[str, SecretState]:
        """Return each secret's new state. Removed secrets keep theirs, so versions never decrease."""
        found = dict(self._state.secrets)
        for secret, state in self.contents.rotations.items():
            before, version = found.get(secret), self.versions.newest[secret]
            if before is None or version >= before.version:
                raised = (
                    self._approved_secrets.vault.epoch
                    if secret in self.contents.raised
                    else before.raised
                    if before
                    else 0
                )
                found[secret] = self._rotation_driver.state_to_store(secret, state, version, raised)
        return found
