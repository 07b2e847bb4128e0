"""The record: state that must stay stable between resolutions (`schemas/record.json`).

See docs/concepts/resolution.md#the-record for the format.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field

from gitmesh.core.model.backup import (
    PASSWORD_PREFIX,
    RemovedState,
    borrowed_password_id,
    is_borrowed_password,
)
from gitmesh.core.model.codec import DecodeError, decode_document, encode_document
from gitmesh.core.model.mesh import Json
from gitmesh.core.model.transfer import LogSelection, Transfer


class DataOrigin(Struct, frozen=True):
    """The location of a directory's data before a move (G8)."""

    node: str
    location: str


class Arrival(Struct, frozen=True):
    """The source of a directory's latest confirmed move, and its total `moves` between nodes.

    The count lets a node that missed those moves recognise its own copy as stale (G8).
    """

    node: str
    location: str
    moves: int


class ProviderReturn(Struct, frozen=True):
    """A move to a `provider` that may hold an old copy from earlier use, a backup or a rehearsal.

    The new copy is identified by `stamp` (G8).
    """

    provider: str
    stamp: str


class Resource(Struct, frozen=True):
    """A resource, such as a database, that a provider created for the identity `as_`.

    The names are empty if they equal the identity (`core.resolve.resource_names`).
    """

    contract: str
    as_: str
    name: str = ""
    former_name: str = ""
    """The name at the previous provider."""
    served: str = ""
    """The name that the consumer receives, if an earlier release created the resource under another one."""


class FixedSecret(Struct, frozen=True):
    """The `form` and `length` in characters of a generated secret that can never be rotated."""

    form: str
    length: int


class UpgradeAttempt(Struct, frozen=True):
    """An automatic upgrade of a container's data from version `previous`. `images` maps each newer image
    that was deployed for it to the version that the image reads."""

    previous: str
    images: Mapping[str, str]


class AssignmentRecord(Struct, frozen=True):
    """The recorded state of one assignment (B14, B17, G1, D9, G8).

    Mappings are keyed by requirement unless stated otherwise.

    - `as_`, `ports`, `providers`, `places`, `resources`: the identity and current allocations.
    - `was`: original names, which together with the identity permanently identify secrets and data.
    - `secrets`: the module's own secrets that cannot change while its data exists.
    - `unused`: directories and keys that were never used. Replacing another with one starts empty.
    - `fresh`, `begun`: the requirements marked `fresh`, and how often each was. A mark applies once, so later
      data loss is detected.

    Moves:

    - `moving`, `data_at`: the path or provider that still has the data.
    - `transferring`: the requirements that an automatic transfer is delivering.
    - `leaving`: the previous provider.
    - `awaited`: the external container whose database has not been copied yet.
    - `moved`: the assignment's `moved` setting, which applies to one move.
    - `came`: each directory's latest arrival from another node.
    - `had`: data that must already exist, with `begun` at that time. This covers resources whose provider
      moved or was renamed, directories from another node, resources in `data_at` that may never have left,
      and reclaimed orphans.

    Until nodes confirm a move:

    - `ran_as`: former IDs on other nodes, where the service may still run.
    - `unconfirmed`: earlier locations that may still have a directory's data, oldest first.
    - `returns`: resources that are moving to another provider.

    Upgrades (`core.resolve.upgrades`, `core.resolve.upgrade_attempts`):

    - `versions`, `earlier`: by container, the version that the image reads and that of unmigrated data.
    - `folders`: a server's data path within each directory, by the directory's original name.
    - `addresses`: for manual upgrades, the node addresses of ports and resources, which the old version keeps
      using while it waits.
    - `upgrades`: each container's latest automatic upgrade.
    - `not_started`: the last deploy confirms that the node lacks the new image. Never stored.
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
    transferring: tuple[str, ...] = ()
    environment: str | None = None
    """None means production."""
    instance_of: str | None = None
    """The module of a named instance."""
    release_images: tuple[str, ...] = ()
    """The digests of the latest images of release jobs, in the order of their first deployment."""
    forwarded_by: tuple[str, ...] | None = None
    """The edge's former nodes that forward to it. Empty keeps their port, whose removal would restart it."""
    former_ports: Mapping[str, Mapping[str, int]] | None = None
    """By the node that the assignment last left, the ports that it had there."""
    kept_images: tuple[str, ...] = ()
    """The images that a registry in the mesh must keep, newest first (`core.resolve.kept_images`)."""
    disposable: bool = False
    """Whether it is a preview. Its orphans carry the same mark."""
    replicas: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    """By the node of each replica, its ports."""
    former_replicas: tuple[str, ...] = ()
    """The IDs of removed replicas that have not confirmed their stop."""
    former_leads: tuple[str, ...] = ()
    """The IDs of earlier leads that have not confirmed that they run no jobs."""
    first_lead: str = ""
    """The ID that the lead had before it first changed (`core.model.lead_alias`)."""
    replacing: Mapping[str, str] = field(default_factory=dict)
    """By directory, the ID under which its node must set an old copy aside (`core.data.old_copies`)."""

    def has_moved(self, requirement: str) -> bool:
        """Return whether the recorded `moved` setting covers `requirement`."""
        return self.moved if isinstance(self.moved, bool) else requirement in self.moved


class Orphan(Struct, frozen=True):
    """Data that no assignment uses any more.

    A `directory` is at the path `where` on `node`. A `resource` belongs to `as_` at the provider `where`.
    `assignment` and `requirement` are the last owner, and `versions` its data versions by container. `gone`
    means that the node confirmed the deletion (`core.data.confirmations`); it is never stored.
    """

    kind: str
    assignment: str
    requirement: str
    node: str
    where: str
    contract: str = ""
    as_: str = ""
    versions: Mapping[str, str] = field(default_factory=dict)
    gone: bool = False
    disposable: bool = False
    name: str = ""
    """As in `Resource`."""

    @property
    def at(self) -> DataOrigin:
        return DataOrigin(self.node, self.where)


class RecordedTransfer(Struct, frozen=True):
    """A transfer without a receipt. `origins` and `targets` are each part's copy before and after it."""

    spec: Transfer
    origins: Mapping[str, Orphan]
    targets: Mapping[str, Orphan]
    forwarded_by: tuple[str, ...] | None = None
    """The edge's `forwarded_by` before this move, which a cancellation restores."""

    @property
    def copies(self) -> tuple[Orphan, ...]:
        return (*self.origins.values(), *self.targets.values())


class PurgedResource(Struct, frozen=True):
    """A purged resource that a backup could bring back. `to` is the ID of its former requirement."""

    contract: str
    as_: str
    to: str
    name: str = ""


class Record(Struct, frozen=True):
    """The recorded state of a mesh, which is empty before the first deploy.

    - `orphans`, `purging`: kept orphans and those listed in purges.yaml, by ID.
    - `next_orphan`: only increases, so IDs are never reused.
    - `holders`: the assignment that holds each seat.
    - `dropped`: nodes whose `allow-drop` has been used (G3).
    - `gitmesh`, `formats`: the release that mesh.yaml named, and the release whose formats the deploy uses;
      both are absent from a 0.1.0 record.
    - `unassigned`: by identity, the state needed to reassign a service (`core.data.unassigned`).
    - `renamed`: the keys of renamed nodes (`core.resolve.node_renames`).
    - `purged`: recently purged resources by provider identity, oldest first.
    - `transfers`, `next_transfer`: the open transfers by ID, and the number of the next one.
    - `restored`: by identity, the last restore request that was consumed.
    - `backups`: by identity, the node key of each backup generation (`core.resolve.backups`).
    - `architectures`: by node key in `backups`, its machine's CPU architecture, if known.
    - `removed_backups`: the state of those identities that have no assignment (`core.data.removed_backups`).
    - `final_points`: by identity, the orphans that await a restore point (`core.resolve.final_points`).
    - `tags`: by `MODULE@DIGEST`, the tag of each image with versioned data (`core.resolve.upgrade_digests`).
    - `overview_free_text`: the setting of mesh.yaml. It changes no declaration, but must be deployed.
    - `copy_ports`: by node and number, the `IDENTITY.REQUIREMENT` of each port that a copy of a replicated
      service ever had (`core.resolve.ports`).
    - `lacks_served_names`: its release did not record `Resource.served` (`repo.conversions.records`). Never
      stored.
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
    backups: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    transfers: Mapping[str, RecordedTransfer] = field(default_factory=dict)
    next_transfer: int = 1
    restored: Mapping[str, int] = field(default_factory=dict)
    removed_backups: Mapping[str, RemovedState] = field(default_factory=dict)
    tags: Mapping[str, str] = field(default_factory=dict)
    overview_free_text: bool = False
    final_points: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    copy_ports: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    architectures: Mapping[str, str] = field(default_factory=dict)
    lacks_served_names: bool = False

    def transfers_of(self, identity: str) -> list[RecordedTransfer]:
        """Return an application's open transfer, if any, followed by its reversal."""
        found = (each for each in self.transfers.values() if each.spec.as_ == identity)
        return sorted(found, key=lambda each: each.spec.undoes)

    def of(self, assignment: str) -> AssignmentRecord:
        """Return the record of `assignment`, or an empty record if it is new."""
        return self.assignments.get(assignment, _EMPTY_ENTRY)

    def replays(self) -> list[tuple[str, LogSelection]]:
        """Return the receiving server and the log of each database that an open restore replays."""
        parts = (
            part for each in self.transfers.values() if not each.spec.cancelled for part in each.spec.parts
        )
        return [(each.target.provider, each.source.log) for each in parts if each.source.log]

    def known_as(self, secret: str) -> str:
        """Return a secret's stable name, which survives moves and renames.

        `gitea@athens.key` becomes `gitea_athens.key`: the identity and the requirement's original name. A
        secret of an unrecorded assignment keeps its ID.
        """
        for receiver, log in self.replays() if is_borrowed_password(secret) else ():
            if secret == borrowed_password_id(receiver, log.server, log.generation):
                return f"{log.server}.{PASSWORD_PREFIX}{log.generation}"
        assignment, _, rest = secret.partition(".")
        entry, (name, *field_) = self.assignments.get(assignment), rest.split(".")
        return secret if entry is None else ".".join([entry.as_, entry.was.get(name, name), *field_])


_EMPTY_ENTRY = AssignmentRecord(as_="")
EMPTY = Record()


def to_json(record: Record, mesh: str) -> dict[str, Json]:
    """Encode the record for the deploy branch. `mesh` is the mesh's ID."""
    return {"mesh": mesh, "assignments": {}, **encode_document(record)}


def from_json(value: Json) -> Record:
    """Decode a record from the deploy branch, or raise `DecodeError`."""
    if not isinstance(value, dict) or not {"mesh", "assignments"} <= value.keys():
        raise DecodeError("record: expected v, mesh and assignments")
    return decode_document(Record, {key: each for key, each in value.items() if key != "mesh"}, "record")
