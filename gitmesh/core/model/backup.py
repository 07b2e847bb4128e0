"""Backup settings, a node's backup declaration, and restore points (docs/reference/backups.md)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from enum import StrEnum

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.transfer import Participant
from gitmesh.core.model.wal import LogSpec, LogStatus

CREDENTIAL = "backup-storage"
"""The handed secret that opens the storage: `USER:PASSWORD`, or an SSH private key for SFTP."""
DAY = 86400
BACKUP_PURGE_PREFIX = "backups."
PASSWORD_PREFIX = "mesh-backup-"  # noqa: S105 - the start of a secret's name
_BORROWED_PREFIX = f"{PASSWORD_PREFIX}of-"
REMOVAL = "removal"
"""The reason of a removed application's final restore point."""
BEFORE_RELEASE = "release"
"""The reason of a restore point that was taken before release jobs."""
AT_STOP = "stop"
"""The reason of the restore point with a stopped service's last writes."""
WHOLE = "."
"""The path that stands for all of a directory or bucket."""


class Retention(Struct, frozen=True):
    """How many days, weeks and months keep their newest restore point."""

    daily: int = 7
    weekly: int = 5
    monthly: int = 12


class BackupSettings(Struct, frozen=True):
    """The `backup` section of mesh.yaml."""

    url: str
    host_key: str = ""
    schedule: str = "02:00"
    keep: Retention = Retention()
    exclude: tuple[str, ...] = ()
    append_only: bool = False
    max_pause: str = "30s"
    schedules: Mapping[str, str] = field(default_factory=dict)
    """Exceptions to `schedule`, by module or assignment ID."""
    before_release: tuple[str, ...] = ()
    """The services that take a restore point before their release jobs."""
    bandwidth: str = ""
    verify_budget: str = "20GB"
    s3_region: str = ""
    s3_lookup: str = ""
    continuous: str = ""
    """For how many days every second of a PostgreSQL server stays restorable, as in `7d`."""

    @property
    def continuous_seconds(self) -> int:
        return int(self.continuous.removesuffix("d") or 0) * DAY

    @property
    def bytes_per_second(self) -> int:
        """Return a node's bandwidth limit, or 0 for none."""
        return _to_bytes(self.bandwidth) if self.bandwidth else 0

    @property
    def verify_bytes(self) -> int:
        return _to_bytes(self.verify_budget)


def _to_bytes(amount: str) -> int:
    """Convert a validated size or rate, such as `5GB`, `1.5 GiB` or `20Mbit/s`."""
    number, prefix, unit = re.split("([kKMGT])", amount)
    base = 1024 if unit.startswith("i") else 1000
    value = float(number) * base ** ("KMGT".index(prefix.upper()) + 1)
    return int(value if "B" in unit else value / 8)


class DumpSpec(Struct, frozen=True, kw_only=True):
    """A database to dump with the client in its provider's `image`. `password` is a secret ID.

    `name` is the consumer's identity. With the engine `s3`, this is a bucket, which needs no image.
    """

    engine: str
    provider: str
    image: str
    address: str
    port: int
    name: str
    password: str
    reader: Participant | None = None
    """If the provider is stopped, the consumer's node, whose report can request a dump."""
    resource: str = ""
    """The name on the server, if it differs from the identity."""

    @property
    def database(self) -> str:
        """Return the database's name. A bucket has its `dns_label`."""
        return self.resource or self.name


class BackupSet(Struct, frozen=True, kw_only=True):
    """The contents of one application's restore points. Mappings are keyed by requirement."""

    passwords: tuple[str, ...]
    """The secret ID of each generation's repository password, oldest first. Only the last is written to."""
    directories: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The directories to save, each with its exclusion patterns."""
    databases: Mapping[str, DumpSpec] = field(default_factory=dict)
    keys: Mapping[str, str] = field(default_factory=dict)
    """The IDs of the secrets that the data depends on."""
    scheduled: bool = True
    """False for an SQL or S3 server, whose databases or buckets are saved with their applications."""
    live: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The paths in directories and buckets that are safe to copy while the application runs."""
    schedule: str = ""
    """The application's own schedule, if it has one."""
    before_release: bool = False
    """Whether its release jobs wait for a restore point."""


class RemovedState(StrEnum):
    """The state of a removed application's backups."""

    SAVING = "saving"
    """Only in declarations: kept, and its former node may still add the final point."""
    KEPT = "kept"
    PURGING = "purging"
    PURGED = "purged"


class FinalSpec(Struct, frozen=True):
    """The `request` for the final point of the removed `assignment`.

    `databases` are those whose server is still assigned. They name no password: the node has kept its own.
    """

    assignment: str
    request: str
    databases: Mapping[str, DumpSpec] = field(default_factory=dict)


class BackupSpec(Struct, frozen=True, kw_only=True):
    """A node's part in the mesh's backups. `credential` is the ID of the storage secret."""

    settings: BackupSettings
    credential: str
    sets: Mapping[str, BackupSet] = field(default_factory=dict)
    """Keyed by assignment ID."""
    served: tuple[DumpSpec, ...] = ()
    """The databases on this node that need a dump login."""
    uncovered: Mapping[str, str] = field(default_factory=dict)
    """Why data is in no backup, by requirement ID."""
    removed: Mapping[str, RemovedState] = field(default_factory=dict)
    """On the vault's node, the removed applications by identity."""
    final: Mapping[str, FinalSpec] = field(default_factory=dict)
    """The final points that this node must take, by identity."""
    kept_logins: tuple[str, ...] = ()
    """The databases on this node whose dump login stays unchanged for a final point."""
    served_final: tuple[FinalSpec, ...] = ()
    """The final points that need a stopped server on this node, with only those databases."""
    logs: Mapping[str, LogSpec] = field(default_factory=dict)
    """The servers on this node whose log is saved continuously, by assignment ID."""
    borrowed: tuple[str, ...] = ()
    """The secret IDs that open the logs of unassigned servers, for a replay on this node."""
    without_log: Mapping[str, str] = field(default_factory=dict)
    """Why `continuous` does not cover the node's other database servers."""

    def readers(self) -> Iterator[tuple[str, str, Participant]]:
        """Yield each stopped server on this node with the name and keys of a node that may request it."""
        dumps = [(each.password, each) for each in self.served]
        dumps += [(each.assignment, dump) for each in self.served_final for dump in each.databases.values()]
        return ((dump.provider, node_of(owner), dump.reader) for owner, dump in dumps if dump.reader)

    def for_set(self, name: str) -> BackupSpec:
        """Return this declaration with the schedule that applies to the set `name`."""
        own = self.sets[name].schedule if name in self.sets else ""
        return replace(self, settings=replace(self.settings, schedule=own)) if own else self

    @property
    def secrets(self) -> set[str]:
        """Return the IDs of the secrets that the node needs only for backups."""
        dumps = [*self.served, *(dump for each in self.sets.values() for dump in each.databases.values())]
        passwords = (password for each in self.sets.values() for password in each.passwords)
        return {self.credential, *passwords, *self.borrowed, *(each.password for each in dumps)}


class SavedDump(Struct, frozen=True, kw_only=True):
    """A plain SQL dump of the identity `name`'s database, at `path` in the restore point's snapshot."""

    engine: str
    image: str
    name: str
    path: str
    tables: int
    preload: str = ""
    """PostgreSQL's `shared_preload_libraries`, without which some extensions do not load."""
    connection_limit: int = 0
    """The limit of the service's login, which the dump lacks, or 0. Format 0.5.0 added it."""


class SavedBucket(Struct, frozen=True):
    """The bucket of the identity `name`: the folder `path` in `snapshot`, with `files` files of `size` bytes.

    Before format 0.4.0, those fields are empty and `path` is a ZIP archive next to the manifest.
    """

    name: str
    path: str
    objects: int
    snapshot: str = ""
    size: int = 0
    files: int = 0


class PartSize(Struct, frozen=True, order=True):
    """The restored bytes of the requirement `name`, and its number of regular files."""

    name: str
    size: int
    files: int = 0


class Manifest(Struct, frozen=True, kw_only=True):
    """`manifest.json` of a restore point. Mappings are keyed by requirement, and `images` by container.

    `directories` are paths in the snapshots that `sources` names, with `file_count` regular files in all.
    Each of `keys` is the file `keys/NAME` next to the manifest. Format 0.4.0 added the fields after `was`.
    """

    assignment: str
    commit: str
    images: Mapping[str, str] = field(default_factory=dict)
    files: str = ""
    file_count: int = 0
    directories: Mapping[str, str] = field(default_factory=dict)
    databases: Mapping[str, SavedDump] = field(default_factory=dict)
    buckets: Mapping[str, SavedBucket] = field(default_factory=dict)
    keys: tuple[str, ...] = ()
    was: Mapping[str, str] = field(default_factory=dict)
    """The original names of renamed directory requirements."""
    snapshots: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The snapshots of each directory that is not only in `files`."""
    parts: tuple[PartSize, ...] = ()
    fallback: bool = False

    def sources(self, name: str, point: str) -> list[tuple[str, str]]:
        """Return the (snapshot, path) pairs of a requirement. `point` is the snapshot with this manifest.

        A directory is the union of its pairs, which have the same path and no file in common.
        """
        if name in self.directories:
            return [(each, self.directories[name]) for each in self.snapshots.get(name, (self.files,))]
        if bucket := self.buckets.get(name):
            return [(bucket.snapshot or point, bucket.path)]
        return [(point, self.databases[name].path)]


class Point(Struct, frozen=True, order=True, kw_only=True):
    """A restore point. Points sort by generation first, so a former node cannot add the newest one.

    `id` is the snapshot with the manifest, and `files` the one with the directories. These are short IDs for
    people, except that two points never share an `id`. `size` is the restored size in bytes.
    `reason` is `schedule`, `manual`, `upgrade`, `release`, `restore` or `removal`.
    Format 0.4.0 added the fields after `commit`, which are None when unused so that reports omit them.
    """

    generation: int
    time: int
    id: str
    files: str = ""
    size: int = 0
    reason: str = "schedule"
    commit: str = ""
    needs: tuple[str, ...] | None = None
    """The point's snapshots besides `id` and `files`."""
    fallback: bool | None = None
    """Whether data that needs a pause was saved without one, so that it may be inconsistent."""


class BackupProgress(Struct, frozen=True):
    """The bytes that a running task has processed in its current step. `total` is 0 if unknown."""

    task: str
    done: int
    total: int


class BackupStatus(Struct, frozen=True, kw_only=True):
    """The reported backups of one application. `points` is oldest first; times are 0 for never."""

    points: tuple[Point, ...] = ()
    due: int = 0
    """When the next scheduled backup starts; 0 for a set without a schedule."""
    verified: int = 0
    read_only: bool = False
    """Whether the last verification restored less than the whole point, for lack of space or budget."""
    progress: BackupProgress | None = None
    removed: str | None = None
    """The last assignment ID of a removed application, which is reported under its identity."""
    awaits_final: bool | None = None
    """Whether a removed application's final point may be missing from `points`."""
    unlisted: bool | None = None
    """Whether `points` is empty only because the node has yet to list the storage. Format 0.8.0 added it."""


class FinalStatus(Struct, frozen=True):
    """A node's answer to a `FinalSpec`. If it is not `pending` and has no `point`, it had nothing to save."""

    assignment: str
    request: str
    pending: bool
    point: Point | None = None


class BackupReport(Struct, frozen=True):
    """A node's backups by assignment ID, and why other data has none."""

    sets: Mapping[str, BackupStatus] = field(default_factory=dict)
    uncovered: Mapping[str, str] = field(default_factory=dict)
    final: Mapping[str, FinalStatus] | None = None
    """The final points of removed applications, by identity."""
    requests: tuple[str, ...] | None = None
    """The stopped servers that a running or imminent backup needs."""
    logs: Mapping[str, LogStatus] | None = None
    """The continuous backups of the node's database servers, by assignment ID."""


def dump_login(identity: str) -> str:
    """Return the login that dumps the data of `identity`. No identity has a hyphen, so it is free."""
    return f"gitmesh-backup-{identity}"


def borrowed_password_id(receiver: str, identity: str, generation: int) -> str:
    """Return the ID under which the server `receiver` holds a backup password of an unassigned server."""
    return f"{receiver}.{_BORROWED_PREFIX}{generation}-{identity.replace('_', '-')}"


def is_backup_password(secret: str) -> bool:
    return secret.partition(".")[2].startswith((PASSWORD_PREFIX, "mesh-dump-"))


def is_borrowed_password(secret: str) -> bool:
    return secret.partition(".")[2].startswith(_BORROWED_PREFIX)


def backup_purge_id(identity: str) -> str:
    """Return the purges.yaml entry for an application's backups. Its file name cannot have an underscore."""
    return BACKUP_PURGE_PREFIX + identity.replace("_", "-")


def saved_fact(request: str) -> str:
    """Return the `confirmed` entry that ends the request for a final point."""
    return f"{request}:saved"


def hand_command(name: str) -> str:
    """Return the command that replaces a supplied secret."""
    return "gitmesh backup enable URL --storage-key FILE" if name == CREDENTIAL else f"gitmesh hand {name}"
