"""The vault's store: one SOPS file for each node, and beside them what the vault knows that is no secret.

A file is encrypted to the vault and to the root's recovery keys, so that an operator who has one of those
reads it with plain `sops -d`; the same file is the backup's ciphertext.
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
"""The file of what no assignment has: its secrets stand under their identity (`vault.secret_renames`)."""
STATE = "_state.json"
"""No node is called so, nor as the one above: names begin with a letter."""
_NODE = re.compile(rf"[a-z]([a-z0-9-]{{0,61}}[a-z0-9])?|{ORPHANED}", re.ASCII)
RECOVER = f"{RECOVER_VAULT} --key RECOVERY.age"


class UnstorableValueError(Exception):
    """A value that the store can't keep; the text names its secret."""


class HashOrigin(Struct, frozen=True):
    """What a hash was made of: that version of the secret `of`, `by` bcrypt, argon2id or sha512-crypt."""

    of: str
    version: int
    by: str


class StoredValue(Struct, frozen=True):
    """One value of a secret. `version` counts up for ever, `generation` is the rotation it was made for,
    `contract_sha256` the contract it was held against, `made_at` in seconds since 1970. `hashed` stands
    where the value is a hash, and `source` where it was handed or issued: the digest of what it came in,
    which is ciphertext. `replaced` are the values before it of a secret that data goes by, the last first."""

    value: Secret
    version: int
    generation: int
    contract_sha256: str
    made_at: int
    hashed: HashOrigin | None = None
    source: str | None = None
    replaced: tuple[Secret, ...] = ()


Entries = Mapping[str, Mapping[Slot, StoredValue]]
"""By the secret's id, then by slot."""


class Store:
    """The files below `location`, a directory of the vault's own, made 0700 where it is missing.

    `key_file` holds the vault's age key, or a recovery key; `recipients` are the age recipients that files
    are written to: the vault's, then the root's recovery keys.
    """

    def __init__(self, location: Path, key_file: Path, recipients: Sequence[str]) -> None:
        self._location = location
        self._key_file = key_file
        self._recipients = tuple(recipients)
        self._opened: dict[str, tuple[bytes, Entries]] = {}

    def nodes(self) -> tuple[str, ...]:
        """The nodes that have a file, in order."""
        names = (file.stem for file in self._location.glob("*.json"))
        return tuple(sorted(name for name in names if _NODE.fullmatch(name)))

    def ciphertext(self, node: str) -> bytes | None:
        """The node's file as it stands, for the backup; None where there is none."""
        try:
            return fsops.read_private(self._file(node), limit=1 << 26)
        except FileNotFoundError:
            return None

    def read(self, node: str) -> dict[str, dict[Slot, StoredValue]]:
        """The node's secrets; empty where it has no file. Raises `SopsReadError`, `SopsEncryptError`,
        OSError."""
        blob = self.ciphertext(node)
        return {} if blob is None else self.open(node, blob)

    def damaged(self) -> dict[str, str]:
        """By node, why its file does not open. Raises OSError."""
        found = {}
        for node in self.nodes():
            try:
                self.read(node)
            except SopsReadError as wrong:
                found[node] = str(wrong)
        return found

    def open(self, node: str, blob: bytes) -> dict[str, dict[Slot, StoredValue]]:
        """The secrets in a file of that node, wherever it comes from. Raises `SopsReadError`,
        `SopsEncryptError`."""
        if not _NODE.fullmatch(node):
            raise SopsReadError("a store file is not named after a node")
        try:
            if node not in self._opened or self._opened[node][0] != blob:  # a run reads each twice
                self._opened[node] = (blob, _entries(node, sops.decrypt(blob, self._key_file)))
            return {secret: dict(slots) for secret, slots in self._opened[node][1].items()}
        except SopsReadError as wrong:
            failure = SopsReadError(f"the vault's file for {node}: {wrong}")
        raise failure  # out here it carries no frames, whose locals hold the values (S53)

    def write(self, node: str, entries: Entries) -> bool:
        """Keep `entries` as all that the node has, and say whether anything changed: the secrets, or whom
        the file is encrypted to. An unchanged file keeps its bytes; without entries there is none.

        Raises `SopsReadError` for what is there, `UnstorableValueError`, `SopsEncryptError` and OSError.
        """
        blob = self.ciphertext(node)
        if not entries:
            return blob is not None and fsops.remove(self._file(node))
        if (
            blob is not None
            and sops.recipients_of(blob) == frozenset(self._recipients)
            and self.open(node, blob) == entries
        ):
            return False
        sealed = sops.encrypt(_plain(node, entries), self._recipients)
        self.put(node, sealed)
        return True

    def readdress(self, node: str) -> bool:
        """Encrypt the node's file to the recipients where it is to others, and say whether it was: one who
        left must read no later copy of it. Raises as `write` does."""
        blob = self.ciphertext(node)
        if blob is None or sops.recipients_of(blob) == frozenset(self._recipients):
            return False
        return self.write(node, self.open(node, blob))

    def put(self, node: str, ciphertext: bytes) -> None:
        """Put a node's file there as it is, as a backup has it. Raises OSError."""
        fsops.make_directory(self._location, 0o700)
        fsops.write(self._file(node), ciphertext, 0o600)

    def files(self, state: Mapping[str, Json]) -> dict[str, bytes]:
        """Every file of the store by its name, with `state` as what is no secret: what a backup holds."""
        files = {f"{node}.json": self.ciphertext(node) or b"" for node in self.nodes()}
        return {**files, STATE: canonical.encode(state)}

    def blobs(self) -> dict[str, bytes]:
        """Every file by its name as it lies there, whatever it holds. Raises OSError."""
        names = [*(f"{node}.json" for node in self.nodes()), STATE]
        there = (self._location / name for name in names)
        return {each.name: fsops.read_private(each, 1 << 26) for each in there if each.exists()}

    def read_state(self) -> dict[str, Json]:
        """What was last written as state; empty at first. Raises `SopsReadError`, OSError."""
        try:
            state = canonical.decode(fsops.read_private(self._location / STATE, 1 << 26), 1 << 26)
        except FileNotFoundError:
            return {}
        except canonical.NotCanonicalError as wrong:
            raise SopsReadError(f"the vault's state: {wrong}") from None
        if not isinstance(state, dict):
            raise SopsReadError("the vault's state is not a mapping")
        return state

    def write_state(self, state: Mapping[str, Json]) -> bool:
        """Keep `state`, phases and confirms, in which no secret stands; says whether it changed.

        A `Secret` in it is `NotCanonicalError`. Raises OSError, and `SopsReadError` for what is there.
        """
        content = canonical.encode(state)
        if (self._location / STATE).exists() and canonical.encode(self.read_state()) == content:
            return False
        fsops.make_directory(self._location, 0o700)
        fsops.write(self._location / STATE, content, 0o600)
        return True

    def _file(self, node: str) -> Path:
        if not _NODE.fullmatch(node):
            raise ValueError("invalid node name")
        return self._location / f"{node}.json"


def _plain(node: str, entries: Entries) -> Secret:
    """The JSON that a file encrypts."""
    for secret, slots in entries.items():
        if not slots:
            raise UnstorableValueError(f"{secret} has no value to store")
    secrets = {
        secret: {slot: _to_json(secret, stored_value) for slot, stored_value in sorted(slots.items())}
        for secret, slots in sorted(entries.items())
    }
    return Secret(json.dumps({"node": node, "secrets": secrets}))


def _entries(node: str, document: dict[str, Json]) -> dict[str, dict[Slot, StoredValue]]:
    match document:
        case {"node": str(name), "secrets": dict(secrets), **rest} if not rest:
            if name != node:
                raise SopsReadError("the file belongs to another node")
            return {secret: _slots(secret, slots) for secret, slots in secrets.items()}
        case _:
            raise SopsReadError("the file has an unexpected structure")


def _to_json(secret: str, stored_value: StoredValue) -> dict[str, Json]:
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
    )  # out here it carries no frames (S53)


def _slots(secret: str, slots: Json) -> dict[Slot, StoredValue]:
    kept: dict[Slot, StoredValue] = {}
    for slot, value in slots.items() if isinstance(slots, dict) else ():
        match slot:
            case "a" | "b":
                kept[slot] = _kept(secret, value)
            case _:
                raise SopsReadError(f"{secret} has a slot that is neither a nor b")
    if not kept:
        raise SopsReadError(f"{secret} has no value")
    return kept


def _kept(secret: str, value: Json) -> StoredValue:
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
            return replace(_kept(secret, others), hashed=HashOrigin(of, version, by))
        case {"source": str(source), **others}:
            return replace(_kept(secret, others), source=source)
        case {"replaced": list(replaced), **others}:
            values = tuple(_from_base64(secret, str(each)) for each in replaced)
            return replace(_kept(secret, others), replaced=values)
        case {"value": {"b64": str(encoded)}, **others} if value["value"].keys() == {"b64"}:
            return replace(_kept(secret, {**others, "value": "-"}), value=_from_base64(secret, encoded))
        case _:
            raise SopsReadError(f"{secret} is stored in a format that this version does not support")
