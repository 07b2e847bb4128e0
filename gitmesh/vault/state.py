"""The vault's non-secret state: monotonic counters and each secret's rotation phase.

It is saved beside the store and in every backup, so that the vault never reuses a number after losing a
directory or changing machines.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Self

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import Phase, RotationState, SecretVersion
from gitmesh.trust.counters import HighWaterMark
from gitmesh.trust.fields import (
    AssignmentId,
    Count,
    Digest,
    Identity,
    Name,
    Number,
    RevealKey,
    SecretId,
    Time,
    Word,
)
from gitmesh.trust.vault_index import KeyOrigin, NextValue, decode_version
from gitmesh.vault.sops import SopsReadError

_ADDED_LATER: Mapping[str, Json] = {"orphans": {}, "left": {}, "keys": {}}
"""Keys unknown to 0.1.0. They are omitted while empty, so that its state keeps the same bytes."""


class SecretState(Struct, frozen=True):
    """A secret's rotation `phase`, the phase's start (`since`, in seconds) and its highest `version`.

    - `by`, `next_by`: the providers of the current and next values.
    - `waits_on`: the nodes that have not confirmed, each with its reported error, if any.
    - `tries`: the number of values that a provider rejected.
    - `raised`: the epoch in which a recovered value was renumbered above those that nodes had seen, or 0.
    - `was`: previous ids, oldest first.
    - `fixed`: the application accepts no other value, except after a fresh start.
    - `begun`: the number of fresh starts of the secret or, for a login, of its resource.
    - `going`: the secret's data is being purged.
    - `disposable`: it belongs to a preview, so it is dropped as soon as no data needs it.
    """

    version: Count
    phase: Phase
    raised: Number = 0
    # Optional, because vaults that predate rotation did not store these fields.
    current: NextValue | None = None
    next: NextValue | None = None
    since: Time | None = None
    by: AssignmentId | None = None
    next_by: AssignmentId | None = None
    waits_on: Mapping[Name, str] | None = None
    tries: Number | None = None
    identity: Identity | None = None
    was: tuple[SecretId, ...] | None = None
    fixed: bool | None = None
    begun: Count | None = None
    going: bool | None = None
    disposable: bool | None = None
    # The first of the two logins, which identified the secret before vaults stored identities.
    login: Word | None = None

    @property
    def is_key(self) -> bool:
        """Return whether no provider sets this secret and stored data may depend on its exact value."""
        return bool(self.fixed) and self.by is None

    @property
    def rotation_state(self) -> RotationState:
        """Return the phase with the current and next versions."""
        current = None if self.current is None else decode_version(self.current)
        following = None if self.next is None else decode_version(self.next)
        if current is None and following is None:
            only = SecretVersion("a", self.version)
            return (
                RotationState(self.phase, only)
                if self.phase is Phase.CURRENT
                else RotationState(self.phase, None, only)
            )
        return RotationState(self.phase, current, following)


class IndexState(Struct, frozen=True):
    """The number of a node's last index in the vault's `epoch`, and the key its values were sealed `to`.

    `to` is empty if unknown. It is stored because a sealed value does not identify its recipient key.
    """

    epoch: Count
    seq: Number
    to: str


class BackupState(Struct, frozen=True):
    """The last backup's number and its creation time in seconds."""

    seq: Number = 0
    issued: Time = 0


class VaultState(Struct, frozen=True):
    """The vault's complete non-secret state.

    - `confirms`: the newest confirmations document seen from each node.
    - `waits`: why a secret has no new value.
    - `recovered`: the epoch in which operators declared this store authoritative, or 0.
    - `taken`: the digests of all handed files ever accepted for a secret.
    - `revealed`: the key that a secret was revealed to, while the approval requests the reveal.
    - `orphans`: unassigned secrets, kept for their data.
    - `left`: the newest version of each id that is no longer in use.
    - `keys`: the origin of each key's last value. Purged keys stay, because nodes may remember them.
    - `seen`, `again`: HMACs of replaced handed values, and digests of the files that reused one.
    """

    secrets: Mapping[SecretId, SecretState] = field(default_factory=dict)
    indexes: Mapping[Name, IndexState] = field(default_factory=dict)
    confirms: Mapping[Name, HighWaterMark] = field(default_factory=dict)
    waits: Mapping[SecretId, str] = field(default_factory=dict)
    backup: BackupState = field(default_factory=BackupState)
    recovered: Number = 0
    taken: Mapping[SecretId, tuple[Digest, ...]] = field(default_factory=dict)
    revealed: Mapping[SecretId, RevealKey] = field(default_factory=dict)
    orphans: Mapping[Identity, SecretState] = field(default_factory=dict)
    left: Mapping[SecretId, NextValue] = field(default_factory=dict)
    keys: Mapping[Identity, KeyOrigin] = field(default_factory=dict)
    seen: tuple[Digest, ...] | None = None
    again: tuple[Digest, ...] | None = None

    def to_json(self) -> dict[str, Json]:
        items = encode_document(self, strict=True).items()
        return {key: each for key, each in items if (key, each) not in _ADDED_LATER.items()}

    @classmethod
    def from_json(cls, value: Json) -> Self:
        """Decode a stored state. Raises `SopsReadError`."""
        fields = {**_ADDED_LATER, **value} if isinstance(value, dict) else value
        try:
            return decode_document(cls, fields, "the vault's state", strict=True)
        except DecodeError as error:
            raise SopsReadError(str(error)) from None

    def sealed_to(self, node: str, key: str) -> bool:
        """Return whether the node's last values were sealed to the public sealing `key`."""
        last = self.indexes.get(node)
        return last is not None and last.to == key

    def without_stale_seal_keys(self, keys: Mapping[str, str]) -> VaultState:
        """Return the state with each node's recorded sealing key cleared if it differs from `keys`.

        If resealing is interrupted, the leftover files then cannot be mistaken for correctly sealed ones.
        """
        changed = {
            node: replace(each, to="") for node, each in self.indexes.items() if each.to != keys.get(node)
        }
        return replace(self, indexes={**self.indexes, **changed})
