"""A node's persistent state in `var/lib/gitmesh`: accepted bundles, answers and applied assignments.

A stored bundle has every document that an apply needs, so the node can boot offline. It is complete once
`accepted/current.json` names it.
"""

from __future__ import annotations

import hashlib
import json
import re
import shlex
import stat
from collections.abc import Collection, Mapping
from typing import TypeVar

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.health import HealthWatch
from gitmesh.core.plan.compare import ContainerFingerprint
from gitmesh.fsops import RootDir
from gitmesh.host.node.accepted_answers import AcceptedAnswers
from gitmesh.host.node.consumers import ProgramInputs, ServedConsumers
from gitmesh.host.node.home import HOME, DamagedStateError

ACCEPTED = f"{HOME}/accepted"
_CURRENT = f"{ACCEPTED}/current.json"
_ANSWERS = f"{HOME}/answers.json"
_APPLIED = f"{HOME}/applied.json"
_HISTORIES = f"{HOME}/health.json"
SERVED = f"{HOME}/served.json"
PROGRAM_INPUTS = f"{HOME}/program-inputs.json"
_PURGED = f"{HOME}/purged.json"
_UPGRADES = f"{HOME}/upgrades.json"
_FINAL_SOURCES = f"{HOME}/final-sources.json"
KEYS = f"{HOME}/keys.json"

APPLIED, FAILED, APPLYING = "applied", "failed", "applying"
"""The results of an apply. An interrupted run leaves `APPLYING`."""

_State = TypeVar("_State")


class ManagedDirectory(Struct, frozen=True):
    """A directory that gitmesh created or adopted, with its owner and mode."""

    location: str
    owner: tuple[int, int]
    mode: int


class Candidate(Struct, frozen=True):
    """A start-first container that receives no traffic yet. Its health timeout began at `since`."""

    identity: str
    since: int


class Drain(Struct, frozen=True):
    """The time that a replaced container has to finish its requests. `since` is None before the switch."""

    seconds: int
    since: int | None = None
    bundle: str = ""
    """The bundle of the replaced container, which a boot before the switch still starts."""


class AppliedAssignment(Struct, frozen=True):
    """The recorded state of an applied assignment, which limits what a later apply may remove (G12)."""

    result: str
    """`APPLIED`, `FAILED` or `APPLYING`."""
    digest: str = ""
    since: int = 0
    """The Unix time when `result` or `digest` last changed."""
    bundle: str = ""
    """The name of the bundle that the assignment was last applied from."""
    failed: Mapping[str, str] = field(default_factory=dict)
    """Error messages by path or container."""
    containers: Mapping[str, ContainerFingerprint] = field(default_factory=dict)
    """Each container's fingerprint at its last start."""
    files: Mapping[str, str] = field(default_factory=dict)
    """The fingerprint of each written file, by path relative to the root."""
    directories: Mapping[str, ManagedDirectory] = field(default_factory=dict)
    """The directories by requirement name, or by `name/sub` for subdirectories."""
    unset: tuple[str, ...] = ()
    """Paths whose owner could not be set."""
    edited: tuple[str, ...] = ()
    """Containers that may still use a drifted file and must be recreated."""
    stopped: bool = False
    """Whether it was stopped as declared, at `since`. `bundle` and `digest` describe its last run."""
    slots: Mapping[str, str] = field(default_factory=dict)
    """The slot that serves each start-first container. The other fields know it by that name."""
    candidates: Mapping[str, Candidate] = field(default_factory=dict)
    draining: Mapping[str, Drain] = field(default_factory=dict)
    stop_first: str = ""
    """The digest of the version for which an operator asked to stop the old containers first."""


class AppliedState(Struct, frozen=True):
    """The node's applied assignments, and the id of the `user` that applied them."""

    assignments: Mapping[str, AppliedAssignment] = field(default_factory=dict)
    user: int = 0


class FailedDeclaration(Struct, frozen=True):
    """A declaration that failed, with its deploy number, the reason and the time of failure."""

    deploy: int
    why: str
    since: int
    rejected: bool = False
    """Whether it failed before it replaced the running version."""


class RunHistory(Struct, frozen=True):
    """An assignment's current health (`stands`), its last working bundle (`worked`), and its failed
    declarations by digest (`bad`) (G6)."""

    stands: HealthWatch
    worked: str = ""
    bad: Mapping[str, FailedDeclaration] = field(default_factory=dict)


class _RunHistories(Struct, frozen=True):
    assignments: Mapping[str, RunHistory] = field(default_factory=dict)


class _PurgedIds(Struct, frozen=True):
    ids: tuple[str, ...] = ()


class _StartedUpgrades(Struct, frozen=True):
    images: Mapping[str, frozenset[str]] = field(default_factory=dict)


class FinalSource(Struct, frozen=True):
    """The last bundle that `declared` a removed `assignment`, and the one that it was `applied` from."""

    assignment: str
    declared: str
    applied: str


class _FinalSources(Struct, frozen=True):
    sources: Mapping[str, FinalSource | None] = field(default_factory=dict)


class KnownKey(Struct, frozen=True):
    """The key that a service last used here: its `secret` id and the Unix time it was generated."""

    secret: str
    made: int


class _KnownKeys(Struct, frozen=True):
    keys: Mapping[str, KnownKey] = field(default_factory=dict)


class AcceptedBundle(Struct, frozen=True):
    """An accepted bundle: its name, `<seq>-<digest>`, and the digest of each of its documents."""

    name: str
    files: Mapping[str, str]


class StateStore:
    """Loads and saves a node's state. All methods raise OSError, naming the path, and `DamagedStateError`."""

    def __init__(self, root: RootDir) -> None:
        self._root = root

    def is_new(self) -> bool:
        """Return whether nothing was ever applied on this node."""
        return not self._root.exists(_APPLIED)

    def applied(self) -> AppliedState:
        """Load the applied assignments; empty on a new node."""
        fix = (
            "run {remove} and `gitmesh pull`, which checks and rewrites everything; files of assignments "
            "that were removed in the meantime are left behind"
        )
        return self._load_if_exists(_APPLIED, AppliedState, fix) or AppliedState()

    def save_applied(self, applied: AppliedState) -> None:
        self._save(_APPLIED, applied)

    def save_assignment(self, id_: str, record: AppliedAssignment) -> None:
        applied = self.applied()
        self.save_applied(replace(applied, assignments={**applied.assignments, id_: record}))

    def slots(self, id_: str) -> Mapping[str, str]:
        """Load the slot that serves each start-first container of an assignment."""
        record = self.applied().assignments.get(id_)
        return {} if record is None else record.slots

    def run_histories(self) -> dict[str, RunHistory]:
        """Load each assignment's run history; empty on a new node."""
        fix = "run {remove} and `gitmesh pull`, which also retries versions that failed before"
        return dict((self._load_if_exists(_HISTORIES, _RunHistories, fix) or _RunHistories()).assignments)

    def save_run_histories(self, histories: Mapping[str, RunHistory]) -> None:
        if histories or self._root.exists(_HISTORIES):
            self._save(_HISTORIES, _RunHistories(histories))

    def purged(self) -> tuple[str, ...]:
        """Load the ids of purged orphans that were still listed in purges.yaml."""
        fix = "restore it from a backup, or remove all entries from purges.yaml, deploy, and run {remove}"
        return (self._load_if_exists(_PURGED, _PurgedIds, fix) or _PurgedIds()).ids

    def save_purged(self, ids: Collection[str]) -> None:
        """Save the ids of purged orphans if they changed."""
        if tuple(ids) != self.purged():
            self._save(_PURGED, _PurgedIds(tuple(ids)))

    def started_upgrades(self) -> dict[str, frozenset[str]]:
        """Load the images that started here and may have migrated data, by assignment identity."""
        fix = "make sure that no deployed image is older than its data, then run {remove} and `gitmesh pull`"
        return dict((self._load_if_exists(_UPGRADES, _StartedUpgrades, fix) or _StartedUpgrades()).images)

    def save_started_upgrades(self, images: Mapping[str, frozenset[str]]) -> None:
        """Save the images that started here and may have migrated data, by assignment identity."""
        self._save(_UPGRADES, _StartedUpgrades(images))

    def keys(self) -> dict[str, KnownKey]:
        """Load which data-bound secrets (keys) current and former services used here, by key identity."""
        fix = "run {remove} and `gitmesh pull`, which accepts the vault's current keys"
        return dict((self._load_if_exists(KEYS, _KnownKeys, fix) or _KnownKeys()).keys)

    def save_keys(self, keys: Mapping[str, KnownKey]) -> None:
        """Save which data-bound secrets (keys) services have used here. No value is stored."""
        if keys != self.keys():
            self._save(KEYS, _KnownKeys(keys))

    def final_sources(self) -> Mapping[str, FinalSource | None]:
        """Load the source of each requested final point by identity; None if there is nothing to save."""
        fix = "run {remove} and `gitmesh pull`; removed applications then get no final restore point"
        return (self._load_if_exists(_FINAL_SOURCES, _FinalSources, fix) or _FinalSources()).sources

    def save_final_sources(self, sources: Mapping[str, FinalSource | None]) -> None:
        if sources != self.final_sources():
            self._save(_FINAL_SOURCES, _FinalSources(sources))

    def bundles_in_use(self) -> frozenset[str]:
        """Return the names of the bundles that are running, are rollback targets or await a final point."""
        applied = self.applied().assignments.values()
        runs = {each.bundle for each in applied}
        runs |= {drain.bundle for each in applied for drain in each.draining.values()}
        for source in filter(None, self.final_sources().values()):
            runs |= {source.declared, source.applied}
        return frozenset((runs | {each.worked for each in self.run_histories().values()}) - {""})

    def answers(self) -> AcceptedAnswers:
        """Load the accepted provider answers; empty on a new node."""
        fix = "run {remove} and `gitmesh pull`, which accepts the providers' current answers"
        return self._load_if_exists(_ANSWERS, AcceptedAnswers, fix) or AcceptedAnswers()

    def save_answers(self, answers: AcceptedAnswers) -> None:
        if answers != self.answers():
            self._save(_ANSWERS, answers)

    def served(self) -> ServedConsumers:
        """Load the consumers that this node's providers have served; empty on a new node."""
        fix = (
            "run {remove} and `gitmesh pull`, which provisions all consumers again; logins of consumers "
            "that were removed in the meantime are left behind"
        )
        return self._load_if_exists(SERVED, ServedConsumers, fix) or ServedConsumers()

    def save_served(self, served: ServedConsumers) -> None:
        if served != self.served():
            self._save(SERVED, served)

    def program_inputs(self) -> dict[str, ProgramInputs]:
        """Load what `exec` provisioners were told about their consumers, by `resource_key`."""
        fix = "run {remove} and `gitmesh pull`; the served names of removed consumers are then unknown"
        return self._load_if_exists(PROGRAM_INPUTS, dict[str, ProgramInputs], fix) or {}

    def save_program_inputs(self, inputs: Mapping[str, ProgramInputs]) -> None:
        if inputs != self.program_inputs():
            self._save(PROGRAM_INPUTS, inputs)

    def rename_node(self, old: str, new: str) -> None:
        """Replace the node's name in the served consumers and accepted answers.

        Applied assignments keep their old ids until the renamed assignments take over.
        """
        inputs = self.program_inputs()  # a served name may contain the node's name, and must not change
        self.save_program_inputs({key.replace(f"@{old}/", f"@{new}/"): each for key, each in inputs.items()})
        for path in (SERVED, _ANSWERS):
            if self._root.exists(path):
                text = self._root.read(path).decode()
                text = re.sub(rf"@{re.escape(old)}(?![a-z0-9-])", f"@{new}", text)
                self._root.write(path, text.encode(), 0o600)

    def accept(self, seq: int, documents: Mapping[str, bytes], keep: Collection[str] = ()) -> str:
        """Store `documents` as the current bundle, if they changed, and return the bundle's name.

        All other bundles are removed, except the previous bundle and those in `keep`.
        """
        files = {name: hashlib.sha256(blob).hexdigest() for name, blob in sorted(documents.items())}
        bundle = AcceptedBundle(f"{seq}-{hashlib.sha256(_canonical_json(files)).hexdigest()[:16]}", files)
        if self._load_manifest() == bundle and self._is_intact(bundle):
            return bundle.name
        # Clean up before the new bundle becomes current, so that an interrupted cleanup is retried.
        before = self._load_manifest()
        kept = {"current", bundle.name, *keep} | ({before.name} if before else set())
        for name in self._root.entries(ACCEPTED):
            if name.removesuffix(".json") not in kept:
                self._remove_recursively(f"{ACCEPTED}/{name}")
        for path in (ACCEPTED, f"{ACCEPTED}/{bundle.name}"):
            self._root.make_directory(path, 0o700)
        if not self._is_intact(bundle):
            self._root.write_many(
                {f"{ACCEPTED}/{bundle.name}/{name}": blob for name, blob in documents.items()}, 0o600
            )
        # A manifest per bundle keeps it readable after another bundle becomes current.
        self._save(f"{ACCEPTED}/{bundle.name}.json", bundle)
        self._save(_CURRENT, bundle)
        return bundle.name

    def accepted(self, name: str | None = None) -> dict[str, bytes] | None:
        """Load the documents of the named bundle (default: current), or None if it does not exist."""
        bundle = self._load_manifest(name)
        if bundle is None:
            return None
        found = {}
        for document, digest in bundle.files.items():
            path = f"{ACCEPTED}/{bundle.name}/{document}"
            found[document] = self._root.read_if_there(path) or b""
            if hashlib.sha256(found[document]).hexdigest() != digest:
                raise self._damaged_error(path, "differs from the accepted document", _PULL_AGAIN)
        return found

    def accepted_name(self) -> str:
        """Return the current bundle's name, or an empty string if there is none."""
        bundle = self._load_manifest()
        return "" if bundle is None else bundle.name

    def earlier_names(self) -> set[str]:
        """Return the names of the stored bundles, except the current one."""
        names = {each.removesuffix(".json") for each in self._root.entries(ACCEPTED)}
        return names - {"current", self.accepted_name()}

    def _load_manifest(self, name: str | None = None) -> AcceptedBundle | None:
        path = _CURRENT if name is None else f"{ACCEPTED}/{name}.json"
        return self._load_if_exists(path, AcceptedBundle, _PULL_AGAIN)

    def _is_intact(self, bundle: AcceptedBundle) -> bool:
        try:
            return self.accepted(bundle.name) is not None
        except DamagedStateError:
            return False

    def _remove_recursively(self, path: str) -> None:
        found = self._root.stat(path)
        if found is not None and stat.S_ISDIR(found.st_mode):
            self._root.remove_tree(path)
        else:
            self._root.remove(path)

    def _load_if_exists(self, path: str, kind: type[_State], fix: str) -> _State | None:
        """Decode a state file, or return None. If damaged, raise `DamagedStateError` with `fix`."""
        blob = self._root.read_if_there(path)
        if blob is None:
            return None
        try:
            return codec.decode(kind, json.loads(blob))
        except codec.DecodeError as malformed:
            raise self._damaged_error(path, f"is damaged ({malformed})", fix) from None
        except (ValueError, RecursionError):
            raise self._damaged_error(path, "is damaged (invalid JSON)", fix) from None

    def _damaged_error(self, path: str, why: str, fix: str) -> DamagedStateError:
        shown = self._root.shown(path)
        return DamagedStateError(shown, why, fix.format(remove=f"`rm {shlex.quote(shown)}`"))

    def _save(self, path: str, state: object) -> None:
        self._root.update(path, _canonical_json(codec.encode(state)), 0o600)


_PULL_AGAIN = "run `gitmesh pull` to fetch and verify all documents again"


def _canonical_json(value: object) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode() + b"\n"
