"""What a node takes from the documents it fetched or kept: verified, opened and ready to fill."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TypeVar

from gitmesh.core.declaration import Declaration, SecretSpec
from gitmesh.core.model import Json
from gitmesh.core.rotation import Value, at_provider, readable
from gitmesh.host.fill import SecretValue, Values
from gitmesh.trust.counters import Counters
from gitmesh.trust.declared import read_declaration
from gitmesh.trust.documents import SealedHeader, sealed_name
from gitmesh.trust.indexed import IndexSecret, VaultIndex, stands_of
from gitmesh.trust.keys import SealingKey, raw_sign
from gitmesh.trust.refused import Refused, Why
from gitmesh.trust.root import TrustedRoot
from gitmesh.trust.seal import open_sealed
from gitmesh.trust.secret import Secret
from gitmesh.trust.verify import (
    Bundle,
    OwnKeys,
    Verified,
    expected_header,
    take_answers,
    verify,
    verify_answers,
    verify_index,
)

INDEX = "index.json"
_HEAD = ("approval.json", "deploy.json", "shard.json", "slice.json", "declaration.json")
_Read = TypeVar("_Read")


@dataclass(frozen=True, slots=True)
class Taken:
    """A verified set of documents. `values` are what readers may have now, `applying` what provisioners see
    to: of each secret the value that they confirm. `refused` are documents beside the declaration that do not
    count, with why; `files` are those that do. `renewed`: all that is sealed to this node opens with its
    newest key."""

    verified: Verified
    declaration: Declaration
    counters: Counters
    values: Values
    applying: Mapping[str, SecretValue]
    refused: tuple[tuple[str, str], ...] = ()
    files: Mapping[str, bytes] = field(default_factory=dict)
    renewed: bool = False


def answers_file(node: str) -> str:
    """Where a node's answers stand among the documents of a reader."""
    return f"answers/{node}.json"


def take(
    files: Mapping[str, bytes],
    trusted: TrustedRoot,
    counters: Counters,
    keys: OwnKeys,
    node: str,
    seal: SealingKey,
    now: int,
    kept: Mapping[str, bytes] | None = None,
    earlier: SealingKey | None = None,
) -> Taken:
    """Everything that `files` say and that counts. Raises `Refused` where the declaration does not count.

    A bad index, sealed value or answer is named and withholds only itself (G9). In its place counts what
    was `kept` from the last pull, if that still does: nobody takes back what was given by breaking it. While
    a node's keys are renewed, `earlier` opens what was sealed for the epoch before.
    """
    verified = verify(Bundle.from_files(files), trusted, counters, node, keys, now)
    taking = _Taking(files, kept or {}, verified, read_declaration(verified.declaration))
    index = taking.index()
    opened = _Opened() if index is None else taking.open_all(index, seal, earlier)
    values = Values(opened.reading, taking.answers())
    refused = tuple(dict.fromkeys(taking.refused))
    renewed = taking.renewed and (index is not None or not taking.declaration.secrets)
    return Taken(
        verified, taking.declaration, taking.counters, values, opened.applying, refused, taking.used, renewed
    )


@dataclass
class _Opened:
    """By secret, what readers may have and what provisioners see to."""

    reading: dict[str, SecretValue] = field(default_factory=dict)
    applying: dict[str, SecretValue] = field(default_factory=dict)


class _Taking:
    """The documents beside the declaration, one by one; `used` are those that count, to be kept."""

    def __init__(
        self,
        files: Mapping[str, bytes],
        kept: Mapping[str, bytes],
        verified: Verified,
        declaration: Declaration,
    ) -> None:
        self.verified = verified
        self.declaration = declaration
        self.counters = verified.counters
        self.refused: list[tuple[str, str]] = []
        self.used = {path: files[path] for path in _HEAD}
        self.renewed = True
        self._files = files
        self._kept = kept

    def _first(self, path: str, whose: str, read: Callable[[bytes], _Read]) -> _Read | None:
        """What `read` makes of the new document, or of the kept one where it refuses the new."""
        for held in (self._files, self._kept):
            try:
                if path not in held:
                    raise Refused(Why.MISSING, f"{path}: missing; fetched by half")
                found = read(held[path])
            except Refused as wrong:
                if held is self._files:
                    self.refused.append((whose, wrong.message))
            else:
                self.used[path] = held[path]
                return found
        return None

    def index(self) -> VaultIndex | None:
        """The vault's index for this node; None where it has written none yet."""
        if INDEX not in self._files and self.counters.vault.seq == 0:
            return None
        found = self._first(INDEX, "vault", lambda blob: verify_index(blob, self.verified, self.counters))
        if found is None:
            return None
        index, self.counters = found
        return index

    def open_all(self, index: VaultIndex, seal: SealingKey, earlier: SealingKey | None) -> _Opened:
        """Every secret that the index and the declaration name, opened."""
        vault = raw_sign(self.verified.trusted.root.roles.vault.sign)
        opened = _Opened()

        def open_one(secret: str, value: Value) -> Secret | None:
            name = sealed_name(secret, value.slot)
            if name not in self._files and name not in self._kept:
                # After a change of provider the vault has yet to seal it: its reader waits, and runs on.
                self.renewed = False
                return None
            header = expected_header(self.verified, secret, value)
            opens = partial(self._open, header=header, seal=seal, earlier=earlier, vault=vault)
            found = self._first(name, secret, opens)
            self.renewed = self.renewed and found is not None
            return found

        for secret in sorted(self.declaration.secrets.keys() & index.secrets.keys()):
            try:
                self._one(secret, index.secrets[secret], open_one, opened)
            except Refused as wrong:
                self.refused.append((secret, wrong.message))
        return opened

    def _one(
        self,
        secret: str,
        entry: IndexSecret,
        open_one: Callable[[str, Value], Secret | None],
        opened: _Opened,
    ) -> None:
        """Open the values of one secret that this node has a use for."""
        spec, stands = self.declaration.secrets[secret], stands_of(secret, entry)
        reads, by = readable(stands), entry.by or spec.by
        wanted = [reads]
        if _applies(spec):
            # What works at the provider before is sealed to no node that has the one of today.
            wanted = [
                each for each in (reads, *at_provider(stands)) if each != stands.current or by == spec.by
            ]
        found: dict[Value, SecretValue] = {}
        for value in dict.fromkeys(each for each in wanted if each is not None):
            to_be_issued = value == stands.next and sealed_name(secret, value.slot) not in self._files
            if to_be_issued and _is_issued(self.declaration, secret):
                found[value] = SecretValue(value.slot, value.version, Secret(""), phase=stands.phase)
                continue
            plain = open_one(secret, value)
            if plain is not None:
                works = by if value == stands.current else spec.by
                found[value] = SecretValue(value.slot, value.version, plain, by=works, phase=stands.phase)
        if reads in found:
            opened.reading[secret] = found[reads]
        seen_to = [found[each] for each in at_provider(stands) if each in found]
        if seen_to:
            opened.applying[secret] = replace(seen_to[0], beside=seen_to[1] if seen_to[1:] else None)

    def _open(
        self, blob: bytes, header: SealedHeader, seal: SealingKey, earlier: SealingKey | None, vault: bytes
    ) -> Secret:
        """A sealed value: by the newest key or, until the vault has sealed it anew, by the one before."""
        try:
            return open_sealed(blob, expected=header, key=seal, vault=vault)
        except Refused:
            if earlier is None:
                raise
            before = replace(header, node_epoch=header.node_epoch - 1)
            value = open_sealed(blob, expected=before, key=earlier, vault=vault)
            self.renewed = False
            return value

    def answers(self) -> dict[str, Mapping[str, Json]]:
        """What each provider that the slice names answered, by the consumer's requirement."""
        answers: dict[str, Mapping[str, Json]] = {}
        for source in sorted(self.verified.slice.answers_from):
            path = answers_file(source)
            if path not in self._files and source not in self.counters.answers:
                continue
            check = partial(verify_answers, verified=self.verified, from_node=source, counters=self.counters)
            found = self._first(path, source, check)
            if found is not None:
                said, self.counters = found
                mine = {to: spec for to, spec in self.declaration.answers.items() if spec.node == source}
                taken, wrongs = take_answers(said, mine)
                answers |= taken
                self.refused += [(source, wrong.message) for wrong in wrongs]
        return answers


def _is_issued(declaration: Declaration, secret: str) -> bool:
    """Whether a provider of this node has the secret issued by its backend (C5)."""
    return any(
        each.secret == secret and declaration.secrets[secret].field in each.answers
        for spec in declaration.assignments.values()
        for provision in spec.provides.values()
        for each in provision.consumers
    )


def _applies(spec: SecretSpec) -> bool:
    """Whether a provisioner on this node sees to the secret: a consumer's, or its administrator's own."""
    return spec.role.startswith("apply") or (spec.role == "own" and spec.takes == "apply")


def without_vault(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """The documents without what the vault wrote."""
    return {path: blob for path, blob in files.items() if path != INDEX and not path.startswith("sealed/")}


def only_vault(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """What the vault wrote among the documents."""
    return {path: blob for path, blob in files.items() if path == INDEX or path.startswith("sealed/")}
