"""Continuous backups: a PostgreSQL server's write-ahead log in restic (docs/reference/backups.md).

Each generation of a server has a second repository (`log_identity`) with two kinds of snapshots:

- A *base* is the file `BASE_FILE`, the output of `pg_basebackup` without any log. It counts only once a log
  snapshot names it.
- A *log snapshot* has consecutive segments under their usual names. If the last is incomplete, it has the
  suffix `PARTIAL`, may be in any folder, and must be padded with zeros. Each snapshot repeats the segments of
  the previous one until the *batch* is full, and names the last snapshot of each earlier batch. Where batches
  overlap, the later one counts.
- From format 0.7.0, the incomplete segment may instead be a folder with the suffix `PIECES`, whose files are
  joined in the order of their names.

Positions are byte offsets in the log (LSNs), and times are Unix seconds.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from urllib.parse import quote, unquote

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.snapshot_tags import short_id, tag_values

SLOT = "gitmesh_backup"
SLOT_LIMIT = "max_slot_wal_keep_size"
BASE_FILE = "base.tar"
BASE_TAG = "base"
PARTIAL = ".partial"
PIECES = ".pieces"
UNSAVED_SECONDS = 300
"""How long writes may stay unsaved before that is a failure."""


class LogSpec(Struct, frozen=True, kw_only=True):
    """A covered server. `container` is its name in the assignment, and `contract` that of its provision."""

    container: str
    contract: str
    passwords: tuple[str, ...]
    """The secret ID of each generation's repository password, oldest first. Only the last is written to."""


class LogBase(Struct, frozen=True, kw_only=True):
    """The base in the snapshot `id`, of the cluster with the system identifier `system`.

    Replay begins at `start`, and the data is consistent at `end` at the latest. `end` may be inside a record.
    Every commit before `end` is older than `time`, the first second that this base can restore.
    """

    id: str
    system: str
    timeline: int
    segment_size: int
    start: int
    end: int
    time: int
    size: int = 0
    image: str = ""
    superuser: str = "postgres"
    settings: Mapping[str, str] = field(default_factory=dict)
    """The server's settings that a replay must repeat. Its command line is not in the base."""

    def segment_name(self, position: int) -> str:
        """Return the name of the segment that contains the byte at `position`."""
        high, low = divmod(position, 1 << 32)
        return f"{self.timeline:08X}{high:08X}{low // self.segment_size:08X}"

    def segment_start(self, position: int) -> int:
        return position - position % self.segment_size


class LogSnapshot(Struct, frozen=True, kw_only=True):
    """One complete history: `base`, the `earlier` batches, and the log from `start` to `end` in `id`.

    It has every write that was acknowledged by `time`. `end` may be inside a record.
    """

    id: str = ""
    sequence: int
    """The order within the repository, which does not depend on a clock."""
    base: LogBase
    start: int
    end: int
    time: int
    earlier: tuple[str, ...] = ()
    digest: str = ""
    """A hash of the last segment up to `end`, which shows whether a data directory continues this history."""
    is_full: bool = False
    """Whether this is the last snapshot of its batch."""
    unlogged: tuple[str, ...] = ()
    """As in `LogStatus`. A recovery may have no report."""
    later_images: tuple[str, ...] = ()
    """The images that the server was given after its base, oldest first."""

    @property
    def next_start(self) -> int:
        """Return the start of the following snapshot, from which the server must keep its log."""
        return self.base.segment_start(self.end - 1) if self.is_full else self.start

    @property
    def batches(self) -> tuple[str, ...]:
        """Return the snapshots with this history's segments, oldest first."""
        return (*self.earlier, self.id)

    def to_tags(self) -> list[str]:
        """Return the restic options that describe this snapshot, so that a listing needs no downloads.

        Full IDs have tags of their own, and the JSON has only short ones.
        """
        base, earlier = replace(self.base, id=short_id(self.base.id)), tuple(map(short_id, self.earlier))
        document = codec.encode(replace(self, id="", base=base, earlier=earlier, later_images=()))
        # restic splits tags at commas and quotes.
        text = quote(json.dumps(document, separators=(",", ":")), safe="{}[]:/@")
        tags = [f"log={text}", f"base={self.base.id}", *(f"earlier={each}" for each in self.earlier)]
        tags += (f"image={each}" for each in self.later_images)
        return [f"--tag={each}" for each in tags]

    @classmethod
    def from_tags(cls, id_: str, tags: Sequence[str]) -> LogSnapshot | None:
        """Return None for anything but a log snapshot. One from 0.6.0 names the others by short IDs."""
        try:
            [text] = tag_values(tags, "log")
            found = codec.decode(cls, json.loads(unquote(text)))
            [base_id] = tag_values(tags, "base") or [found.base.id]
        except (ValueError, codec.DecodeError):
            return None
        earlier = tuple(tag_values(tags, "earlier")) or found.earlier
        base, images = replace(found.base, id=base_id), tuple(tag_values(tags, "image"))
        return replace(found, id=id_, base=base, earlier=earlier, later_images=images)


class LogSpan(Struct, frozen=True, kw_only=True):
    """Every second from `start` to `end` is restorable. In a report, the span that still grows has no end."""

    generation: int = 0
    start: int
    end: int | None = None


class LogState(StrEnum):
    """The state of a server's continuous backup."""

    STARTING = "starting"
    """It needs a base, at first or after a gap. New writes are not restorable yet."""
    SAVING = "saving"
    FAILING = "failing"
    """Writes have been unsaved for `UNSAVED_SECONDS`, or a first base has made no progress for as long."""
    STOPPED = "stopped"
    """The server is stopped, and all its writes are saved."""
    UNCOVERED = "uncovered"


class LogStatus(Struct, frozen=True, kw_only=True):
    """The reported continuous backup of one server. Uploads do not change it. Times are 0 for never."""

    state: LogState
    spans: tuple[LogSpan, ...] = ()
    """Oldest first. The times between them are gaps."""
    unsaved_since: int = 0
    """Set while starting or failing. While saving, it is the last saved second if an upload is late."""
    cause: str = ""
    """A `BackupCause`, while failing."""
    message: str = ""
    """Why it is failing, not covered, or starting again."""
    replayed: int = 0
    """When the weekly replay last succeeded."""
    unlogged: tuple[str, ...] = ()
    """The databases with unlogged tables, which a replay leaves empty."""
    lacks: tuple[str, ...] | None = None
    """The databases (MODULE.REQUIREMENT) with no upload since their move or restore."""


def log_identity(identity: str) -> str:
    """Return the identity that names a server's log repositories and its job. No identity has a hyphen."""
    return f"{identity}-log"


def format_position(position: int) -> str:
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


def parse_position(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def longest_histories(snapshots: Iterable[LogSnapshot]) -> list[LogSnapshot]:
    """Return the last snapshot of each base in one repository, oldest first. It contains all the others."""
    last = {each.base.id: each for each in sorted(snapshots, key=lambda each: each.sequence)}
    return sorted(last.values(), key=lambda each: each.sequence)


def restorable_spans(snapshots: Iterable[LogSnapshot], generation: int = 0) -> list[LogSpan]:
    """Return the spans of one repository's snapshots, oldest first."""
    spans: tuple[LogSpan, ...] = ()
    for each in sorted(longest_histories(snapshots), key=lambda each: each.base.time):
        spans = with_history(spans, each, generation)
    return list(spans)


def with_history(spans: tuple[LogSpan, ...], history: LogSnapshot, generation: int) -> tuple[LogSpan, ...]:
    """Return `spans` with the seconds of a history that starts no earlier than the last of them."""
    start = history.base.time
    if spans and start <= (end := spans[-1].end or 0):
        return (*spans[:-1], replace(spans[-1], end=max(end, history.time)))
    if start > history.time:
        return spans
    return (*spans, LogSpan(generation=generation, start=start, end=history.time))


def select_history(snapshots: Iterable[LogSnapshot], at: int | None = None) -> LogSnapshot | None:
    """Return the shortest history that contains the time `at`, or None if it is outside all spans.

    Without `at`, return the history with the last saved write.
    """
    if at is None:
        return max(snapshots, key=lambda each: each.sequence, default=None)
    covering = (each for each in snapshots if each.base.time <= at <= each.time)
    return min(covering, key=lambda each: (-each.base.time, each.sequence), default=None)


def replay_images(snapshots: Iterable[LogSnapshot], base: LogBase) -> list[str]:
    """Return the images that may have written the log of `base`: its own, and then the newest first."""
    histories = (each for each in longest_histories(snapshots) if each.base.id == base.id)
    return [base.image, *(image for each in histories for image in reversed(each.later_images))]


def needed_snapshots(snapshots: Iterable[LogSnapshot], since: int) -> set[str]:
    """Return the IDs of the bases and log snapshots that keep every second from `since` restorable."""
    histories = [each for each in longest_histories(snapshots) if each.time >= since]
    return {id_ for each in histories for id_ in (each.base.id, *each.batches)}
