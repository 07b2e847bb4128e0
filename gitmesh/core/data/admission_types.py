"""The inputs and results of admission: expectations, observations, decisions and state updates."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from typing import Generic, TypeVar

from msgspec import Struct

from gitmesh.core.data.marker import AwaitedContent, ExpectedContent, FreshStart, Marker, OnMount

_Why = TypeVar("_Why")


class DataWait(Struct, frozen=True):
    """What a node remembers while it waits for a directory's data."""

    since: int | None = None
    source: str | None = None
    """The location on this node from which the data must come."""
    vouched: bool = False
    """Whether an operator has confirmed that the unmarked content is the data."""
    upgrade_target: str | None = None
    """The full path of a manual upgrade's target. Once the marker is there, the source cannot start."""


class StoredState(Struct, frozen=True):
    """The node's state files for one directory."""

    content: ExpectedContent = None
    wait: DataWait = DataWait()


class ExpectedDirectory(Struct, frozen=True, kw_only=True):
    """What the declaration and the node's own state specify for one directory."""

    location: str
    marker: Marker | None
    subs: tuple[str, ...]
    stored: Mapping[str, StoredState]
    """The state of the directory and its subdirectories, by `Marker.directory`."""
    siblings: frozenset[str]
    """The marker names of all the assignment's directories."""
    applied_at: str | None
    """The location at the last apply."""
    created: frozenset[str]
    """The locations of the directory and its subdirectories at the last apply."""
    new_location: bool
    """Whether no applied assignment uses the location, even under an earlier name."""
    source: str | None
    """The source of a move that no commit has confirmed yet."""
    remote: bool
    """Whether `source` is on another node."""
    source_lost: bool
    """Whether the source node is revoked, so that any backup is acceptable."""
    previous: str | None
    """The previous location on this node, according to the declaration."""
    moved: bool
    """Whether a commit confirms a move from another node."""
    min_moves: int
    """The lowest `Marker.moves` of a current copy."""
    needs_upgrade: bool
    """Whether the image cannot read the files at the source."""
    markers_optional: bool
    """Whether the data may come from a 0.1.0 node, which wrote no markers."""


class ReadFailure(Struct, frozen=True):
    """A failed observation. It affects only decisions that need the value."""

    error: Exception


class UnfinishedCopy(Struct, frozen=True):
    """A manual copy that is still being written, or that was interrupted at a path."""

    interrupted_at: str | None = None


class ObservedFolder(Struct, frozen=True, kw_only=True):
    """The facts about one location."""

    exists: bool | ReadFailure
    marker: Marker | ReadFailure | None
    has_content: bool | ReadFailure
    has_entries: bool | ReadFailure
    """Like `has_content`, but empty declared subdirectories count too."""
    mount: str | ReadFailure
    own_disk: bool | ReadFailure = False
    """Whether a subdirectory is on a different disk than its directory."""
    is_target: bool = False
    """Whether this is the declared location, possibly through a link or bind mount."""
    system_files: bool | ReadFailure = False
    in_use: bool = False
    """Whether a running container has this very folder mounted."""
    nested_copy: str | ReadFailure | None = None
    unfinished: UnfinishedCopy | ReadFailure | None = None


class FormerWriter(Enum):
    """The state of the service on the node that it moved from."""

    STOPPED = auto()
    UNKNOWN = auto()
    RUNNING = auto()


class ObservedDirectory(Struct, frozen=True):
    """The directory, its subdirectories and its possible sources, by location."""

    folders: Mapping[str, ObservedFolder]
    former_writer: FormerWriter
    now: int


class SaveExpectation(Struct, frozen=True):
    dataset: Marker
    content: AwaitedContent | FreshStart | OnMount


class SaveWait(Struct, frozen=True):
    """Write only the fields that changed, because operators and the boot guard write these files too."""

    dataset: Marker
    before: DataWait
    after: DataWait


class DropState(Struct, frozen=True):
    dataset: Marker


class SetMarker(Struct, frozen=True):
    """Write or remove a marker. An `optional` change is skipped if the disk denies permission."""

    location: str
    marker: Marker | None
    optional: bool = False


class AcceptData(Struct, frozen=True):
    """Write the marker and expect it from now on."""

    location: str
    marker: Marker


StateUpdate = SaveExpectation | SaveWait | DropState | SetMarker | AcceptData


class DirectoryReason(Enum):
    """Why a service cannot start on a directory."""

    VANISHED = auto()
    NOT_MOUNTED = auto()
    MISSING = auto()
    FOREIGN = auto()
    NO_MARKER = auto()
    OLD_GENERATION = auto()
    # Moves
    WRITER_NOT_STOPPED = auto()
    ON_OTHER_NODE = auto()
    AT_OLD_LOCATION = auto()
    TARGET_OCCUPIED = auto()
    OUTDATED_COPY = auto()
    OUTDATED_LOCAL_COPY = auto()
    NESTED_COPY = auto()
    COPY_RUNNING = auto()
    COPY_INTERRUPTED = auto()
    # Manual upgrades
    UPGRADE_PENDING = auto()
    UPGRADE_REQUIRED = auto()
    UPGRADE_NOT_LOADED = auto()
    UPGRADE_UNCONFIRMED = auto()


class DirectoryProblem(Struct, frozen=True, kw_only=True):
    """A reason with the facts needed to explain it."""

    reason: DirectoryReason
    location: str
    wanted: Marker | None
    found: Marker | None
    state: StoredState
    path: str
    """The data's other location, or the file at which a copy was interrupted."""


class Start(Struct, frozen=True):
    """The service may start. Apply `updates`, create the directory, then apply `once_created`."""

    updates: tuple[StateUpdate, ...] = ()
    once_created: tuple[StateUpdate, ...] = ()
    repaired: tuple[str, ...] = ()
    """Locations whose marker had been deleted."""


class Hold(Struct, Generic[_Why], frozen=True):
    """Nothing may start, but running containers continue."""

    why: _Why
    updates: tuple[StateUpdate, ...] = ()


class Stop(Struct, Generic[_Why], frozen=True):
    """Running containers must stop too, because their writes would be lost."""

    why: _Why
    updates: tuple[StateUpdate, ...] = ()


DirectoryDecision = Start | Hold[DirectoryProblem | ReadFailure] | Stop[DirectoryProblem | ReadFailure]
