"""Convert between datasets and the record, whose format spreads a dataset over parallel maps.

| Dataset | Directory | Resource |
|---|---|---|
| `at` | `places` | `providers` |
| `source` | `moving` | `data_at` |
| `former` | `unconfirmed` | `leaving` |
| `arrival`, `stamp` | `came` | `returns` |
| `generation`, `expected`, `is_fresh` | `begun`, `had`, `fresh` | the same |
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.data.dataset import Dataset, DatasetKind, Orphaned, Purged, Purging, Transferring
from gitmesh.core.data.transitions import state_of
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import AssignmentRecord, DataOrigin, Orphan, Record


def provider_location(provider: str) -> DataOrigin:
    return DataOrigin(node_of(provider), provider)


def read_directory(entry: AssignmentRecord, name: str, node: str) -> Dataset:
    """Return the directory `name` of an assignment on `node`. An unrecorded directory has no location."""
    return Dataset(
        kind=DatasetKind.DIRECTORY,
        at=DataOrigin(node, entry.places[name]) if name in entry.places else None,
        state=Transferring()
        if name in entry.transferring
        else state_of(entry.moving.get(name), entry.unconfirmed.get(name, ())),
        generation=entry.begun.get(name, 0),
        expected=entry.had.get(name),
        arrival=entry.came.get(name),
        is_fresh=name in entry.fresh,
        needs_migration=bool(entry.earlier),
    )


def read_resource(entry: AssignmentRecord, name: str) -> Dataset:
    """Return the resource `name`. An unrecorded resource has no location."""
    source = provider_location(entry.data_at[name]) if name in entry.data_at else None
    former = (provider_location(entry.leaving[name]),) if name in entry.leaving else ()
    return Dataset(
        kind=DatasetKind.RESOURCE,
        at=provider_location(entry.providers[name]) if name in entry.providers else None,
        state=Transferring(former) if name in entry.transferring else state_of(source, former),
        generation=entry.begun.get(name, 0),
        expected=entry.had.get(name),
        stamp=entry.returns.get(name),
        is_fresh=name in entry.fresh,
    )


def read_datasets(entry: AssignmentRecord, node: str) -> dict[str, Dataset]:
    """Return all datasets of an assignment on `node`, by requirement."""
    directories = {name: read_directory(entry, name, node) for name in {**entry.places, **entry.moving}}
    resources = (*entry.resources, *entry.leaving, *entry.data_at, *entry.returns)
    return directories | {name: read_resource(entry, name) for name in resources}


def write_datasets(entry: AssignmentRecord, datasets: Mapping[str, Dataset]) -> AssignmentRecord:
    """Return `entry` with exactly these datasets. Other requirements keep their providers and generations."""
    directories = [each for each in datasets.items() if each[1].kind is DatasetKind.DIRECTORY]
    resources = [each for each in datasets.items() if each[1].kind is DatasetKind.RESOURCE]
    return replace(
        entry,
        places={name: each.at.location for name, each in directories if each.at},
        moving={name: each.source for name, each in directories if each.source},
        unconfirmed={name: each.former for name, each in directories if each.former},
        came={name: each.arrival for name, each in directories if each.arrival},
        providers={**entry.providers, **{name: each.at.location for name, each in resources if each.at}},
        data_at={name: each.source.location for name, each in resources if each.source},
        leaving={name: each.former[0].location for name, each in resources if each.former},
        returns={name: each.stamp for name, each in resources if each.stamp},
        begun={
            **entry.begun,
            **{name: each.generation for name, each in datasets.items() if each.generation},
        },
        transferring=tuple(
            sorted(name for name, each in datasets.items() if isinstance(each.state, Transferring))
        ),
        had={name: each.expected for name, each in datasets.items() if each.expected is not None},
    )


def read_orphan(record: Record, id_: str) -> Dataset:
    """Return the copy with the orphan ID `id_`."""
    orphan = record.orphans.get(id_) or record.purging[id_]
    return Dataset(
        DatasetKind[orphan.kind.upper()],
        orphan.at,
        Orphaned() if id_ in record.orphans else Purged() if orphan.gone else Purging(),
    )


def orphan_at(id_: str, entry: AssignmentRecord, name: str, at: DataOrigin) -> Orphan:
    """Return the orphan that the dataset `name` of assignment `id_` leaves behind `at` a location."""
    resource = entry.resources.get(name)
    return Orphan(
        kind="resource" if resource else "directory",
        assignment=id_,
        requirement=name,
        node=at.node,
        where=at.location,
        contract=resource.contract if resource else "",
        as_=(resource or entry).as_,
        disposable=entry.disposable,
        name=name_at(entry, name, at.location) if resource else "",
    )


def providers_of(entry: AssignmentRecord, requirement: str) -> tuple[str | None, ...]:
    """Return the resource's provider and those that it is leaving, if any."""
    return entry.providers.get(requirement), entry.data_at.get(requirement), entry.leaving.get(requirement)


def name_at(entry: AssignmentRecord, requirement: str, provider: str) -> str:
    """Return the recorded name of a resource at its current or previous `provider`."""
    resource = entry.resources[requirement]
    return resource.name if provider == entry.providers.get(requirement) else resource.former_name
