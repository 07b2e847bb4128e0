"""The dataset state machine (G8, D5, D9)."""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.data.dataset import (
    Active,
    Claimed,
    Dataset,
    DatasetEvent,
    DatasetKind,
    DatasetState,
    EndTransfer,
    LeaveNode,
    Locate,
    MarkFresh,
    MarkMoved,
    Moving,
    NodeConfirms,
    Orphaned,
    Purged,
    Purging,
    RequestPurge,
    StartTransfer,
    Transferring,
    WithdrawPurge,
)
from gitmesh.core.model.record import Arrival, DataOrigin, ProviderReturn


def advance(dataset: Dataset, event: DatasetEvent) -> Dataset:
    """Return the dataset after `event`. An event that does not apply to its state changes nothing.

    Every commit has a next state, so that one run of `core.resolve.checks.move_checks` reports all refusals.
    """
    match dataset.state, event:
        case Orphaned() | Purging() | Purged(), _:
            return replace(dataset, state=_advance_orphan(dataset.state, event))
        case _, StartTransfer():
            former = dataset.former if dataset.kind is DatasetKind.RESOURCE else ()
            return replace(dataset, state=Transferring(former), expected=dataset.generation, stamp=None)
        # A `fresh` during the transfer has already given up the data.
        case state, EndTransfer(holder, stamp) if isinstance(state, Transferring) or not dataset.is_fresh:
            return _end_transfer(dataset, holder, stamp)
        case Transferring(), Locate(to) if to == dataset.at:
            return dataset
        case Transferring(), NodeConfirms():
            return dataset
    if dataset.kind is DatasetKind.DIRECTORY:
        return _advance_directory(dataset, event)
    return _advance_resource(dataset, event)


def starts_move(dataset: Dataset, event: Locate) -> bool:
    """Return whether `event` gives existing data a new destination."""
    if dataset.at == event.to:
        return False
    if dataset.kind is DatasetKind.DIRECTORY:
        return (dataset.at or dataset.source) is not None
    return advance(dataset, event).source is not None


def _advance_orphan(state: DatasetState, event: DatasetEvent) -> DatasetState:
    match state, event:
        case _, RequestPurge():
            return Purging()
        case Purging(), NodeConfirms():
            return Purged()
        case Purging(), WithdrawPurge(traceable):
            return Orphaned() if traceable else Purged()
    return state


def _advance_directory(dataset: Dataset, event: DatasetEvent) -> Dataset:
    match dataset.state, event:
        case _, Locate() as locate:
            return _locate_directory(dataset, locate)
        case _, LeaveNode():
            # The node can no longer confirm a local move, so the data may be at either path.
            left = advance(dataset, MarkMoved()) if dataset.is_local_move else dataset
            return replace(left, at=None, state=state_of(left.source or left.at, left.former))
        case Moving(source, former), MarkMoved():
            return replace(dataset, state=Claimed(_append(former, source)), arrival=_arrival(dataset, source))
        case _, MarkFresh() if not dataset.is_fresh:
            return _restart(dataset, Active())
        case _, NodeConfirms():
            return replace(dataset, state=state_of(None if dataset.is_local_move else dataset.source, ()))
    return dataset


def _advance_resource(dataset: Dataset, event: DatasetEvent) -> Dataset:
    match dataset.state, event:
        case _, Locate() as locate:
            return _locate_resource(dataset, locate)
        case Moving(_, former), MarkMoved():
            return replace(dataset, state=state_of(None, former), expected=None)
        case _, MarkFresh() if not dataset.is_fresh:
            # The previous provider keeps serving until the consumer works with the new one.
            return _restart(dataset, state_of(None, dataset.former))
        case Claimed(), NodeConfirms():
            return replace(dataset, state=Active(), stamp=None)
    return dataset


def _end_transfer(dataset: Dataset, holder: DataOrigin, stamp: str) -> Dataset:
    """Return the dataset as active if `holder` is its location, and otherwise as awaiting a manual copy."""
    at = dataset.at or holder
    if (at.node, at.location.rstrip("/")) == (holder.node, holder.location.rstrip("/")):
        return replace(dataset, state=Active(), expected=dataset.generation, stamp=None)
    if dataset.kind is DatasetKind.DIRECTORY:
        return replace(dataset, state=Moving(holder))
    return replace(
        dataset, state=Moving(holder, (holder,)), expected=None, stamp=ProviderReturn(at.location, stamp)
    )


def _locate_directory(dataset: Dataset, event: Locate) -> Dataset:
    last = dataset.at or event.to
    source, former = dataset.source or last, dataset.former
    if source == event.to and event.renamed:
        # The move was reverted, but the service may have started at the last path under its other ID.
        source = last
    if dataset.is_local_move and last != event.to:
        former = _append(former, last)
    # The new node may never see a deploy in which the directory is still moving.
    is_remote = dataset.source is not None and dataset.source.node != event.to.node
    return replace(
        dataset,
        at=event.to,
        state=state_of(None if source == event.to else source, former),
        expected=dataset.generation if is_remote else dataset.expected,
    )


def _locate_resource(dataset: Dataset, event: Locate) -> Dataset:
    holder = dataset.source or dataset.at
    source = holder if event.has_content and holder != event.to else None
    if dataset.may_not_have_left and event.to == dataset.source:
        left = dataset.at  # the reverted move applies again, and so does its unconfirmed `moved`
    else:
        # After two changes in a row, the consumer still uses the first provider unless its data was copied.
        left = source or next(iter(dataset.former), dataset.at)
    former = () if left is None or left == event.to else (left,)

    expected = None
    if source is not None and event.to in dataset.possible_holders:
        expected = dataset.generation
    elif dataset.source is None and dataset.at == event.to:
        expected = dataset.generation if event.renamed else dataset.expected
    stamp = dataset.stamp
    if not (stamp and former and stamp.provider in (event.to.location, former[0].location)):
        stamp = None
    return replace(dataset, at=event.to, state=state_of(source, former), expected=expected, stamp=stamp)


def state_of(source: DataOrigin | None, former: tuple[DataOrigin, ...]) -> DatasetState:
    """Return the state of a dataset in use, given where its data still is and may be."""
    if source is not None:
        return Moving(source, former)
    return Claimed(former) if former else Active()


def _restart(dataset: Dataset, state: DatasetState) -> Dataset:
    return replace(dataset, state=state, generation=dataset.generation + 1, stamp=None, is_fresh=True)


def _arrival(dataset: Dataset, source: DataOrigin) -> Arrival | None:
    """Return the directory's latest arrival from another node, after a copy from `source`."""
    if dataset.at is None or source.node == dataset.at.node:
        return dataset.arrival
    return Arrival(source.node, source.location, 1 if dataset.arrival is None else dataset.arrival.moves + 1)


def _append(locations: tuple[DataOrigin, ...], latest: DataOrigin) -> tuple[DataOrigin, ...]:
    return (*(each for each in locations if each != latest), latest)
