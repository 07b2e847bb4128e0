"""The vault's store: one SOPS file per node, and a file of non-secret state.

Each SOPS file is encrypted to the vault and the recovery keys, so a recovery key holder can read it with
`sops -d`. Backups contain the same ciphertext.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import asdict, replace

from gitmesh import fsops
from gitmesh.core.model.frozen_text import RECOVER_VAULT
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.rotation import Slot
from gitmesh.trust import canonical
from gitmesh.trust.secret import Secret
from gitmesh.vault import sops
from gitmesh.vault.sops import SopsReadError

ORPHANED = "_orphaned"
"""The file of unassigned secrets, which are keyed by identity (`vault.secret_renames`)."""
STATE = "_state.json"
"""The state file. Like `ORPHANED`, it cannot collide with a node name, which starts with a letter."""
_NODE = re.compile(rf"[a-z]([a-z0-9-]{{0,61}}[a-z0-9])?|{ORPHANED}", re.ASCII)
RECOVER = f"{RECOVER_VAULT} --key RECOVERY.age"


class UnstorableValueError(Exception):
    """A value that cannot be stored. The message names the secret."""


class HashOrigin(Struct, frozen=True):
    """A hash's input (`version` of secret `of`) and algorithm (`by`): bcrypt, argon2id or sha512-crypt."""

    of: str
    version: int
    by: str


class StoredValue(Struct, frozen=True):
    """One value of a secret, with its ever-increasing `version` and the `generation` it was made for.

    `contract_sha256` identifies the contract that validated it, and `made_at` is Unix time. `hashed` is set
    for a hash. `source` is the digest of the ciphertext in which a handed or issued value arrived. `replaced`
    has the earlier values of a data-bound secret, newest first.
    """

    value: Secret
    version: int
    generation: int
    contract_sha256: str
    made_at: int
    hashed: HashOrigin | None = None
    source: str | None = None
    replaced: tuple[Secret, ...] = ()


Entries = Mapping[str, Mapping[Slot, StoredValue]]
"""Stored values by secret id and slot."""


class Store:
    """The store's files in the dedicated directory `location`, which is created with mode 0700.

    `key_file` holds the vault's age key or a recovery key. Files are encrypted to the age `recipients`: the
    vault, then the recovery keys.
    """

    def __init__(self, location: Path, key_file: Path, recipients: Sequence[str]) -> None:
        self._location = location
        self._key_file = key_file
        self._recipients = tuple(recipients)
        self._opened: dict[str, tuple[bytes, Entries]] = {}

    def nodes(self) -> tuple[str, ...]:
        """Return the sorted names of the nodes that have a file, including `ORPHANED`."""
        names = (file.stem for file in self._location.glob("*.json"))
        return tuple(sorted(name for name in names if _NODE.fullmatch(name)))

    def ciphertext(self, node: str) -> bytes | None:
        """Return the node's encrypted file, or None if it has none."""
        try:
            return fsops.read_private(self._node_path(node), limit=1 << 26)
        except FileNotFoundError:
            return None

    def read(self, node: str) -> dict[str, dict[Slot, StoredValue]]:
        """Return the node's secrets, if any. Raises `SopsReadError`, `SopsEncryptError` and `OSError`."""
        blob = self.ciphertext(node)
        return {} if blob is None else self.open(node, blob)

    def damaged(self) -> dict[str, str]:
        """Return the error for each node whose file cannot be decrypted. Raises `OSError`."""
        found = {}
        for node in self.nodes():
            try:
                self.read(node)
            except SopsReadError as error:
                found[node] = str(error)
        return found

    def open(self, node: str, blob: bytes) -> dict[str, dict[Slot, StoredValue]]:
        """Decrypt `blob` as the node's store file. Raises `SopsReadError` and `SopsEncryptError`."""
        if not _NODE.fullmatch(node):
            raise SopsReadError("a store file is not named after a node")
        try:
            if node not in self._opened or self._opened[node][0] != blob:  # a run reads files twice
                self._opened[node] = (blob, _decode_entries(node, sops.decrypt(blob, self._key_file)))
            return {secret: dict(slots) for secret, slots in self._opened[node][1].items()}
        except SopsReadError as error:
            failure = SopsReadError(f"the vault's file for {node}: {error}")
        raise failure  # outside the handler, to drop frames whose locals hold secrets (S53)

    def write(self, node: str, entries: Entries) -> bool:
        """Replace the node's secrets with `entries`. Return whether the secrets or recipients changed.

        An unchanged file keeps its bytes, and empty `entries` delete the file. Raises `SopsReadError` for the
        existing file, `UnstorableValueError`, `SopsEncryptError` and `OSError`.
        """
        blob = self.ciphertext(node)
        if not entries:
            return blob is not None and fsops.remove(self._node_path(node))
        if (
            blob is not None
            and sops.recipients_of(blob) == frozenset(self._recipients)
            and self.open(node, blob) == entries
        ):
            return False
        sealed = sops.encrypt(_encode_entries(node, entries), self._recipients)
        self.put(node, sealed)
        return True

    def update_recipients(self, node: str) -> bool:
        """Re-encrypt the node's file if its recipients are outdated, and return whether they were.

        A removed key must not decrypt later copies. Raises like `write`.
        """
        blob = self.ciphertext(node)
        if blob is None or sops.recipients_of(blob) == frozenset(self._recipients):
            return False
        return self.write(node, self.open(node, blob))

    def put(self, node: str, ciphertext: bytes) -> None:
        """Write an already encrypted file for `node`, such as one from a backup. Raises `OSError`."""
        fsops.make_directory(self._location, 0o700)
        fsops.write(self._node_path(node), ciphertext, 0o600)

    def backup_files(self, state: Mapping[str, Json]) -> dict[str, bytes]:
        """Return a backup's content by file name: the encrypted files and the given `state`."""
        files = {f"{node}.json": self.ciphertext(node) or b"" for node in self.nodes()}
        return {**files, STATE: canonical.encode(state)}

    def raw_files(self) -> dict[str, bytes]:
        """Return all store files by name as they are on disk, even if damaged. Raises `OSError`."""
        names = [*(f"{node}.json" for node in self.nodes()), STATE]
        paths = (self._location / name for name in names)
        return {each.name: fsops.read_private(each, 1 << 26) for each in paths if each.exists()}

    def read_state(self) -> dict[str, Json]:
        """Return the saved state, or an empty dict if there is none. Raises `SopsReadError`, `OSError`."""
        try:
            state = canonical.decode(fsops.read_private(self._location / STATE, 1 << 26), 1 << 26)
        except FileNotFoundError:
            return {}
        except canonical.NotCanonicalError as error:
            raise SopsReadError(f"the vault's state: {error}") from None
        if not isinstance(state, dict):
            raise SopsReadError("the vault's state is not a mapping")
        return state

    def write_state(self, state: Mapping[str, Json]) -> bool:
        """Save the non-secret `state` and return whether it changed.

        Raises `NotCanonicalError` for a `Secret`, and `OSError`.
        """
        content = canonical.encode(state)
        if (self._location / STATE).exists() and fsops.read_private(
            self._location / STATE, 1 << 26
        ) == content:
            return False
        fsops.make_directory(self._location, 0o700)
        fsops.write(self._location / STATE, content, 0o600)
        return True

    def _node_path(self, node: str) -> Path:
        if not _NODE.fullmatch(node):
            raise ValueError("invalid node name")
        return self._location / f"{node}.json"


def _encode_entries(node: str, entries: Entries) -> Secret:
    """Return the plaintext JSON of a node's file."""
    for secret, slots in entries.items():
        if not slots:
            raise UnstorableValueError(f"{secret} has no value to store")
    secrets = {
        secret: {slot: _encode_value(secret, stored_value) for slot, stored_value in sorted(slots.items())}
        for secret, slots in sorted(entries.items())
    }
    return Secret(json.dumps({"node": node, "secrets": secrets}))


def _decode_entries(node: str, document: dict[str, Json]) -> dict[str, dict[Slot, StoredValue]]:
    match document:
        case {"node": str(name), "secrets": dict(secrets), **rest} if not rest:
            if name != node:
                raise SopsReadError("the file belongs to another node")
            return {secret: _decode_slots(secret, slots) for secret, slots in secrets.items()}
        case _:
            raise SopsReadError("the file has an unexpected structure")


def _encode_value(secret: str, stored_value: StoredValue) -> dict[str, Json]:
    if not stored_value.value.reveal():
        raise UnstorableValueError(f"{secret}: an empty value cannot be encrypted")
    hashed = {} if stored_value.hashed is None else {"hashed": asdict(stored_value.hashed)}
    source = {} if stored_value.source is None else {"source": stored_value.source}
    replaced = [base64.b64encode(each.reveal()).decode() for each in stored_value.replaced]
    return {
        **hashed,
        **source,
        **({"replaced": replaced} if replaced else {}),
        "value": sops.value_to_json(stored_value.value),
        "version": stored_value.version,
        "generation": stored_value.generation,
        "contract_sha256": stored_value.contract_sha256,
        "made_at": stored_value.made_at,
    }


def _from_base64(secret: str, encoded: str) -> Secret:
    try:
        return Secret(base64.b64decode(encoded, validate=True))
    except ValueError:
        pass
    raise SopsReadError(
        f"the stored value of {secret} is not valid base64"
    )  # outside the handler, to drop frames that hold the value (S53)


def _decode_slots(secret: str, slots: Json) -> dict[Slot, StoredValue]:
    values: dict[Slot, StoredValue] = {}
    for slot, value in slots.items() if isinstance(slots, dict) else ():
        match slot:
            case "a" | "b":
                values[slot] = _decode_value(secret, value)
            case _:
                raise SopsReadError(f"{secret} has a slot that is neither a nor b")
    if not values:
        raise SopsReadError(f"{secret} has no value")
    return values


def _decode_value(secret: str, value: Json) -> StoredValue:
    match value:
        case {
            "value": str(text),
            "version": int(version),
            "generation": int(generation),
            "contract_sha256": str(contract),
            "made_at": int(made_at),
            **rest,
        } if not rest:
            return StoredValue(Secret(text), version, generation, contract, made_at)
        case {"hashed": {"of": str(of), "version": int(version), "by": str(by), **rest}, **others} if (
            not rest
        ):
            return replace(_decode_value(secret, others), hashed=HashOrigin(of, version, by))
        case {"source": str(source), **others}:
            return replace(_decode_value(secret, others), source=source)
        case {"replaced": list(replaced), **others}:
            values = tuple(_from_base64(secret, str(each)) for each in replaced)
            return replace(_decode_value(secret, others), replaced=values)
        case {"value": {"b64": str(encoded)}, **others} if value["value"].keys() == {"b64"}:
            return replace(
                _decode_value(secret, {**others, "value": "-"}), value=_from_base64(secret, encoded)
            )
        case _:
            raise SopsReadError(f"{secret} is stored in a format that this version does not support")
