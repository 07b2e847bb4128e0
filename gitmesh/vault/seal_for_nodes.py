"""Seals what the store holds to the nodes that receive it: the files of the `sealed` refs.

The same bytes go out until what they say has to change. They are kept beside the store before they are
published; where that folder was lost, what stands in the mailbox is taken up again if it is the vault's own.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct, field

from gitmesh import fsops
from gitmesh.core.model.codec import encode
from gitmesh.core.model.rotation import Phase, RotationState, SecretVersion, provider_versions, reader_version
from gitmesh.trust.document_bytes import sign_document
from gitmesh.trust.documents import SealedHeader, SecretRole, Slice, sealed_name
from gitmesh.trust.envelope import DocumentKind, open_envelope
from gitmesh.trust.errors import VerificationError
from gitmesh.trust.keys import SigningKey, raw_seal
from gitmesh.trust.seal import seal
from gitmesh.trust.vault_index import INDEX, IndexSecret, VaultIndex, entry_of, rotation_state_of
from gitmesh.vault.approved_secrets import ApprovedSecrets
from gitmesh.vault.incoming import IncomingConfirms, signed_index
from gitmesh.vault.state import IndexState, VaultState
from gitmesh.vault.store_update import StoreUpdate

_FOLDER = "sealed"
_SEALED_FILE = 8 << 20
"""The longest sealed value's file, in bytes."""


class SealedFiles(Struct):
    """The files of each node's ref, and the state of its index. A node whose files can't be told now has
    none here: what stands for it stays."""

    files: dict[str, dict[str, bytes]] = field(default_factory=dict)
    indexes: dict[str, IndexState] = field(default_factory=dict)
    did: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)


class _LastSealedFiles(Struct, frozen=True):
    """What was sealed for a node last, by name, and the index among it; `reusable` where its values were
    sealed to the key that the node has now."""

    files: Mapping[str, bytes]
    index: VaultIndex | None
    reusable: bool


class Sealer(Struct, frozen=True):
    """One run over all nodes of the approval, which seals what `update` made. `location` is the store's."""

    approved_secrets: ApprovedSecrets
    update: StoreUpdate
    incoming: IncomingConfirms
    state: VaultState
    sign: SigningKey
    location: Path
    now: int

    def seal_all(self) -> SealedFiles:
        """Seal for every node. The caller keeps the state that comes of it before it publishes. Raises
        OSError."""
        sealed = SealedFiles(indexes=dict(self.state.indexes))
        readers = self.approved_secrets.readers()
        for node, of in readers.items():
            last = self._last(node, of)
            files = self._node(node, of, last)
            if files is None:
                sealed.remarks.append(
                    f"no secrets were sealed for {node}: the node has newer values than the store, and "
                    "their sealed copies are missing from the mailbox"
                )
                continue
            local = load_sealed(self.location, node)
            if files != last.files:
                sealed.did.append(f"the vault sealed secrets for {node}")
            if files != local:
                self._write(node, files, local)
            if files:
                index = self._own_index(files, node)
                assert index is not None
                sealed.indexes[node] = IndexState(index.epoch, index.seq, of.seal)
                sealed.files[node] = files
        self._sweep(readers)
        return sealed

    # --- one node --------------------------------------------------------------------------------------

    def _last(self, node: str, of: Slice) -> _LastSealedFiles:
        """What was sealed for it last: the newer one of what is kept here and what stands in the mailbox."""
        local = load_sealed(self.location, node)
        here = self._own_index(local, node)
        there, index = self.incoming.published.get(node, ({}, None))
        reusable = self.state.sealed_to(node, of.seal)
        if index is not None and (here is None or index.seq > here.seq):
            return _LastSealedFiles({**local, **there}, index, reusable)
        return _LastSealedFiles(local, here, reusable)

    def _own_index(self, files: Mapping[str, bytes], node: str) -> VaultIndex | None:
        """The index among `files`, if it is this vault's own, of its epoch and for that node."""
        index = signed_index(files, self.sign.public, self.approved_secrets.mesh, node)
        return index if index is not None and index.epoch == self.approved_secrets.vault.epoch else None

    def _node(self, node: str, of: Slice, last: _LastSealedFiles) -> dict[str, bytes] | None:
        files: dict[str, bytes] = {}
        index: dict[str, IndexSecret] = {}
        numbers = self.update.numbers
        for secret in sorted(self.approved_secrets.secrets):
            roles = self.approved_secrets.roles(secret, node)
            if not roles:
                continue
            state = self.state.secrets.get(secret)
            given_out = max(numbers.given_out(secret, node), 0 if state is None else state.version)
            if numbers.newest[secret] < given_out:
                carried = self._carried(secret, of, last)
                if carried is None and self.incoming.claimed(secret, node):
                    return None
                if carried is not None:
                    index[secret] = carried[0]
                    files |= carried[1]
                continue
            values = self.update.made.values.get(secret)
            if state is None or values is None:
                continue
            elsewhere = state.by != self.approved_secrets.secrets[secret].applier
            wanted = self._wanted(secret, roles, state.stands, elsewhere)
            for value in wanted:
                if value.slot not in values:
                    continue  # its backend is to issue it
                header, name = self._header(secret, of, value), sealed_name(secret, value.slot)
                reusable = last.reusable and secret not in self.update.made.doubted
                before = last.files.get(name) if reusable else None
                if before is not None and _stands(before, header, self.sign.public):
                    files[name] = before
                else:
                    files[name] = seal(header, values[value.slot].value, raw_seal(of.seal), self.sign)
            if wanted:
                since = None if state.phase is Phase.CURRENT else state.since
                own = self.approved_secrets.secrets[secret].assignment.endswith(f"@{node}")
                key = self.update.made.keys.get(secret) if own else None
                index[secret] = entry_of(state.stands, state.by, since, key)
        if files or last.index is not None:
            files[INDEX] = self._next_index(node, index, last)
        return files

    def _wanted(
        self, secret: str, roles: tuple[SecretRole, ...], state: RotationState, elsewhere: bool
    ) -> tuple[SecretVersion, ...]:
        """The values that a node with these roles gets. A provider is given none that works `elsewhere`."""
        applies = SecretRole.APPLY in roles
        if applies or (SecretRole.OWN in roles and self.approved_secrets.secrets[secret].takes == "apply"):
            return tuple(
                each for each in provider_versions(state) if not (elsewhere and each == state.current)
            )
        value = reader_version(state)
        return () if value is None else (value,)

    def _carried(
        self, secret: str, of: Slice, last: _LastSealedFiles
    ) -> tuple[IndexSecret, dict[str, bytes]] | None:
        """Newer values than the store's, as they were sealed when the store had them."""
        entry = None if last.index is None else last.index.secrets.get(secret)
        if entry is None:
            return None
        state = rotation_state_of(secret, entry)
        values = [each for each in (state.current, state.next) if each is not None]
        if max(each.version for each in values) < self.update.numbers.given_out(secret, of.node):
            return None
        files = {}
        for value in values:
            name = sealed_name(secret, value.slot)
            blob = last.files.get(name)
            if blob is not None and _stands(blob, self._header(secret, of, value), self.sign.public):
                files[name] = blob
        return (entry, files) if files else None

    def _header(self, secret: str, of: Slice, value: SecretVersion) -> SealedHeader:
        approved = self.approved_secrets.secrets[secret]
        return SealedHeader(
            mesh=self.approved_secrets.mesh,
            node=of.node,
            node_epoch=of.epoch,
            vault_epoch=self.approved_secrets.vault.epoch,
            secret=secret,
            assignment=approved.assignment,
            field=approved.field,
            slot=value.slot,
            version=value.version,
        )

    def _next_index(self, node: str, secrets: Mapping[str, IndexSecret], last: _LastSealedFiles) -> bytes:
        """The node's index: the last one while it says the same of every secret, else the next."""
        kept = self.state.indexes.get(node)
        seq = kept.seq if kept is not None and kept.epoch == self.approved_secrets.vault.epoch else 0
        if last.index is not None and last.index.seq >= seq:
            if last.index.secrets == secrets:
                return last.files[INDEX]
            seq = last.index.seq
        index = VaultIndex(
            mesh=self.approved_secrets.mesh,
            issued=self.now,
            node=node,
            epoch=self.approved_secrets.vault.epoch,
            seq=seq + 1,
            approval_seq=self.approved_secrets.head.approval.seq,
            secrets=secrets,
        )
        return sign_document(index, [self.sign])

    # --- the folder ------------------------------------------------------------------------------------

    def _write(self, node: str, files: Mapping[str, bytes], local: Mapping[str, bytes]) -> None:
        folder = self.location / _FOLDER / node
        for name, blob in files.items():
            if local.get(name) != blob:
                for each in (folder.parent, folder, folder / "sealed"):
                    fsops.make_directory(each, 0o700)
                fsops.write(folder / name, blob, 0o600)
        for name in local.keys() - files.keys():
            fsops.remove(folder / name)

    def _sweep(self, readers: Mapping[str, Slice]) -> None:
        """Take away what was sealed for nodes that are revoked or left the mesh; their numbers are kept."""
        folder = self.location / _FOLDER
        for each in sorted(folder.iterdir()) if folder.is_dir() else ():
            if each.is_dir() and each.name not in readers:
                for name in load_sealed(self.location, each.name):
                    fsops.remove(each / name)


def _stands(blob: bytes, header: SealedHeader, vault: bytes) -> bool:
    """Whether a file was sealed under exactly this header; its content only its reader can open."""
    try:
        payload = open_envelope(blob, DocumentKind.SEALED, [vault], limit=_SEALED_FILE).payload
    except VerificationError:
        return False
    fields = {key: value for key, value in payload.items() if key not in ("ct", "v", "alg")}
    return bool(fields == encode(header, strict=True))


def load_sealed(location: Path, node: str) -> dict[str, bytes]:
    """What the last run sealed for a node, by the name in its ref, as it is kept beside the store at
    `location`."""
    folder = location / _FOLDER / node
    if not folder.is_dir():
        return {}
    return {
        str(each.relative_to(folder)): fsops.read_private(each, 1 << 24)
        for each in sorted(folder.rglob("*.json"))
        if each.is_file()
    }
