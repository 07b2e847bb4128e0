"""What must not move: input and output of a resolution (`schemas/record.json`).

The format: docs/concepts/resolution.md#the-record.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.core.model.mesh import Json


class DataOrigin(Struct, frozen=True):
    """Where a directory's data still lies while its assignment has another place for it (G8)."""

    node: str
    location: str


class Arrival(Struct, frozen=True):
    """From where a directory's data was last said to have come, and how many `moves` between machines it had
    made with that. A node that saw none of them tells by the number that its copy is an older one (G8)."""

    node: str
    location: str
    moves: int


class ProviderReturn(Struct, frozen=True):
    """A resource goes to a `provider` that may have it from an earlier stay, a backup or a rehearsal. The
    copy that takes its place has the `stamp` of this move (G8)."""

    provider: str
    stamp: str


class Resource(Struct, frozen=True):
    """What a provider made for one requirement, a database for instance: it is called `as_` there."""

    contract: str
    as_: str


class FixedSecret(Struct, frozen=True):
    """How a secret was made that its application takes no other value of: `length` in characters."""

    form: str
    length: int


class UpgradeAttempt(Struct, frozen=True):
    """An automatic upgrade of a container's data from version `previous`. `images` maps each newer image
    that was deployed for it to the version that the image reads."""

    previous: str
    images: Mapping[str, str]


class AssignmentRecord(Struct, frozen=True):
    """What is kept for one assignment while it stands: its identity, and by requirement its ports, its
    providers, the providers it is `leaving`, where its directories are, what its providers made for it and
    where the data of a directory is `moving` from (B14, B17, G1, D9, G8).

    `moved` tells whose data it said to be there, all of it or these, which counts for one move. `was` has, by
    a renamed requirement, its first name: its secrets and data are known by that and the identity for ever.
    `fresh` are the requirements said to begin anew, and `begun` counts, by requirement, how often they were:
    the word counts once, so that data which is lost later is missed. `data_at` has, by requirement, the
    provider where its data still is, while it has another. `versions` has, by container, which version of its
    data the image reads, and `earlier` the one that the data has where it still lies
    (`core.resolve.upgrades`). `secrets` are, by requirement, its own that last as long as its data, since it
    takes no other value. `had` are the requirements that had their resource before its provider got another
    machine or name, each with what `begun` was then: wherever that provider is now, it is to have them. So is
    its node of the directories that it had on another machine, and the provider of one in `data_at` that it
    may never have left. `came` has, by directory, its last arrival from another machine. What it took up
    again after it was unassigned is among `had` too.

    Until nodes have confirmed a move: `ran_as` are its ids on other machines, where it may still run;
    `unconfirmed` has, by directory, earlier places that its data may still be at, the first one first; and
    `returns` the resources that go to another provider.

    Where a person has to bring its data to another version, `addresses` has those of the machines that its
    ports and resources are on, by requirement: the old version learns no others while it waits.
    `folders` has, by a directory's first name, where in it a server has its data. `awaited` has, by
    requirement, the container outside the mesh from which its database is still to be copied. `unused` are
    the directories and keys that nothing has used yet: one that takes another's place begins anew.

    `upgrades` has each container's latest automatic upgrade (`core.resolve.upgrade_attempts`). `not_started`
    is set if the last deploy confirms that the node still lacks the image; it is never stored.
    """

    as_: str
    ports: Mapping[str, int] = field(default_factory=dict)
    providers: Mapping[str, str] = field(default_factory=dict)
    leaving: Mapping[str, str] = field(default_factory=dict)
    places: Mapping[str, str] = field(default_factory=dict)
    resources: Mapping[str, Resource] = field(default_factory=dict)
    moving: Mapping[str, DataOrigin] = field(default_factory=dict)
    moved: bool | tuple[str, ...] = False
    was: Mapping[str, str] = field(default_factory=dict)
    fresh: tuple[str, ...] = ()
    begun: Mapping[str, int] = field(default_factory=dict)
    versions: Mapping[str, str] = field(default_factory=dict)
    earlier: Mapping[str, str] = field(default_factory=dict)
    data_at: Mapping[str, str] = field(default_factory=dict)
    secrets: Mapping[str, FixedSecret] = field(default_factory=dict)
    had: Mapping[str, int] = field(default_factory=dict)
    came: Mapping[str, Arrival] = field(default_factory=dict)
    ran_as: tuple[str, ...] = ()
    unconfirmed: Mapping[str, tuple[DataOrigin, ...]] = field(default_factory=dict)
    returns: Mapping[str, ProviderReturn] = field(default_factory=dict)
    addresses: Mapping[str, str] = field(default_factory=dict)
    folders: Mapping[str, str] = field(default_factory=dict)
    awaited: Mapping[str, str] = field(default_factory=dict)
    unused: tuple[str, ...] = ()
    upgrades: Mapping[str, UpgradeAttempt] = field(default_factory=dict)
    not_started: bool = False

    def has_moved(self, requirement: str) -> bool:
        """Whether it said that a requirement's data is there."""
        return self.moved if isinstance(self.moved, bool) else requirement in self.moved


class Orphan(Struct, frozen=True):
    """Data that no assignment has any more: a `directory`, `where` it lies on `node`, or a `resource`, which
    the provider `where` made under the name `as_`. `assignment` and `requirement` had it last, by whose
    containers it has one of `versions`. `gone`: its node said so (`core.model.confirmations`); no document
    has that."""

    kind: str
    assignment: str
    requirement: str
    node: str
    where: str
    contract: str = ""
    as_: str = ""
    versions: Mapping[str, str] = field(default_factory=dict)
    gone: bool = False


class PurgedResource(Struct, frozen=True):
    """A resource that was purged, and that a backup may bring back: `to` is the requirement that had it."""

    contract: str
    as_: str
    to: str


class Record(Struct, frozen=True):
    """The record of a mesh; an empty one is a mesh that was never deployed.

    `orphans` by id, and those that purges.yaml names in `purging`; an id is given once, since `next_orphan`
    only grows. `holders` by seat. `dropped` are the nodes whose allowance to drop was used (G3). `gitmesh` is
    the release that mesh.yaml named and `formats` the one whose formats the deploy is in, from the first that
    grew on (`core.model.format_versions`). `unassigned` has, by identity, what an application whose data is
    orphaned needs to come back (`core.resolve.unassigned_data`), and `renamed` the keys of renamed nodes
    (`core.resolve.node_renames`). `purged` has, by a provider's identity, what was purged there lately, the
    oldest first.
    """

    assignments: Mapping[str, AssignmentRecord] = field(default_factory=dict)
    orphans: Mapping[str, Orphan] = field(default_factory=dict)
    purging: Mapping[str, Orphan] = field(default_factory=dict)
    next_orphan: int = 1
    holders: Mapping[str, str] = field(default_factory=dict)
    dropped: tuple[str, ...] = ()
    gitmesh: str | None = None
    formats: str | None = None
    unassigned: Mapping[str, AssignmentRecord] = field(default_factory=dict)
    renamed: Mapping[str, str] = field(default_factory=dict)
    purged: Mapping[str, tuple[PurgedResource, ...]] = field(default_factory=dict)

    def of(self, assignment: str) -> AssignmentRecord:
        """What is kept for `assignment`; nothing for a new one."""
        return self.assignments.get(assignment, _NOTHING)

    def known_as(self, secret: str) -> str:
        """What a secret is known by wherever it stands: `gitea@athens.key` by the identity of its assignment
        and the first name of its requirement, `gitea_athens.key`. One that no assignment requires has its id.
        """
        assignment, _, rest = secret.partition(".")
        kept, (name, *field_) = self.assignments.get(assignment), rest.split(".")
        return secret if kept is None else ".".join([kept.as_, kept.was.get(name, name), *field_])


_NOTHING = AssignmentRecord(as_="")
EMPTY = Record()


def to_json(record: Record, mesh: str) -> dict[str, Json]:
    """The record as the deploy branch holds it; `mesh` is the mesh's id."""
    return {"mesh": mesh, "assignments": {}, **encode_document(record)}


def from_json(value: Json) -> Record:
    """The record that a deploy branch holds. Raises `DecodeError`."""
    if not isinstance(value, dict) or not {"mesh", "assignments"} <= value.keys():
        raise DecodeError("record: expected v, mesh and assignments")
    return decode_document(Record, {key: each for key, each in value.items() if key != "mesh"}, "record")
