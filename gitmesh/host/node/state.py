"""What a node keeps, under `var/lib/gitmesh` of its root: the accepted bundle, the answers it goes by, and
what is applied.

A bundle is every document that an apply needs, so that a boot without network applies from it.
It is complete once `accepted/current.json` names it.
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

from gitmesh.core.model import codec
from gitmesh.core.model.health import HealthWatch
from gitmesh.core.plan.compare import ContainerFingerprint
from gitmesh.fsops import RootDir
from gitmesh.host.node.accepted_answers import AcceptedAnswers
from gitmesh.host.node.consumers import ServedConsumers
from gitmesh.host.node.home import HOME, DamagedStateError

ACCEPTED = f"{HOME}/accepted"
_CURRENT = f"{ACCEPTED}/current.json"
_ANSWERS = f"{HOME}/answers.json"
_APPLIED = f"{HOME}/applied.json"
_TRIED = f"{HOME}/health.json"
SERVED = f"{HOME}/served.json"
_PURGED = f"{HOME}/purged.json"
_UPGRADES = f"{HOME}/upgrades.json"
KEYS = f"{HOME}/keys.json"

APPLIED, FAILED, APPLYING = "applied", "failed", "applying"
"""The results of an apply; the last one is what a killed run leaves."""

_Noun = TypeVar("_Noun")


class ManagedDirectory(Struct, frozen=True):
    """A directory that was made or taken as it was, and what it was given."""

    location: str
    owner: tuple[int, int]
    mode: int


class AppliedAssignment(Struct, frozen=True):
    """What an apply left of one assignment, and so what a later one may remove (G12)."""

    result: str
    """`APPLIED`, `FAILED` or `APPLYING`"""
    digest: str = ""
    since: int = 0
    """when `result` and `digest` became what they are, in seconds"""
    bundle: str = ""
    """the accepted bundle it was last applied from"""
    failed: Mapping[str, str] = field(default_factory=dict)
    """by path or container, why"""
    containers: Mapping[str, ContainerFingerprint] = field(default_factory=dict)
    """as each was last started"""
    files: Mapping[str, str] = field(default_factory=dict)
    """path below the root to the mark of what was written there"""
    directories: Mapping[str, ManagedDirectory] = field(default_factory=dict)
    """by the requirement's name, or `name/sub`"""
    unset: tuple[str, ...] = ()
    """paths whose owner could not be set"""
    edited: tuple[str, ...] = ()
    """containers that may run with a file as somebody else left it, until each is made anew"""


class AppliedState(Struct, frozen=True):
    """What is applied on the node, by assignment. `user` is the user id it was applied as."""

    assignments: Mapping[str, AppliedAssignment] = field(default_factory=dict)
    user: int = 0


class FailedDeclaration(Struct, frozen=True):
    """A declaration that did not work: the deploy it came with, why, and since when that is known."""

    deploy: int
    why: str
    since: int


class RunHistory(Struct, frozen=True):
    """What running an assignment has shown: how it stands, the bundle whose declaration of it worked last,
    and those that did not, by digest (G6)."""

    stands: HealthWatch
    worked: str = ""
    bad: Mapping[str, FailedDeclaration] = field(default_factory=dict)


class _RunHistories(Struct, frozen=True):
    assignments: Mapping[str, RunHistory] = field(default_factory=dict)


class _PurgedIds(Struct, frozen=True):
    ids: tuple[str, ...] = ()


class _StartedUpgrades(Struct, frozen=True):
    images: Mapping[str, frozenset[str]] = field(default_factory=dict)


class KnownKey(Struct, frozen=True):
    """The key that a service had here last: as which `secret`, and when the vault `made` it, in seconds."""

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
        """Whether nothing was ever applied here."""
        return not self._root.exists(_APPLIED)

    def applied(self) -> AppliedState:
        """What is applied; nothing on a new node."""
        way_out = (
            "run {remove} and `gitmesh pull`, which checks and rewrites everything; files of assignments "
            "that were removed in the meantime are left behind"
        )
        return self._load(_APPLIED, AppliedState, way_out) or AppliedState()

    def save_applied(self, applied: AppliedState) -> None:
        """Record what is applied."""
        self._save(_APPLIED, applied)

    def tried(self) -> dict[str, RunHistory]:
        """By assignment, what running it has shown; nothing on a new node."""
        way_out = "run {remove} and `gitmesh pull`, which also retries versions that failed before"
        return dict((self._load(_TRIED, _RunHistories, way_out) or _RunHistories()).assignments)

    def save_tried(self, tried: Mapping[str, RunHistory]) -> None:
        """Record what was seen; the same again writes nothing."""
        if tried or self._root.exists(_TRIED):
            self._save(_TRIED, _RunHistories(tried))

    def purged(self) -> tuple[str, ...]:
        """The ids of orphans that were purged here, and that purges.yaml still named then."""
        way_out = "restore it from a backup, or remove all entries from purges.yaml, deploy, and run {remove}"
        return (self._load(_PURGED, _PurgedIds, way_out) or _PurgedIds()).ids

    def save_purged(self, ids: Collection[str]) -> None:
        """Record which orphans are gone; the same again writes nothing."""
        if tuple(ids) != self.purged():
            self._save(_PURGED, _PurgedIds(tuple(ids)))

    def started_upgrades(self) -> dict[str, frozenset[str]]:
        """By identity, the images that were started here and may have migrated its data."""
        way_out = (
            "make sure that no deployed image is older than its data, then run {remove} and `gitmesh pull`"
        )
        return dict((self._load(_UPGRADES, _StartedUpgrades, way_out) or _StartedUpgrades()).images)

    def save_started_upgrades(self, images: Mapping[str, frozenset[str]]) -> None:
        """Record the started images; nothing is written if they are unchanged."""
        self._save(_UPGRADES, _StartedUpgrades(images))

    def keys(self) -> dict[str, KnownKey]:
        """By identity, the keys that services had here, also those that left."""
        way_out = "run {remove} and `gitmesh pull`, which accepts the vault's current keys"
        return dict((self._load(KEYS, _KnownKeys, way_out) or _KnownKeys()).keys)

    def save_keys(self, keys: Mapping[str, KnownKey]) -> None:
        """Record them; the same again write nothing."""
        if keys != self.keys():
            self._save(KEYS, _KnownKeys(keys))

    def in_use(self) -> frozenset[str]:
        """The bundles that something runs from, or could be put back to: they are kept."""
        runs = {each.bundle for each in self.applied().assignments.values()}
        return frozenset((runs | {each.worked for each in self.tried().values()}) - {""})

    def answers(self) -> AcceptedAnswers:
        """The answers it goes by; none on a new node."""
        way_out = "run {remove} and `gitmesh pull`, which accepts the providers' current answers"
        return self._load(_ANSWERS, AcceptedAnswers, way_out) or AcceptedAnswers()

    def save_answers(self, taken: AcceptedAnswers) -> None:
        """Record the answers it goes by; the same again write nothing."""
        if taken != self.answers():
            self._save(_ANSWERS, taken)

    def served(self) -> ServedConsumers:
        """Whom this node's providers made something for; nobody on a new node."""
        way_out = (
            "run {remove} and `gitmesh pull`, which provisions all consumers again; logins of consumers "
            "that were removed in the meantime are left behind"
        )
        return self._load(SERVED, ServedConsumers, way_out) or ServedConsumers()

    def save_served(self, served: ServedConsumers) -> None:
        """Record them; the same again write nothing."""
        if served != self.served():
            self._save(SERVED, served)

    def rename_node(self, old: str, new: str) -> None:
        """Know whom this machine's providers serve, and the answers it goes by, as the mesh calls them now
        that it is called `new`. What is applied has its old names until it is taken over."""
        for path in (SERVED, _ANSWERS):
            if self._root.exists(path):
                text = self._root.read(path).decode()
                text = re.sub(rf"@{re.escape(old)}(?![a-z0-9-])", f"@{new}", text)
                self._root.write(path, text.encode(), 0o600)

    def accept(self, seq: int, documents: Mapping[str, bytes], keep: Collection[str] = ()) -> str:
        """Keep the documents as the bundle that applies from now on; returns its name.

        Other bundles but the one before it and those named in `keep` are removed. The same documents again
        write nothing.
        """
        files = {name: hashlib.sha256(blob).hexdigest() for name, blob in sorted(documents.items())}
        bundle = AcceptedBundle(f"{seq}-{hashlib.sha256(_blob(files)).hexdigest()[:16]}", files)
        if self._bundle() == bundle and self._intact(bundle):
            return bundle.name
        # What a kill leaves of this is found again, since the new bundle does not count yet.
        before = self._bundle()
        kept = {"current", bundle.name, *keep} | ({before.name} if before else set())
        for name in self._root.entries(ACCEPTED):
            if name.removesuffix(".json") not in kept:
                self._drop(f"{ACCEPTED}/{name}")
        for path in (ACCEPTED, f"{ACCEPTED}/{bundle.name}"):
            self._root.make_directory(path, 0o700)
        for name, blob in documents.items():
            self._root.write(f"{ACCEPTED}/{bundle.name}/{name}", blob, 0o600)
        # Its own list lets a kept bundle be read when another is current.
        self._save(f"{ACCEPTED}/{bundle.name}.json", bundle)
        self._save(_CURRENT, bundle)
        return bundle.name

    def accepted(self, name: str | None = None) -> dict[str, bytes] | None:
        """The documents of the current bundle, or of the one of that name; None before the first."""
        bundle = self._bundle(name)
        if bundle is None:
            return None
        found = {}
        for document, digest in bundle.files.items():
            path = f"{ACCEPTED}/{bundle.name}/{document}"
            found[document] = self._root.read_if_there(path) or b""
            if hashlib.sha256(found[document]).hexdigest() != digest:
                raise self._damaged(path, "differs from the accepted document", _PULL_AGAIN)
        return found

    def accepted_name(self) -> str:
        """The name of the bundle that applies now; empty before the first."""
        bundle = self._bundle()
        return "" if bundle is None else bundle.name

    def _bundle(self, name: str | None = None) -> AcceptedBundle | None:
        path = _CURRENT if name is None else f"{ACCEPTED}/{name}.json"
        return self._load(path, AcceptedBundle, _PULL_AGAIN)

    def _intact(self, bundle: AcceptedBundle) -> bool:
        try:
            return self.accepted(bundle.name) is not None
        except DamagedStateError:
            return False

    def _drop(self, path: str) -> None:
        found = self._root.stat(path)
        if found is not None and stat.S_ISDIR(found.st_mode):
            for name in self._root.entries(path):
                self._drop(f"{path}/{name}")
            self._root.remove_directory(path)
        else:
            self._root.remove(path)

    def _load(self, path: str, kind: type[_Noun], way_out: str) -> _Noun | None:
        blob = self._root.read_if_there(path)
        if blob is None:
            return None
        try:
            return codec.decode(kind, json.loads(blob))
        except codec.DecodeError as malformed:
            raise self._damaged(path, f"is damaged ({malformed})", way_out) from None
        except (ValueError, RecursionError):
            raise self._damaged(path, "is damaged (invalid JSON)", way_out) from None

    def _damaged(self, path: str, why: str, way_out: str) -> DamagedStateError:
        shown = self._root.shown(path)
        return DamagedStateError(shown, why, way_out.format(remove=f"`rm {shlex.quote(shown)}`"))

    def _save(self, path: str, noun: object) -> None:
        self._root.update(path, _blob(codec.encode(noun)), 0o600)


_PULL_AGAIN = "run `gitmesh pull` to fetch and verify all documents again"


def _blob(value: object) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode() + b"\n"
