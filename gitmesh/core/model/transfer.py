"""A transfer of one application's data, as declarations request it and reports describe it.

`core.data.handover` defines the protocol between the nodes.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import StrEnum

from msgspec import Struct, field

from gitmesh.core.model.ids import node_of


class Storage(StrEnum):
    """The kind of an endpoint, which selects its driver."""

    DIRECTORY = "directory"
    DATABASE = "database"
    BUCKET = "bucket"
    """Identified like a database, by its consumer's identity and its provider."""
    CLUSTER = "cluster"
    """A PostgreSQL data directory that is converted to another major version."""
    POINT = "point"
    FILE = "file"


class LogSelection(Struct, frozen=True):
    """A database in the continuous backups of the server with the identity `server`.

    Replay includes all of the UTC second `until`, or else everything in the log snapshot `snapshot`.
    """

    server: str
    generation: int = 1
    until: str = ""
    snapshot: str = ""
    database: str = ""
    """The database's name on that server. Default: its current name, or on a lost server its identity."""

    @property
    def second(self) -> int | None:
        """Return `until` as Unix time. Raises ValueError for an impossible date."""
        return _unix_time(self.until) if self.until else None


def _unix_time(text: str) -> int:
    """Parse `2027-01-31T18:04:59Z` without `datetime`, which would give `core` the clock and time zone."""
    year, month, day, hour, minute, second = map(int, re.split("[-T:]", text.removesuffix("Z")))
    february = 28 + _leap_years(year) - _leap_years(year - 1)
    lengths = (31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)
    is_date = year > 0 and 1 <= month <= 12 and 1 <= day <= lengths[month - 1]
    if not is_date or hour > 23 or max(minute, second) > 59:
        raise ValueError(f"{text} is not a valid time")
    new_year = (year - 1970) * 365 + _leap_years(year - 1) - _leap_years(1969)
    days = new_year + sum(lengths[: month - 1]) + day - 1
    return days * 86400 + hour * 3600 + minute * 60 + second


def _leap_years(until: int) -> int:
    return until // 4 - until // 100 + until // 400


class Endpoint(Struct, frozen=True):
    """A source or target on `node`. `location` is a path, a consumer's identity or a restore point's ID.

    A database also has the assignment ID of its `provider`, and a point its repository's `generation`.
    A point with `log` is replayed on `node`, and its `location` is the time or the snapshot.
    """

    kind: Storage
    node: str
    location: str
    provider: str = ""
    generation: int = 0
    log: LogSelection | None = None

    @property
    def is_live(self) -> bool:
        """Return whether the data can change until the application stops."""
        return self.kind not in (Storage.POINT, Storage.FILE)


class Part(Struct, frozen=True):
    """One dataset to transfer. `name` is its requirement's current name."""

    name: str
    source: Endpoint
    target: Endpoint
    saved_as: str = ""
    """The identity of a database or bucket in another application's restore point."""


class Participant(Struct, frozen=True):
    """A node's private address and current public keys."""

    address: str
    sign: str
    seal: str
    epoch: int


class Transfer(Struct, frozen=True, kw_only=True):
    """A request to transfer all `parts` or none. The rest of the declaration describes the result.

    - `id`: unique for the life of the mesh; lowercase letters, digits, `_` and `-`.
    - `as_`, `assignment`: the application's identity, and its ID after the transfer.
    - `writer`: the assignment that uses the data until then, or empty if nothing must stop.
    - `nodes`: every participant that is still trusted, including those that only follow the new address.
    - `holds`: other assignments that keep their version meanwhile, such as a moving provider's consumers.
    - `cancelled`: a later commit withdrew the request. It still completes if it was already committed.
    - `undoes`: the cancelled transfer that this one reverses, if that one turns out to have completed.
    - `group`: the other transfers between the same two nodes that cut over with this one.
    - `copy_of`: the other assignment whose restore point is the source.
    - `trust_dump`: the operator lets PostgreSQL's superuser load the dumps.
    - `replicas`: the copies besides `writer` that must stop before the data is released. In an upgrade,
      those are all copies of the server's replicated consumers.
    """

    id: str
    as_: str
    assignment: str
    parts: tuple[Part, ...]
    writer: str = ""
    nodes: Mapping[str, Participant] = field(default_factory=dict)
    holds: tuple[str, ...] = ()
    cancelled: bool = False
    undoes: str = ""
    group: tuple[str, ...] = ()
    copy_of: str = ""
    trust_dump: bool = False
    replicas: tuple[str, ...] = ()

    @property
    def leader(self) -> str:
        """Return the node that decides the outcome, which is where the application will run."""
        return node_of(self.assignment)

    @property
    def reader(self) -> str:
        """Return the node that reads a restore's point. No other participant needs the backup password."""
        return node_of(self.copy_of or self.assignment)

    @property
    def data_nodes(self) -> set[str]:
        """Return the nodes that store or write the data, without which the transfer cannot complete."""
        ends = (end.node for part in self.parts for end in (part.source, part.target))
        return {self.leader, node_of(self.writer or self.assignment), *ends}

    @property
    def replica_nodes(self) -> set[str]:
        return {node_of(each) for each in self.replicas}

    @property
    def providers(self) -> set[str]:
        """Return the servers that export or receive a database or bucket."""
        return {end.provider for part in self.parts for end in (part.source, part.target) if end.provider}

    @property
    def is_move(self) -> bool:
        """Return whether the data arrives unchanged, unlike in an upgrade or a restore."""
        return not (self.has_source(Storage.CLUSTER) or self.has_source(Storage.POINT))

    def has_source(self, kind: Storage) -> bool:
        return any(part.source.kind is kind for part in self.parts)


class TransferPhase(StrEnum):
    """The last step that a participant has completed, in order. The last three are outcomes."""

    PREPARING = "preparing"
    OFFERED = "offered"
    READY = "ready"
    STOPPED = "stopped"
    RELEASED = "released"
    STAGED = "staged"
    COMMITTED = "committed"
    PROMOTED = "promoted"
    DONE = "done"
    ABORTED = "aborted"
    """This attempt failed and the application uses its old data. The leader can start another attempt."""
    CANCELLED = "cancelled"
    """The transfer changed nothing and never will."""


class Offer(Struct, frozen=True):
    """How to fetch a node's exports: the rsync `port`, sealed `passwords` by node, and `sizes` by part."""

    port: int
    passwords: Mapping[str, str]
    sizes: Mapping[str, int]


class TransferProgress(Struct, frozen=True, kw_only=True):
    """A participant's durable state. The leader's `DONE` or `CANCELLED` is the transfer's receipt.

    `kept` names the directory or database that now holds the data replaced on this node, by part. `error` is
    why the node is stuck or aborted. `alive` is when the node last worked on the transfer.
    """

    phase: TransferPhase = TransferPhase.PREPARING
    attempt: int = 1
    alive: int = 0
    error: str = ""
    offer: Offer | None = None
    kept: Mapping[str, str] = field(default_factory=dict)
    relayed: Mapping[str, int] | None = None
    """By part, the batches that a restore's reader has offered or a target has stored."""
    replaced: Mapping[str, int] | None = None
    """By bucket that a restore changes only in part, the live bytes that it replaces."""


def restore_id(identity: str, request: int) -> str:
    """Return the ID of the transfer that carries out an application's numbered restore request."""
    return f"{identity}-r{request}"


def replaced_paths(location: str, transfer: str) -> tuple[str, str]:
    """Return where a transfer keeps a directory's previous content: beside it, or inside a mount point."""
    location = location.rstrip("/")
    return f"{location}.replaced-{transfer}", f"{location}/.gitmesh.replaced-{transfer}"
