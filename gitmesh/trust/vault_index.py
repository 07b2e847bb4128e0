"""The vault's index for a node: which values it sealed, and where each secret stands."""

from __future__ import annotations

from collections.abc import Mapping
from typing import ClassVar

from msgspec import Struct

from gitmesh.core.model.rotation import Phase, RotationState, SecretVersion
from gitmesh.trust.envelope import DocumentKind
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.fields import AssignmentId, Count, Identity, MeshId, Name, SecretId, Slot, Time, Word

INDEX = "index.json"
"""Its name in a node's `sealed` ref."""


class NextValue(Struct, frozen=True):
    """The value that a rotation moves to."""

    slot: Slot
    version: Count


class KeyOrigin(Struct, frozen=True):
    """Tells one value of a key from another, and nothing of either: by when the vault `made` it. A key is a
    module's own secret whose value lies in data. The vault knowingly `replaces` those made up to that time,
    which it can't say of one that it has forgotten (S49). `restored`: it made the first that it knows of as
    soon as git was restored, so that it may have forgotten one."""

    identity: Identity
    made: Time
    replaces: Time | None = None
    restored: bool | None = None

    def follows(self, made: int) -> bool:
        """Whether it is the value that was `made` then, or is meant to take that one's place."""
        return made == self.made or made <= (self.replaces or 0)


class IndexSecret(Struct, frozen=True):
    """Which value of a secret is current, and where its rotation stands `since` when. `by` is the provider at
    which the current value works: after a re-pin not the one that the declaration names, for a while (D9).
    `key` is for the node whose service has it as a key."""

    slot: Slot
    version: Count
    phase: Word
    next: NextValue | None = None
    by: AssignmentId | None = None
    since: Time | None = None
    key: KeyOrigin | None = None


class VaultIndex(Struct, frozen=True):
    """The values that the vault has sealed for one node: `index.json`."""

    KIND: ClassVar[DocumentKind] = DocumentKind.VAULT_INDEX
    mesh: MeshId
    issued: Time
    node: Name
    epoch: Count
    seq: Count
    approval_seq: Count
    secrets: Mapping[SecretId, IndexSecret]


def entry_of(
    state: RotationState, by: str | None, since: int | None, key: KeyOrigin | None = None
) -> IndexSecret:
    """The entry of an index; a first value, which none stands before, is in the place of the current one.
    `by` is the provider at which the current value works, and `since` when a rotation is in its phase."""
    first = state.current or state.next
    assert first is not None
    following = None if state.current is None else state.next
    return IndexSecret(
        slot=first.slot,
        version=first.version,
        phase=state.phase.value,
        next=encode_version(following),
        by=by,
        since=since,
        key=key,
    )


def rotation_state_of(secret: str, entry: IndexSecret) -> RotationState:
    """Where `entry` says that `secret` stands. Raises `VerificationError`: version, for a phase of a later
    gitmesh."""
    try:
        phase = Phase(entry.phase)
    except ValueError:
        raise VerificationError(
            VerificationReason.VERSION,
            f"{secret}: this version of gitmesh does not know the secret's rotation phase",
        ) from None
    value, following = value_of(entry), None if entry.next is None else value_of(entry.next)
    if phase is Phase.ENSURE and following is None:
        return RotationState(phase, None, value)
    return RotationState(phase, value, following)


def value_of(noted: IndexSecret | NextValue) -> SecretVersion:
    """The value that a document notes."""
    return SecretVersion("b" if noted.slot == "b" else "a", noted.version)


def encode_version(value: SecretVersion | None) -> NextValue | None:
    """As documents note a value."""
    return None if value is None else NextValue(value.slot, value.version)
