"""Update the store to match the approval, saving generated, handed, issued and hashed values.

Values are stored before any is sealed. Versions older than nodes have seen are never issued (`versions`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.format_versions import FIRST, V0_2, can_read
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
from gitmesh.vault.handed_secrets import HandedFiles, hand_again_hint, value_problem
from gitmesh.vault.hash import make_hash
from gitmesh.vault.incoming import IncomingConfirms
from gitmesh.vault.make import CannotMakeError, make
from gitmesh.vault.numbers import VersionCounters
from gitmesh.vault.rotate import RotationDriver, slots_to_keep
from gitmesh.vault.secret_renames import SecretRenames
from gitmesh.vault.sops import SopsEncryptError, SopsReadError
from gitmesh.vault.state import SecretState
from gitmesh.vault.store import ORPHANED, RECOVER, HashOrigin, Store, StoredValue, UnstorableValueError

Entries = dict[str, dict[Slot, StoredValue]]
_Make = Callable[[str, SliceSecret, Entries], None]
"""A function that updates one secret in its node's entries, or records why it must wait."""
_NOTED = 7 * 86400
"""How long `gitmesh status` warns that a data-bound secret has a new value."""


class StoreContents(Struct):
    """The store after an update, by secret.

    - `values`, `current`: all values by slot, and the current value (or the first, while it is pending).
    - `keys`: the origin of each key's value.
    - `waits`: why a secret has no new value.
    - `raised`: secrets renumbered past the versions seen, because operators declared the store authoritative.
    - `doubted`: secrets given exactly the version seen, so that a node with a different value reports it.
    """

    kept: dict[str, StoredValue] = field(default_factory=dict)
    values: dict[str, dict[Slot, StoredValue]] = field(default_factory=dict)
    keys: dict[str, KeyOrigin] = field(default_factory=dict)
    stands: dict[str, RotationState] = field(default_factory=dict)
    waits: dict[str, str] = field(default_factory=dict)
    raised: set[str] = field(default_factory=set)
    doubted: set[str] = field(default_factory=set)
    did: list[str] = field(default_factory=list)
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
        incoming: IncomingConfirms,
        key: SealingKey,
        age_file: Path,
        now: int,
    ) -> None:
        self.made = StoreContents(did=list(renames.did))
        self._approved_secrets = approved_secrets
        self._has_grown = can_read(approved_secrets.record.formats or FIRST, V0_2)
        self._store = store
        self._state = state = renames.state
        self._renamed = renames.renamed
        self._identities = renames.identities
        self._incoming = incoming
        self._key = key
        self._now = now
        self._listens = self._behind = self._restored = False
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
        self.numbers = VersionCounters(state, incoming, approved_secrets.vault.epoch)

    def update_all(
        self, *, listens: bool = False, behind: bool = False, restored: bool = False
    ) -> StoreContents:
        """Update and store every approved secret. Raises `SopsReadError`, `SopsEncryptError`, `OSError`.

        While `recovering`, values that only nodes hold are accepted too. A store that is `behind` its last
        backup generates no data-bound secrets. In the first run after origin was `restored`, a new key is
        marked as possibly having a lost predecessor.
        """
        self._listens, self._behind, self._restored = listens, behind, restored
        secrets = self._approved_secrets.secrets
        hashes = {each for each, spec in secrets.items() if spec.kind is SecretKind.HASHED}
        self._keep(secrets.keys() - hashes, self._value)
        # Store hashes last, so that an interrupted run cannot leave the hash of an unsaved value.
        self._keep(hashes, self._hash)
        having = {ORPHANED, *(node_of(each.assignment) for each in secrets.values())}
        for node in self._store.nodes():
            if node not in having:
                self._store.write(node, {})
            elif self._store.readdress(node):
                self.made.did.append(
                    f"the vault re-encrypted its file for {node} to the keys of the current trust root"
                )
        return self.made

    def _keep(self, secrets: Iterable[str], make_one: _Make) -> None:
        """Apply `update_one` to each of `secrets` and save the results, one node's file at a time."""
        by_node: dict[str, list[str]] = {}
        for secret in sorted(secrets):
            node = node_of(self._approved_secrets.secrets[secret].assignment)
            by_node.setdefault(node, []).append(secret)
        for node, mine in sorted(by_node.items()):
            entries = self._entries(node)
            for secret in mine:
                self._look(secret, entries)
                if not self._take_back(secret, entries):
                    make_one(secret, self._approved_secrets.secrets[secret], entries)
            try:
                if self._store.write(node, entries):
                    self.made.did.append(f"the vault stored secrets for {node}")
            except UnstorableValueError as wrong:
                self.made.remarks.append(f"new secrets for {node} were not stored: {wrong}")
                entries = self._entries(node)
                for secret in mine:
                    self._look(secret, entries)
            for secret in mine:
                stored_value = self._main(secret, entries)
                if stored_value is not None:
                    self.made.values[secret] = entries[secret]
                    self.made.kept[secret] = stored_value
                    if key := self._origin(secret, stored_value):
                        self.made.keys[secret] = key
                    # A key older than the one it replaced was recovered from a service that never had
                    # another.
                    if key is None or key.made >= (key.replaces or 0):
                        self._note_replaced(secret, stored_value)

    def _note_replaced(self, secret: str, kept: StoredValue) -> None:
        """Add a remark if a data-bound secret recently changed its value.

        Only the application can detect unreadable data, and reverting the commit does not restore the value.
        """
        if kept.replaced and kept.value not in kept.replaced and self._now - kept.made_at < _NOTED:
            self.made.remarks.append(
                f"{secret} has a new value, and the vault keeps the previous one; if existing data needs "
                "the previous value, see docs/how-to/rotate-secrets.md"
            )

    def _replaced(self, secret: str, last: StoredValue | None) -> tuple[Secret, ...]:
        """Return the earlier values to store with the successor of `last`.

        The result is empty in the formats of 0.1.0, whose vault could not read them.
        """
        approved, before = self._approved_secrets.secrets[secret], self._state.secrets.get(secret)
        if last is None or not self._has_grown or approved.of:
            return ()
        is_key = approved.takes in ("never", "first-start") and not approved.applier
        if not (is_key or (before is not None and before.is_key)):
            return last.replaced
        return (last.value, *(each for each in last.replaced if each != last.value))

    def _origin(self, secret: str, value: StoredValue) -> KeyOrigin | None:
        """Return a generated key's origin, otherwise None. Handed keys are in git and cannot be lost."""
        approved, identity = self._approved_secrets.secrets[secret], self._identities[secret]
        own = approved.kind is SecretKind.MADE and approved.applier is None
        if not (own and self._has_grown and is_bound_to_data(approved.takes, None)):
            return None
        is_doubted = self._restored and value.made_at >= self._approved_secrets.head.deploy.issued
        last = self._state.keys.get(identity, KeyOrigin(identity, value.made_at, restored=is_doubted or None))
        if any(each.made == value.made_at for each in self._incoming.held.get(secret, {}).values()):
            # A node gave this value to the service, so it replaced all earlier ones, including lost ones.
            last = replace(last, replaces=max(value.made_at, last.replaces or 0))
        if last.made == value.made_at:
            return last
        return KeyOrigin(identity, value.made_at, max(last.made, last.replaces or 0))

    def _entries(self, node: str) -> Entries:
        """Return the node's stored entries, without unapproved secrets or leftovers under a reused id."""
        return {
            secret: slots
            for secret, slots in self._store.read(node).items()
            if secret in self._approved_secrets.secrets
            and max(each.version for each in slots.values()) > self.numbers.left(secret)
        }

    def _look(self, secret: str, entries: Entries) -> None:
        """Determine the secret's rotation state, including values that an interrupted run stored."""
        before, slots = self._state.secrets.get(secret), entries.get(secret, {})
        self.made.stands.pop(secret, None)
        self.numbers.newest[secret] = max((each.version for each in slots.values()), default=0)
        if not slots:
            return
        if before is None:
            slot, only = next(iter(slots.items()))
            self.made.stands[secret] = self._first(secret, SecretVersion(slot, only.version))
            return
        state = before.stands
        named = [each for each in (state.current, state.next) if each is not None]
        if self._to_be_issued(secret, state, slots):
            named = named[:1]
        if all(each.slot in slots and slots[each.slot].version >= each.version for each in named):
            self.numbers.newest[secret] = max(self.numbers.newest[secret], before.version)
            last = named[-1]
            noted = slots[last.slot].version
            if noted > last.version and state.current is not None and state.next is not None:
                state = begin(state.current, noted, self._rotation_driver.parties(secret))
            elif noted > last.version:
                state = self._first(secret, SecretVersion(last.slot, noted))
        self.made.stands[secret] = state
        main = self._main(secret, entries)
        if main is not None and main.generation < self._approved_secrets.secrets[secret].generation:
            self._rotation_driver.asked.add(secret)

    def _to_be_issued(
        self, secret: str, state: RotationState | None, slots: Mapping[Slot, StoredValue]
    ) -> bool:
        """Return whether a rotation is waiting for the backend to issue the next value."""
        if state is None or state.next is None or state.current is None:
            return False
        return (
            self._approved_secrets.secrets[secret].kind is SecretKind.ISSUED and state.next.slot not in slots
        )

    def _first(self, secret: str, value: SecretVersion) -> RotationState:
        return initial_state(value, self._approved_secrets.secrets[secret].applier is not None)

    def _main(self, secret: str, entries: Entries) -> StoredValue | None:
        """Return the current value, the first value while it is pending, or None if there is neither."""
        state, slots = self.made.stands.get(secret), entries.get(secret, {})
        value = None if state is None else state.current or state.next
        return None if value is None else slots.get(value.slot)

    def _value(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Obtain a new value for a non-hash secret if it needs one, then advance its rotation."""
        state = self.made.stands.get(secret)
        # A request made during a rotation waits until that rotation ends (S48).
        if (
            state is None
            or state.current is None
            or state.phase is Phase.CURRENT
            or approved.kind is SecretKind.ISSUED  # the backend decides when to issue a new value
            or self._rotation_driver.again(secret)
        ):
            match approved.kind:
                case SecretKind.HANDED:
                    self._take_handed(secret, approved, entries)
                case SecretKind.ISSUED:
                    self._take_issued(secret, approved, entries)
                case _:
                    self._make(secret, approved, entries)
        if secret in entries:
            self._raise(secret, entries)
            self._step(secret, approved, entries)
            stored_value = self._main(secret, entries)
            if stored_value is not None and value_problem(approved.schema, stored_value.value) is not None:
                self.made.remarks.append(f"{secret}: the value no longer matches its contract, but was kept")

    def _step(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Advance the rotation if all parties have confirmed, and drop the values no longer needed."""
        before, slots = self.made.stands[secret], entries[secret]
        state = self._rotation_driver.step(secret, before, self.numbers.fresh(secret))
        if state.current is not None and state.current.slot in slots:
            kept = slots[state.current.slot]
            if state.phase is Phase.BACK and before.phase is not Phase.BACK:
                kept = replace(kept, version=state.current.version)
                self.numbers.newest[secret] = kept.version
            # Do not restart an abandoned rotation. If the generation in git decreased, after a revert or a
            # temporary unassignment, lower the stored one so that the next request takes effect.
            bound = max if self._rotation_driver.is_abandoned(secret) else min
            kept = replace(kept, generation=bound(kept.generation, approved.generation))
            slots = {**slots, state.current.slot: kept}
        if state != before:
            self.made.did.append(f"the rotation of {secret} reached phase {state.phase}")
        self.made.stands[secret] = state
        last = self._state.secrets.get(secret)
        wanted = slots_to_keep(None if last is None else last.stands, state)
        entries[secret] = {slot: each for slot, each in slots.items() if slot in wanted}

    # --- value sources ---------------------------------------------------------------------------------

    def _take_back(self, secret: str, entries: Entries) -> bool:
        """Handle a different or newer value that nodes hold. Return whether to skip the normal update.

        During a recovery, the value is adopted under a new highest version. Otherwise the secret waits for
        operators (S49).
        """
        confirms, approved = self._incoming.held.get(secret), self._approved_secrets.secrets[secret]
        if not confirms:
            return False
        last, state = self._main(secret, entries), self.made.stands.get(secret)
        # Prefer the reader, which knows best which of the two logins is in use.
        reader = node_of(approved.assignment)
        node = min(confirms, key=lambda each: (confirms[each].issued is None, each != reader, each))
        confirm, seen = confirms[node], max(each.version for each in confirms.values())
        try:
            if confirm.issued is not None:
                epoch = self._approved_secrets.slices[node].epoch
                value = open_issued(
                    confirm.issued, self._approved_secrets.mesh, node, epoch, secret, self._key
                )
            elif last is not None:
                value = last.value
            else:
                return False
            wrong = (
                None if last is not None and last.value == value else value_problem(approved.schema, value)
            )
        except VerificationError as refused:
            wrong = refused.message
        if wrong is not None:
            self.made.waits[secret] = f"the value that {node} holds was rejected: {wrong}"
            return True
        same = last if last is not None and last.value == value else None
        if last is not None and state is not None:
            if same and last.version == seen and state.phase is Phase.CURRENT:
                return False
            key = self._origin(secret, last)
            forgot = key is not None and confirm.made is not None and not key.follows(confirm.made)
            if last.version > seen and (same or not (forgot or approved.takes in ("never", "first-start"))):
                return False
        if not self._listens:
            self.made.waits[secret] = (
                f"{node} holds a value that is missing from the store; recover it: {RECOVER}"
            )
            return True
        slot: Slot = "b" if confirm.slot == "b" else "a"
        version = self.numbers.fresh(secret)
        # The value's generation is unknown, so use 0: an extra rotation is harmless.
        made_at = confirm.made or self._now
        stored_value = same or StoredValue(value, version, 0, approved.contract_sha256, made_at)
        replaced = same.replaced if same else self._replaced(secret, last)
        entries[secret] = {slot: replace(stored_value, version=version, replaced=replaced)}
        self.made.stands[secret] = self._first(secret, SecretVersion(slot, version))
        self.numbers.newest[secret] = version
        self.made.did.append(f"the vault recovered {secret} from {node} as version {version}")
        return True

    def _make(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Generate a first or next value if one is due, unless the store may be outdated."""
        last, seen = self._main(secret, entries), self.numbers.seen(secret)
        why = ""
        if last is not None:
            why = self._rotation_driver.again(secret) or self._rotation_driver.due(secret, last)
            if not why or not self.numbers.counts(secret):
                return
        elif seen > self.numbers.left(secret) and (
            approved.rotation == "never" or not self.numbers.may_raise(secret)
        ):
            self.made.waits[secret] = (
                f"nodes have version {seen} of this secret, but the store has none; recover it: {RECOVER}"
            )
            return
        if self._behind and is_bound_to_data(approved.takes, approved.applier):
            # The backup may have the secret under an earlier id that no node reports any more.
            self.made.waits[secret] = (
                f"no value was generated because the newer backup may contain one; recover it: {RECOVER}"
            )
            return
        try:
            value = make(approved.form, approved.length, approved.schema)
        except CannotMakeError as wrong:
            self.made.waits[secret] = str(wrong)
            return
        self._enter(secret, approved, entries, value)
        self.made.did.append(f"the vault generated {secret}" + (f" again: {why}" if why else ""))

    def _take_handed(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Add the value of the approved handed file if it is new, or record why it was rejected."""
        last = self._main(secret, entries)
        digest, name = approved.handed_sha256, approved.handed
        if digest is None or name is None:
            self.made.waits[secret] = (
                "the approval does not specify the secret's file in handed/; run gitmesh deploy"
            )
            return
        if last is not None and last.source is not None:
            self.handed.note(secret, last.source)
        if last is not None and last.source == digest and self.numbers.counts(secret):
            return
        try:
            value = self.handed.open(name, digest)
            wrong = value_problem(approved.schema, value)
            if wrong is not None:
                wrong = f"{wrong}; {hand_again_hint(name)}"
            elif last is not None and last.value != value:
                wrong = self.handed.replayed(secret, name, digest, last.source)
        except (SopsReadError, SopsEncryptError) as unreadable:
            wrong = str(unreadable)
        if wrong is None and last is not None and last.source != digest:
            self.handed.compare(name, digest, value, last.value)
        if wrong is not None:
            self.made.waits[secret] = f"handed/{name}.yaml: {wrong}"
        elif last is not None and last.value == value and self.numbers.counts(secret):
            # The same value was only re-encrypted to other keys, so nodes need no new version.
            slots = entries[secret]
            entries[secret] = {
                slot: replace(last, source=digest) if each is last else each for slot, each in slots.items()
            }
        else:
            self._enter(secret, approved, entries, value, source=digest)
            self.handed.note(secret, digest)
            self.made.did.append(f"the vault stored the supplied value of {secret}")

    def _take_issued(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Validate and add a value that the backend issued, or request one if a rotation is due."""
        last, state = self._main(secret, entries), self.made.stands.get(secret)
        issue = self._incoming.issued.get(secret)
        digest = None if issue is None else canonical.digest(issue.sealed.encode())
        taken = {each.source for each in entries.get(secret, {}).values()}
        if issue is None or digest in taken:
            if last is None:
                on = ", ".join(self._approved_secrets.appliers(secret)) or "nobody"
                self.made.waits[secret] = f"the provider has not issued this secret yet; {on} will deliver it"
            else:
                self._ask_for_another(secret, last)
            return
        if state is not None and state.next is not None and issue.version < state.next.version:
            return  # the value predates this rotation
        try:
            value = open_issued(
                issue.sealed, self._approved_secrets.mesh, issue.node, issue.epoch, secret, self._key
            )
            wrong = value_problem(approved.schema, value)
        except VerificationError as refused:
            wrong = refused.message
        if wrong is not None:
            self.made.waits[secret] = f"the value that {issue.node} delivered was rejected: {wrong}"
            return
        self._enter(secret, approved, entries, value, source=digest, slot=issue.slot)
        self.made.did.append(f"the vault stored the issued value of {secret}")

    def _ask_for_another(self, secret: str, last: StoredValue) -> None:
        """Start a due rotation of an issued secret. The new version number alone signals the backend."""
        state = self.made.stands[secret]
        is_due = state.phase is Phase.CURRENT and self._rotation_driver.due(secret, last)
        moves = state.next is None and self._rotation_driver.again(secret)
        if state.current is None or not (is_due or moves):
            return
        self.numbers.newest[secret] = version = self.numbers.fresh(secret)
        self.made.stands[secret] = begin(state.current, version, self._rotation_driver.parties(secret))

    def _hash(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """Rehash the source secret only if the hash is outdated, because each hash has a new salt."""
        value = self.made.kept.get(approved.of or "")
        last = self._main(secret, entries)
        if approved.of is None or value is None or not self.numbers.counts(approved.of):
            return  # the source secret already reports its missing or outdated value
        hashed = HashOrigin(approved.of, value.version, approved.form)
        if last is not None and last.hashed is not None:
            of = self._renamed.get(last.hashed.of, last.hashed.of)
            last = replace(last, hashed=replace(last.hashed, of=of))
            entries[secret] = dict.fromkeys(entries[secret], last)
        if last is not None and last.hashed == hashed and self.numbers.counts(secret):
            return
        try:
            text = make_hash(approved.form, value.value)
        except CannotMakeError as wrong:
            self.made.waits[secret] = str(wrong)
            return
        self._enter(secret, approved, entries, text, hashed=hashed, generation=value.generation)
        self.made.did.append(f"the vault generated {secret}")

    def _enter(
        self,
        secret: str,
        approved: SliceSecret,
        entries: Entries,
        value: Secret,
        source: str | None = None,
        hashed: HashOrigin | None = None,
        generation: int | None = None,
        slot: Slot | None = None,
    ) -> None:
        """Add `value` to `entries` under an unused version, as the next value if there is a current one.

        An issued value specifies its own `slot`.
        """
        version, state = self.numbers.fresh(secret), self.made.stands.get(secret)
        replaced = self._replaced(secret, self._main(secret, entries))
        if version > 1 and self.numbers.may_raise(secret):
            self.made.raised.add(secret)
        if state is not None and self._to_be_issued(secret, state, entries.get(secret, {})):
            assert state.next is not None
            version = state.next.version  # the value was requested under this version
        elif state is None or state.current is None or approved.kind is SecretKind.ISSUED:
            main = None if state is None else state.current or state.next
            own_slot = self._free_slot(secret) if main is None else main.slot
            state = self._first(secret, SecretVersion(slot or own_slot, version))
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
        self.made.stands[secret] = state
        self.numbers.newest[secret] = max(version, self.numbers.newest[secret])

    def _free_slot(self, secret: str) -> Slot:
        """Return the slot for a first value, avoiding the login of an earlier secret with this id.

        Readers keep using that login until they receive the new value.
        """
        last = self._state.left.get(secret)
        parties = self._rotation_driver.parties(secret)
        two = parties.appliers and not parties.in_place
        return "b" if last is not None and last.slot == "a" and two else "a"

    # --- versions --------------------------------------------------------------------------------------

    def _raise(self, secret: str, entries: Entries) -> None:
        """If nodes have seen a newer version, renumber the value after a recovery, or record a wait."""
        kept, seen = self._main(secret, entries), self.numbers.seen(secret)
        if kept is None or self.numbers.newest[secret] >= seen:
            return
        if self.numbers.may_raise(secret):
            state = self.made.stands[secret]
            main = state.current or state.next
            assert main is not None
            approved, version = self._approved_secrets.secrets[secret], seen + 1
            if is_bound_to_data(approved.takes, approved.applier):
                version = seen
                self.made.doubted.add(secret)
            entries[secret] = {main.slot: replace(kept, version=version)}
            self.made.stands[secret] = self._first(secret, SecretVersion(main.slot, version))
            self.numbers.newest[secret] = version
            self.made.raised.add(secret)
            self.made.did.append(f"the vault reissued {secret} as version {version}")
            return
        self.made.waits[secret] = (
            f"nodes have version {seen} of this secret, but the store was restored from an old backup and "
            f"has version {kept.version}; recover the newest backup: {RECOVER}"
        )

    def states(self) -> Mapping[str, SecretState]:
        """Return each secret's new state. Removed secrets keep theirs, so versions never decrease."""
        found = dict(self._state.secrets)
        for secret, state in self.made.stands.items():
            before, version = found.get(secret), self.numbers.newest[secret]
            if before is None or version >= before.version:
                raised = (
                    self._approved_secrets.vault.epoch
                    if secret in self.made.raised
                    else before.raised
                    if before
                    else 0
                )
                found[secret] = self._rotation_driver.state(secret, state, version, raised)
        return found
