"""Datasets, their states and the events that change them. `transitions.advance` connects the three.

A dataset is the persistent data of one requirement. docs/concepts/data-safety.md has the table of states.
"""

from __future__ import annotations

from enum import Enum, auto

from msgspec import Struct

from gitmesh.core.model.record import Arrival, DataOrigin, ProviderReturn


class DatasetKind(Enum):
    DIRECTORY = auto()
    RESOURCE = auto()
    """A database, or anything else that a provider creates for one consumer."""


# --- states -----------------------------------------------------------------------------------------


class Active(Struct, frozen=True):
    """The data is at the dataset's location, or will be created there."""


class Moving(Struct, frozen=True):
    """The data is still at `source`. `former` lists locations that are not released yet, oldest first."""

    source: DataOrigin
    former: tuple[DataOrigin, ...] = ()


class Claimed(Struct, frozen=True):
    """A commit ended the move, but no node has confirmed it, so the data may be at a `former` location."""

    former: tuple[DataOrigin, ...]


class Transferring(Struct, frozen=True):
    """The nodes are delivering the data. The `former` provider keeps serving until the receipt."""

    former: tuple[DataOrigin, ...] = ()


class Orphaned(Struct, frozen=True):
    """No assignment uses this copy. It is kept until it is purged."""


class Purging(Struct, frozen=True):
    """The node has been asked to delete this copy."""


class Purged(Struct, frozen=True):
    """The node has deleted this copy, or can no longer be asked about it."""


DatasetState = Active | Moving | Claimed | Transferring | Orphaned | Purging | Purged


class Dataset(Struct, frozen=True):
    """A directory or a resource. A location is a node with a path or a provider's ID."""

    kind: DatasetKind
    at: DataOrigin | None = None
    """Where the service expects the data, or None if the dataset has no location on its node yet."""
    state: DatasetState = Active()
    generation: int = 0
    """How often `fresh` restarted the dataset."""
    expected: int | None = None
    """The generation that must already exist, for nodes that cannot know this from their own history."""
    arrival: Arrival | None = None
    stamp: ProviderReturn | None = None
    is_fresh: bool = False
    """Whether the assignment's `fresh` has been applied. It applies only once."""
    needs_migration: bool = False
    """Whether the data at the source has a version that the image cannot read."""

    @property
    def source(self) -> DataOrigin | None:
        """Return the location that the data must be copied from, if it is moving."""
        return self.state.source if isinstance(self.state, Moving) else None

    @property
    def former(self) -> tuple[DataOrigin, ...]:
        return self.state.former if isinstance(self.state, Moving | Claimed | Transferring) else ()

    @property
    def is_local_move(self) -> bool:
        """Return whether a directory only changes its path, which its node confirms without `moved`."""
        same_node = self.source is not None and self.at is not None and self.source.node == self.at.node
        return self.kind is DatasetKind.DIRECTORY and same_node and not self.needs_migration

    @property
    def must_exist(self) -> bool:
        """Return whether a node that finds no data must wait instead of starting empty."""
        return self.source is None and self.expected == self.generation

    @property
    def is_claimed_copy(self) -> bool:
        """Return whether a resource is said to be copied, but its consumer has not worked with it yet."""
        return isinstance(self.state, Claimed) and not self.is_fresh

    @property
    def may_not_have_left(self) -> bool:
        """Return whether a resource is moving back after a `moved` that may have been premature."""
        return self.source is not None and self.expected is not None

    @property
    def possible_holders(self) -> tuple[DataOrigin, ...]:
        """Return the current and the other provider if either may have a resource's data, otherwise ()."""
        if self.at is None or not (self.is_claimed_copy or self.may_not_have_left):
            return ()
        return self.at, self.source or self.former[-1]


# --- events -----------------------------------------------------------------------------------------


class Locate(Struct, frozen=True):
    """A commit assigns the dataset to the location `to`, which may be unchanged."""

    to: DataOrigin
    renamed: bool = False
    """Whether the assignment that stores the data has a new ID, under which its node knows no history."""
    has_content: bool = True
    """False for a resource that a new provider can simply create again, such as a route."""


class LeaveNode(Struct, frozen=True):
    """The assignment is removed from its node, by a move or an unassign."""


class MarkMoved(Struct, frozen=True):
    """A commit states with `moved` that an operator has copied the data."""


class MarkFresh(Struct, frozen=True):
    """A commit asks with `fresh` for an empty start."""


class NodeConfirms(Struct, frozen=True):
    """The node reports that the service works at the new location, or that a purge is complete."""


class StartTransfer(Struct, frozen=True):
    """An automatic transfer takes over the dataset's move, upgrade or restore."""


class EndTransfer(Struct, frozen=True):
    """A transfer has ended with the data at `holder`. `stamp` identifies a manual copy, if one is needed."""

    holder: DataOrigin
    stamp: str


class RequestPurge(Struct, frozen=True):
    """purges.yaml lists the copy."""


class WithdrawPurge(Struct, frozen=True):
    """purges.yaml does not list the copy. `traceable` means that its deletion would have been confirmed."""

    traceable: bool


DatasetEvent = (
    Locate
    | LeaveNode
    | MarkMoved
    | MarkFresh
    | NodeConfirms
    | StartTransfer
    | EndTransfer
    | RequestPurge
    | WithdrawPurge
)
