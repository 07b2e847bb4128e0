"""Brings the store up to what is approved: values made, handed, issued and hashed, kept before any is sealed.

What is older than what nodes have seen is not given out again (`numbers`).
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
"""Brings one secret among the entries of its node up to date, or says why it waits."""
_NOTED = 7 * 86400
"""Seconds for which status says that a secret which data goes by got another value."""


class StoreContents(Struct):
    """What the store holds now: each secret's `values` by slot, and in `kept` the current one, or the first
    while it does not work yet. `waits` says, by secret, why it has no new value; `raised` are those that got
    a number above the ones seen, since operators said that the store counts; `doubted` those that got the
    very number that was seen, so that a node which has another value under it says so. `keys` tells
    which value each key has."""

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
        """Everything to be said of it."""
        return [*self.remarks, *(f"{secret}: {why}" for secret, why in sorted(self.waits.items()))]


class StoreUpdate:
    """One run over all secrets of the approval. `key` is the vault's sealing key, which issued values are
    sealed to, and `age_file` has the one that handed values are encrypted to."""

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
        """Make, take and keep everything; where it `listens`, also what nodes have and the store has not.
        A store that is `behind` its last backup makes nothing that lies in data. In the first run after git
        was `restored`, a new key is marked as one that may have been forgotten.
        Raises `SopsReadError`, `SopsEncryptError` for the store, and OSError."""
        self._listens, self._behind, self._restored = listens, behind, restored
        secrets = self._approved_secrets.secrets
        hashes = {each for each, spec in secrets.items() if spec.kind is SecretKind.HASHED}
        self._keep(secrets.keys() - hashes, self._value)
        # After the values: a hash must not outlive a value that a killed run had not kept.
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
        """Bring the store's entries of these secrets up to date, a node's file at a time."""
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
                    # Older than what it replaced, it was taken back from a service that never had another.
                    if key is None or key.made >= (key.replaces or 0):
                        self._note_replaced(secret, stored_value)

    def _note_replaced(self, secret: str, kept: StoredValue) -> None:
        """Only its application finds out that data does not open, and no revert brings the value back."""
        if kept.replaced and kept.value not in kept.replaced and self._now - kept.made_at < _NOTED:
            self.made.remarks.append(
                f"{secret} has a new value, and the vault keeps the previous one; if existing data needs "
                "the previous value, see docs/how-to/rotate-secrets.md"
            )

    def _replaced(self, secret: str, last: StoredValue | None) -> tuple[Secret, ...]:
        """What is kept beside the value that follows `last`. A vault of 0.1.0 could not read that."""
        approved, before = self._approved_secrets.secrets[secret], self._state.secrets.get(secret)
        if last is None or not self._has_grown or approved.of:
            return ()
        is_key = approved.takes in ("never", "first-start") and not approved.applier
        if not (is_key or (before is not None and before.is_key)):
            return last.replaced
        return (last.value, *(each for each in last.replaced if each != last.value))

    def _origin(self, secret: str, value: StoredValue) -> KeyOrigin | None:
        """None for what is no key, and for a handed one: git has that, so that no vault forgets it."""
        approved, identity = self._approved_secrets.secrets[secret], self._identities[secret]
        own = approved.kind is SecretKind.MADE and approved.applier is None
        if not (own and self._has_grown and is_bound_to_data(approved.takes, None)):
            return None
        is_doubted = self._restored and value.made_at >= self._approved_secrets.head.deploy.issued
        last = self._state.keys.get(identity, KeyOrigin(identity, value.made_at, restored=is_doubted or None))
        if any(each.made == value.made_at for each in self._incoming.held.get(secret, {}).values()):
            # A node has given it to the service, so it replaced earlier ones, also those that are forgotten.
            last = replace(last, replaces=max(value.made_at, last.replaces or 0))
        if last.made == value.made_at:
            return last
        return KeyOrigin(identity, value.made_at, max(last.made, last.replaces or 0))

    def _entries(self, node: str) -> Entries:
        """What the store has for a node, but for what left it and had the id of another secret."""
        return {
            secret: slots
            for secret, slots in self._store.read(node).items()
            if secret in self._approved_secrets.secrets
            and max(each.version for each in slots.values()) > self.numbers.left(secret)
        }

    def _look(self, secret: str, entries: Entries) -> None:
        """Find out where the secret stands; what a killed run kept and did not note counts."""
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
        """Whether a rotation waits for a backend to issue the next value, so that nothing is kept of it
        yet."""
        if state is None or state.next is None or state.current is None:
            return False
        return (
            self._approved_secrets.secrets[secret].kind is SecretKind.ISSUED and state.next.slot not in slots
        )

    def _first(self, secret: str, value: SecretVersion) -> RotationState:
        return initial_state(value, self._approved_secrets.secrets[secret].applier is not None)

    def _main(self, secret: str, entries: Entries) -> StoredValue | None:
        """The current value, or the first one while it does not work yet."""
        state, slots = self.made.stands.get(secret), entries.get(secret, {})
        value = None if state is None else state.current or state.next
        return None if value is None else slots.get(value.slot)

    def _value(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        state = self.made.stands.get(secret)
        # What is asked for while a rotation runs comes after it (S48).
        if (
            state is None
            or state.current is None
            or state.phase is Phase.CURRENT
            or approved.kind is SecretKind.ISSUED  # its backend decides when there is another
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
        """Take the secret's rotation one phase on, where everybody has confirmed, and keep what it needs."""
        before, slots = self.made.stands[secret], entries[secret]
        state = self._rotation_driver.step(secret, before, self.numbers.fresh(secret))
        if state.current is not None and state.current.slot in slots:
            kept = slots[state.current.slot]
            if state.phase is Phase.BACK and before.phase is not Phase.BACK:
                kept = replace(kept, version=state.current.version)
                self.numbers.newest[secret] = kept.version
            # What was asked for and given up is not begun again; where git asks for less than before, since a
            # commit was taken back or the assignment was away, the next one that it asks for counts.
            bound = max if self._rotation_driver.is_abandoned(secret) else min
            kept = replace(kept, generation=bound(kept.generation, approved.generation))
            slots = {**slots, state.current.slot: kept}
        if state != before:
            self.made.did.append(f"the rotation of {secret} reached phase {state.phase}")
        self.made.stands[secret] = state
        last = self._state.secrets.get(secret)
        wanted = slots_to_keep(None if last is None else last.stands, state)
        entries[secret] = {slot: each for slot, each in slots.items() if slot in wanted}

    # --- where values come from ------------------------------------------------------------------------

    def _take_back(self, secret: str, entries: Entries) -> bool:
        """Where nodes have another value than the store, or a newer one, go on with theirs under a number
        above all, or say that it waits for operators; whether it is so (S49)."""
        confirms, approved = self._incoming.held.get(secret), self._approved_secrets.secrets[secret]
        if not confirms:
            return False
        last, state = self._main(secret, entries), self.made.stands.get(secret)
        # Its reader knows best which of two logins is in use.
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
        # Which rotation it was made for is not known: one too many does no harm.
        made_at = confirm.made or self._now
        stored_value = same or StoredValue(value, version, 0, approved.contract_sha256, made_at)
        replaced = same.replaced if same else self._replaced(secret, last)
        entries[secret] = {slot: replace(stored_value, version=version, replaced=replaced)}
        self.made.stands[secret] = self._first(secret, SecretVersion(slot, version))
        self.numbers.newest[secret] = version
        self.made.did.append(f"the vault recovered {secret} from {node} as version {version}")
        return True

    def _make(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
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
            # The backup may have it under an earlier id, of which no node says anything any more.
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
            # Encrypted anew, to other keys: not another value, and nobody has to take it up.
            slots = entries[secret]
            entries[secret] = {
                slot: replace(last, source=digest) if each is last else each for slot, each in slots.items()
            }
        else:
            self._enter(secret, approved, entries, value, source=digest)
            self.handed.note(secret, digest)
            self.made.did.append(f"the vault stored the supplied value of {secret}")

    def _take_issued(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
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
            return  # it is of before this rotation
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
        """Where a rotation is due, let the backend issue the next value: it hears of it by its number
        alone."""
        state = self.made.stands[secret]
        is_due = state.phase is Phase.CURRENT and self._rotation_driver.due(secret, last)
        moves = state.next is None and self._rotation_driver.again(secret)
        if state.current is None or not (is_due or moves):
            return
        self.numbers.newest[secret] = version = self.numbers.fresh(secret)
        self.made.stands[secret] = begin(state.current, version, self._rotation_driver.parties(secret))

    def _hash(self, secret: str, approved: SliceSecret, entries: Entries) -> None:
        """The hash of the current value, made anew with its version, since its salt is another each time."""
        value = self.made.kept.get(approved.of or "")
        last = self._main(secret, entries)
        if approved.of is None or value is None or not self.numbers.counts(approved.of):
            return  # why there is no value, or an old one, was said of that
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
        """Put a new value among the entries, under the number after every one that was seen; where one works
        already, it is the next. An issued one says its `slot`."""
        version, state = self.numbers.fresh(secret), self.made.stands.get(secret)
        replaced = self._replaced(secret, self._main(secret, entries))
        if version > 1 and self.numbers.may_raise(secret):
            self.made.raised.add(secret)
        if state is not None and self._to_be_issued(secret, state, entries.get(secret, {})):
            assert state.next is not None
            version = state.next.version  # it was asked for by this number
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
        """The slot of a first value: where there were others of this id, whoever has the last one's login has
        it until they took this one."""
        last = self._state.left.get(secret)
        parties = self._rotation_driver.parties(secret)
        two = parties.appliers and not parties.in_place
        return "b" if last is not None and last.slot == "a" and two else "a"

    # --- numbers ---------------------------------------------------------------------------------------

    def _raise(self, secret: str, entries: Entries) -> None:
        """Where the kept value is older than what nodes have seen: give it a number above, or say so."""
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
        """Where each secret stands now. What left the mesh keeps its number: versions never go back."""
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
