"""The vault's index for a node: the sealed values and the rotation state of each secret."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import ClassVar

from msgspec import Struct

from gitmesh.core.model.rotation import Phase, RotationState, SecretVersion
from gitmesh.trust import parts
from gitmesh.trust.document_bytes import payload_of
from gitmesh.trust.envelope import DocumentKind, read_unverified, sign
from gitmesh.trust.errors import VerificationError, VerificationReason
from gitmesh.trust.fields import AssignmentId, Count, Identity, MeshId, Name, SecretId, Slot, Time, Word
from gitmesh.trust.keys import SigningKey

INDEX = "index.json"
"""The index's file name in a node's `sealed` ref."""
OUTDATED = "outdated"
INDEX_PARTS = parts.Layout("sealed/index", lambda _: iter([parts.Table(("secrets",), required=True)]))


class NextValue(Struct, frozen=True):
    """A value's slot and version, such as the target of a rotation."""

    slot: Slot
    version: Count


class KeyOrigin(Struct, frozen=True):
    """The creation time (`made`) that identifies a key's value without revealing anything about it.

    A key is a module's own secret on which its data depends. The vault deliberately `replaces` values created
    up to that time, which it cannot claim for a value it has lost (S49). `restored` means that the first
    known value was created right after a git restore, so an earlier one may have been lost.
    """

    identity: Identity
    made: Time
    replaces: Time | None = None
    restored: bool | None = None

    def follows(self, made: int) -> bool:
        """Return whether this is the value created at `made`, or its deliberate replacement."""
        return made == self.made or made <= (self.replaces or 0)


class IndexSecret(Struct, frozen=True):
    """A secret's current value and rotation phase, with the phase's start time in `since`.

    `by` is the provider that accepts the current value; after a re-pin it temporarily differs from the
    declared provider (D9). `key` is set for the node whose service uses the secret as a key. `made` is the
    value's creation time, since format 0.4.0. `accepted` is the deployed `secret_version` that the newest
    value fulfils, or `OUTDATED`, since format 0.7.0.
    """

    slot: Slot
    version: Count
    phase: Word
    next: NextValue | None = None
    by: AssignmentId | None = None
    since: Time | None = None
    key: KeyOrigin | None = None
    made: Time | None = None
    accepted: Word | None = None


class RejectedSecret(Struct, frozen=True):
    """Why the vault does not accept the supplied file that has this `secret_version`."""

    version: Word
    why: str
    since: Time


class VaultIndex(Struct, frozen=True):
    """The values that the vault has sealed for one node, and the files that it rejects: `index.json`."""

    KIND: ClassVar[DocumentKind] = DocumentKind.VAULT_INDEX
    mesh: MeshId
    issued: Time
    node: Name
    epoch: Count
    seq: Count
    approval_seq: Count
    secrets: Mapping[SecretId, IndexSecret]
    rejected: Mapping[SecretId, RejectedSecret] | None = None


def index_files(index: VaultIndex, key: SigningKey, *, split: bool) -> dict[str, bytes]:
    """Return the signed index by path. With `split`, other nodes' secrets are listed in parts."""
    payload, files = payload_of(index), dict[str, bytes]()
    if split:
        files = parts.split_document(INDEX_PARTS, payload)
        payload = json.loads(files.pop(f"{INDEX_PARTS.name}.json"))
    return {**files, INDEX: sign(index.KIND, payload, [key])}


def index_parts(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the parts that the already verified index in `files` lists."""
    listed = read_unverified(files[INDEX], VaultIndex.KIND, len(files[INDEX])).payload.get(parts.PARTS, ())
    return {path: files[path] for path in map(INDEX_PARTS.part_path, listed)}


def build_index_entry(
    state: RotationState,
    by: str | None,
    since: int | None,
    key: KeyOrigin | None = None,
    made: int | None = None,
) -> IndexSecret:
    """Return the index entry for `state`, listing a pending first value as the current one.

    `by` is the provider that accepts the current value, and `since` is the start of the rotation phase.
    """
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
        made=made,
    )


def rotation_state_of(secret: str, entry: IndexSecret) -> RotationState:
    """Return an entry's rotation state. Raises `VerificationError` (version) for an unknown phase."""
    try:
        phase = Phase(entry.phase)
    except ValueError:
        raise VerificationError(
            VerificationReason.VERSION,
            f"{secret}: this version of gitmesh does not know the secret's rotation phase",
        ) from None
    value, following = decode_version(entry), None if entry.next is None else decode_version(entry.next)
    if phase is Phase.ENSURE and following is None:
        return RotationState(phase, None, value)
    return RotationState(phase, value, following)


def decode_version(entry: IndexSecret | NextValue) -> SecretVersion:
    return SecretVersion("b" if entry.slot == "b" else "a", entry.version)


def encode_version(value: SecretVersion | None) -> NextValue | None:
    """Return a slot and version in document form, passing None through."""
    return None if value is None else NextValue(value.slot, value.version)
