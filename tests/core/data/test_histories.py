"""Invariants of the dataset state machine over generated histories."""

from __future__ import annotations

import pytest

from gitmesh.core.data.commit_events import RecordUpdate
from gitmesh.core.data.record_format import read_datasets, write_datasets
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.resolver import resolve
from tests.core.data.histories import history


def copy_key(node: str, location: str) -> tuple[str, str]:
    """Identify a copy regardless of node renames and provider moves."""
    if "@" in location:
        return "provider", location.partition("@")[0]
    return node.replace("attica", "athens"), location.rstrip("/")


def copies_in_use(record: Record) -> set[tuple[str, str]]:
    in_transfer = (copy for each in record.transfers.values() for copy in each.copies)
    return {copy_key(each.node, each.where) for each in in_transfer} | {
        copy_key(at.node, at.location)
        for id_, entry in record.assignments.items()
        for name, dataset in read_datasets(entry, node_of(id_)).items()
        for at in (dataset.at, dataset.source, *(dataset.former if name in entry.resources else ()))
        if at
    }


def orphaned_copies(*groups) -> set[tuple[str, str]]:
    return {copy_key(each.node, each.where) for orphans in groups for each in orphans.values()}


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(16))
def test_no_copy_is_forgotten_or_purged_while_in_use(seed: int) -> None:
    for step in history(seed):
        if step.resolution.refusals:
            continue
        before, after = step.before, step.resolution.record
        used, orphaned = copies_in_use(after), orphaned_copies(after.orphans, after.purging)
        assert copies_in_use(before) | orphaned_copies(before.orphans) <= used | orphaned
        assert used.isdisjoint(orphaned)
        assert after.purging.keys() <= {*step.commit.purges}
        for id_, entry in (*after.assignments.items(), *after.unassigned.items()):
            assert write_datasets(entry, read_datasets(entry, node_of(id_))) == entry
        for entry in after.assignments.values():
            transfers = after.transfers_of(entry.as_)
            assert sum(not each.spec.cancelled for each in transfers) <= 1
            assert {*entry.transferring} <= {name for each in transfers for name in each.origins}
        again = resolve(step.resolution.mesh, after)
        assert (again.record.assignments, again.record.transfers) == (after.assignments, after.transfers)
        assert not again.refusals


@pytest.mark.parametrize("seed", range(16))
def test_skipping_unchanged_assignments_gives_the_same_records(seed: int, monkeypatch) -> None:
    steps = list(history(seed))
    monkeypatch.setattr(RecordUpdate, "_has_no_data_state", lambda *_: False)
    assert list(history(seed)) == steps
