"""Seal stored secrets to their recipients, producing the files of the `sealed` refs.

Files keep their bytes until their content must change, and are saved beside the store before publication. If
that directory is lost, files in the mailbox are reused provided that this vault signed them.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh import fsops
from gitmesh.core.model.codec import encode
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.revision import secret_version
from gitmesh.core.model.rotation import (
    Phase,
    RotationState,
    SecretVersion,
    first_login,
    provider_versions,
    reader_version,
)
from gitmesh.trust import parts
from gitmesh.trust.documents import SealedHeader, SecretKind, SecretRole, Slice, sealed_name
from gitmesh.trust.envelope import DocumentKind, open_envelope
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import SigningKey, raw_sealing_key
from gitmesh.trust.seal import seal
from gitmesh.trust.vault_index import (
    INDEX,
    OUTDATED,
    IndexSecret,
    RejectedSecret,
    VaultIndex,
    build_index_entry,
    index_files,
    index_parts,
    rotation_state_of,
)
from gitmesh.vault.approved_secrets import ApprovedSecrets
from gitmesh.vault.handed_secrets import hand_again_hint
from gitmesh.vault.incoming import IncomingConfirms, signed_index
from gitmesh.vault.state import IndexState, VaultState
from gitmesh.vault.store_update import StoreUpdate

_FOLDER = "sealed"
_CHECKPOINT_SECONDS = 60
_MAX_SEALED_BYTES = 8 << 20
"""The maximum size of a sealed value's file."""


class SealedFiles(Struct):
    """Each node's ref files, index state and index. A node that cannot be served keeps its ref."""

    files: dict[str, dict[str, bytes]] = field(default_factory=dict)
    indexes: dict[str, IndexState] = field(default_factory=dict)
    contents: dict[str, VaultIndex] = field(default_factory=dict)
    actions: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)


class _LastSealedFiles(Struct, frozen=True):
    """A node's last sealed files and index. `reusable` means that they were sealed to its current key."""

    files: Mapping[str, bytes]
    index: VaultIndex | None
    reusable: bool


class Sealer(Struct, frozen=True):
    """One pass that seals the values in `update` for all approved nodes. `location` is the store's path."""

    approved_secrets: ApprovedSecrets
    update: StoreUpdate
    incoming: IncomingConfirms
    state: VaultState
    sign: SigningKey
    location: Path
    now: int
    settled: Collection[str]
    """The secrets that `update` skipped. Their published files are reused."""

    def seal_all(
        self, progress: Callable[[str], None], checkpoint: Callable[[Mapping[str, IndexState]], object]
    ) -> SealedFiles:
        """Seal secrets for all unrevoked nodes, save local copies, and delete those of other nodes.

        The caller must save the index states before publishing. A long pass also gives them to `checkpoint`,
        so that a killed run does not start again from the first node. Raises `OSError`.
        """
        sealed = SealedFiles(indexes=dict(self.state.indexes))
        readers = self.approved_secrets.readers()
        received: dict[str, set[str]] = {}
        for secret, spec in self.approved_secrets.secrets.items():
            for each in spec.recipients or ():
                received.setdefault(each.node, set()).add(secret)
        saved = time.monotonic()
        for number, (node, slice_) in enumerate(readers.items(), 1):
            progress(f"vault: sealing the secrets of node {number} of {len(readers)}")
            if sealed.actions and time.monotonic() - saved >= _CHECKPOINT_SECONDS:
                checkpoint(sealed.indexes)
                saved = time.monotonic()
            local = load_sealed(self.location, node)
            last = self._last_sealed(node, slice_, local)
            files = self._seal_for_node(node, slice_, sorted(received.get(node, ())), last)
            if files is None:
                sealed.remarks.append(
                    f"no secrets were sealed for {node}: the node has newer values than the store, and "
                    "their sealed copies are missing from the mailbox"
                )
                continue
            if files != last.files:
                sealed.actions.append(f"the vault sealed secrets for {node}")
            if files != local:
                self._sync_local_files(node, files, local)
            if files:
                index = self._own_index(files, node)
                assert index is not None
                sealed.indexes[node] = IndexState(index.epoch, index.seq, slice_.seal)
                sealed.files[node], sealed.contents[node] = files, index
        self._remove_departed(readers)
        return sealed

    # --- one node --------------------------------------------------------------------------------------

    def _last_sealed(self, node: str, slice_: Slice, local: Mapping[str, bytes]) -> _LastSealedFiles:
        """Return the node's last sealed files: the newer of the local copy and the mailbox's copy."""
        local_index = self._own_index(local, node)
        published, index = self.incoming.published.get(node, ({}, None))
        reusable = self.state.sealed_to(node, slice_.seal)
        if index is not None and (local_index is None or index.seq > local_index.seq):
            return _LastSealedFiles({**local, **published}, index, reusable)
        return _LastSealedFiles(local, local_index, reusable)

    def _own_index(self, files: Mapping[str, bytes], node: str) -> VaultIndex | None:
        """Return the index in `files` if this vault signed it for `node` in this epoch, otherwise None."""
        published, index = self.incoming.published.get(node, ({}, None))
        if index is not None and files == published:
            return index
        index = signed_index(files, self.sign.public, self.approved_secrets.mesh, node)
        return index if index is not None and index.epoch == self.approved_secrets.vault.epoch else None

    def _seal_for_node(
        self, node: str, slice_: Slice, secrets: Collection[str], last: _LastSealedFiles
    ) -> dict[str, bytes] | None:
        """Return a node's sealed values and index, reusing unchanged files.

        Returns None if the node has a newer value than the store and no sealed copy of it survives.
        """
        files: dict[str, bytes] = {}
        index: dict[str, IndexSecret] = {}
        numbers = self.update.versions
        published, listed = self.incoming.published.get(node, ({}, None))
        for secret in secrets:
            if secret in self.settled:
                if listed is not None and secret in listed.secrets:
                    index[secret] = listed.secrets[secret]
                    names = (sealed_name(secret, slot) for slot in "ab")
                    files |= {name: published[name] for name in names if name in published}
                continue
            roles = self.approved_secrets.roles(secret, node)
            state = self.state.secrets.get(secret)
            highest_issued = max(numbers.minimum_for(secret, node), 0 if state is None else state.version)
            if numbers.newest[secret] < highest_issued:
                carried = self._carry_over(secret, slice_, last)
                if carried is None and self.incoming.claimed_version(secret, node):
                    return None
                if carried is not None:
                    index[secret] = carried[0]
                    files |= carried[1]
                continue
            values = self.update.contents.values.get(secret)
            if state is None or values is None:
                continue
            elsewhere = state.by != self.approved_secrets.secrets[secret].applier
            wanted = self._versions_for_roles(secret, roles, state.rotation_state, elsewhere)
            for value in wanted:
                if value.slot not in values:
                    continue  # the backend has not issued this value yet
                header, name = self._header(secret, slice_, value), sealed_name(secret, value.slot)
                reusable = last.reusable and secret not in self.update.contents.doubted
                before = last.files.get(name) if reusable else None
                if before is not None and _has_signed_header(before, header, self.sign.public):
                    files[name] = before
                else:
                    files[name] = seal(
                        header, values[value.slot].value, raw_sealing_key(slice_.seal), self.sign
                    )
            if wanted:
                since = None if state.phase is Phase.CURRENT else state.since
                own = self.approved_secrets.secrets[secret].assignment.endswith(f"@{node}")
                key = self.update.contents.keys.get(secret) if own else None
                made = self.update.contents.current[secret].made_at
                entry = build_index_entry(state.rotation_state, state.by, since, key, made)
                index[secret] = replace(entry, accepted=self._accepted_version(secret))
        rejected = dict(self._rejections(secrets, last.index)) or None
        # A node without secrets would otherwise keep rejecting the index of an earlier vault.
        if files or rejected or last.index is not None or (published and not secrets):
            files |= self._next_index(node, index, rejected, last)
        return files

    def _accepted_version(self, secret: str) -> str:
        spec = self.approved_secrets.secrets[secret]
        version = secret_version(spec.generation, spec.handed_sha256)
        return version if self.update.has_fulfilled(secret) else OUTDATED

    def _rejections(
        self, secrets: Collection[str], last: VaultIndex | None
    ) -> Iterator[tuple[str, RejectedSecret]]:
        waits, earlier = self.update.contents.waits, (last and last.rejected) or {}
        for secret in secrets if waits else ():
            spec = self.approved_secrets.secrets[secret]
            if spec.handed_sha256 and secret in waits and not self.update.has_fulfilled(secret):
                version = secret_version(spec.generation, spec.handed_sha256)
                is_known = secret in earlier and earlier[secret].version == version
                yield (
                    secret,
                    RejectedSecret(
                        version,
                        waits[secret].removesuffix(f"; {hand_again_hint(str(spec.handed))}"),
                        earlier[secret].since if is_known else self.now,
                    ),
                )

    def _versions_for_roles(
        self, secret: str, roles: tuple[SecretRole, ...], state: RotationState, elsewhere: bool
    ) -> tuple[SecretVersion, ...]:
        """Return the versions that a node with `roles` receives.

        A provider does not receive the current value if that is valid `elsewhere`, at another provider.
        """
        applies = SecretRole.APPLY in roles
        if applies or (SecretRole.OWN in roles and self.approved_secrets.secrets[secret].takes == "apply"):
            return tuple(
                each for each in provider_versions(state) if not (elsewhere and each == state.current)
            )
        value = reader_version(state)
        is_issued = self.approved_secrets.secrets[secret].kind is SecretKind.ISSUED
        if value is None and not is_issued:
            value = first_login(state)
        return () if value is None else (value,)

    def _carry_over(
        self, secret: str, slice_: Slice, last: _LastSealedFiles
    ) -> tuple[IndexSecret, dict[str, bytes]] | None:
        """Return the existing index entry and sealed files for values newer than the store's, or None."""
        entry = None if last.index is None else last.index.secrets.get(secret)
        if entry is None:
            return None
        state = rotation_state_of(secret, entry)
        values = [each for each in (state.current, state.next) if each is not None]
        if max(each.version for each in values) < self.update.versions.minimum_for(secret, slice_.node):
            return None
        files = {}
        for value in values:
            name = sealed_name(secret, value.slot)
            blob = last.files.get(name)
            if blob is not None and _has_signed_header(
                blob, self._header(secret, slice_, value), self.sign.public
            ):
                files[name] = blob
        return (entry, files) if files else None

    def _header(self, secret: str, slice_: Slice, value: SecretVersion) -> SealedHeader:
        approved = self.approved_secrets.secrets[secret]
        return SealedHeader(
            mesh=self.approved_secrets.mesh,
            node=slice_.node,
            node_epoch=slice_.epoch,
            vault_epoch=self.approved_secrets.vault.epoch,
            secret=secret,
            assignment=approved.assignment,
            field=approved.field,
            slot=value.slot,
            version=value.version,
        )

    def _next_index(
        self,
        node: str,
        secrets: Mapping[str, IndexSecret],
        rejected: Mapping[str, RejectedSecret] | None,
        last: _LastSealedFiles,
    ) -> dict[str, bytes]:
        """Return the node's last signed index if its entries are unchanged, otherwise sign the next one."""
        kept = self.state.indexes.get(node)
        seq = kept.seq if kept is not None and kept.epoch == self.approved_secrets.vault.epoch else 0
        split = sum(node_of(each) != node for each in secrets) > parts.MANY_ENTRIES
        if last.index is not None and last.index.seq >= seq:
            is_same = (last.index.secrets, last.index.rejected) == (secrets, rejected)
            if is_same and bool(last_parts := index_parts(last.files)) == split:
                return {**last_parts, INDEX: last.files[INDEX]}
            seq = last.index.seq
        index = VaultIndex(
            mesh=self.approved_secrets.mesh,
            issued=self.now,
            node=node,
            epoch=self.approved_secrets.vault.epoch,
            seq=seq + 1,
            approval_seq=self.approved_secrets.head.approval.seq,
            secrets=secrets,
            rejected=rejected,
        )
        return index_files(index, self.sign, split=split)

    # --- the folder ------------------------------------------------------------------------------------

    def _sync_local_files(self, node: str, files: Mapping[str, bytes], local: Mapping[str, bytes]) -> None:
        """Write the node's sealed `files` beside the store, and delete the other files in `local`."""
        folder = self.location / _FOLDER / node
        for each in sorted({folder.parent, folder, *((folder / name).parent for name in files)}):
            fsops.make_directory(each, 0o700)
        with fsops.RootDir(folder) as root:
            root.write_many({name: blob for name, blob in files.items() if local.get(name) != blob}, 0o600)
        for name in local.keys() - files.keys():
            fsops.remove(folder / name)

    def _remove_departed(self, readers: Mapping[str, Slice]) -> None:
        """Delete the local sealed files of revoked or removed nodes. Their index numbers are kept."""
        folder = self.location / _FOLDER
        for each in sorted(folder.iterdir()) if folder.is_dir() else ():
            if each.is_dir() and each.name not in readers:
                for name in load_sealed(self.location, each.name):
                    fsops.remove(each / name)


def _has_signed_header(blob: bytes, header: SealedHeader, vault: bytes) -> bool:
    """Return whether the vault signed `blob` with exactly `header`. Only the node can decrypt it."""
    try:
        payload = open_envelope(blob, DocumentKind.SEALED, [vault], limit=_MAX_SEALED_BYTES).payload
    except VerificationError:
        return False
    fields = {key: value for key, value in payload.items() if key not in ("ct", "v", "alg")}
    return bool(fields == encode(header, strict=True))


def load_sealed(location: Path, node: str) -> dict[str, bytes]:
    """Return the node's sealed files saved beside the store at `location`, by their path in the ref."""
    folder = str(location / _FOLDER / node)
    paths = (f"{parent}/{name}" for parent, _, names in os.walk(folder) for name in names)
    return {
        each.removeprefix(f"{folder}/"): fsops.read_private(Path(each), 1 << 24)
        for each in sorted(paths)
        if each.endswith(".json") and Path(each).is_file()
    }
