"""Compare a service across deployments, to find the changes that a rollout may delay (G16)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import combinations

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    SecretHole,
    container_holes,
    in_consumer_folder,
)
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.record import Record
from gitmesh.core.model.schedule import EVENTS
from gitmesh.core.plan.compare import container_fingerprint, differing_keys

Settings = Mapping[str, str | None]
Change = Mapping[str, tuple[str | None, str | None]]
"""The old and new fingerprint of each changed setting. None means that the setting is absent."""


class Snapshot(Struct, frozen=True):
    """A lazily read deployment, in which the modules in `rolling` had not reached all their nodes.

    `assignments` returns None for a node that was unknown, unenrolled or revoked.
    """

    assignments: Callable[[str], Mapping[str, AssignmentSpec] | None]
    record: Callable[[], Record]
    rolling: Collection[str] = ()

    def spec(self, id_: str) -> AssignmentSpec | None:
        return (self.assignments(node_of(id_)) or {}).get(id_)

    def secrets(self, id_: str) -> set[str]:
        """Return the IDs of the secrets that the service reads, except those of its consumers."""
        units = map(_without_consumers, spec.runs) if (spec := self.spec(id_)) else ()
        return {
            hole.secret for unit in units for hole in container_holes(unit) if isinstance(hole, SecretHole)
        }

    def images(self, id_: str) -> set[str]:
        """Return the images of the service's containers and init jobs, which all of its copies run."""
        spec = self.spec(id_) or AssignmentSpec("")
        init_jobs = (job.spec for job in spec.jobs.values() if job.schedule == "init")
        return {unit.image for unit in (*spec.containers.values(), *init_jobs)}

    def settings(self, id_: str, *, with_timers: bool = True) -> Settings:
        """Fingerprint each setting, except secret versions and consumer lists, which are never delayed."""
        spec = self.spec(id_)
        if spec is None:
            return {}
        found = {f"directory {name}": f"{each.owner} {each.mode}" for name, each in spec.directories.items()}
        jobs = {name: each for name, each in spec.jobs.items() if with_timers or each.schedule in EVENTS}
        found |= {f"job {name}": f"{j.schedule} {j.where} {j.container}" for name, j in jobs.items()}
        for name, unit in {**spec.containers, **{f"{n}.job": j.spec for n, j in jobs.items()}}.items():
            marks = container_fingerprint(_without_consumers(unit), {}, lambda _: None)
            found |= {f"{name}: {part}": mark for part, mark in {**marks.frame, **marks.content}.items()}
        return found


def _without_consumers(unit: ContainerSpec) -> ContainerSpec:
    own = {path: file for path, file in unit.files.items() if not in_consumer_folder(unit, path)}
    return replace(unit, files=own)


def change_between(old: Settings, new: Settings) -> Change:
    return {key: (old.get(key), new.get(key)) for key in differing_keys(old, new)}


def has_new_settings(id_: str, old: Snapshot, new: Snapshot) -> bool:
    """Return whether the service was edited. A change of format alone is no edit.

    Old formats declare scheduled jobs differently: without their time zone, or only on the lead.
    """
    if old.settings(id_) == new.settings(id_):
        return False
    is_same_format = old.record().formats == new.record().formats
    return is_same_format or old.settings(id_, with_timers=False) != new.settings(id_, with_timers=False)


def is_relocated(id_: str, old: Snapshot, new: Snapshot) -> bool:
    """Return whether the service, its data or a provider moves, which breaks its old version."""
    spec = new.spec(id_)
    if spec is None or spec.moving or spec.ran_as or any(each.moving for each in spec.directories.values()):
        return True
    if old.spec(id_) is None:
        return any(each.as_ == spec.as_ for each in (old.assignments(node_of(id_)) or {}).values())
    return old.spec(id_) != spec and has_new_locations(old, id_, new, id_)


def has_new_locations(old: Snapshot, old_id: str, new: Snapshot, new_id: str) -> bool:
    """Return whether a directory, provider or port of the service has changed."""
    spec = new.spec(new_id) or AssignmentSpec("")
    before = dict(_locations(old_id, spec, old.record()))
    return any(before.get(key, value) != value for key, value in _locations(new_id, spec, new.record()))


def _locations(id_: str, spec: AssignmentSpec, record: Record) -> Iterator[tuple[str, object]]:
    """Yield the allocations on which a service must agree with its data, providers and consumers."""
    entry = record.of(id_)
    providers = {name: by for name, by in entry.providers.items() if by != record.holders.get("mesh-vault")}
    yield from (*entry.places.items(), *providers.items())
    # A provider may connect to the service's own ports, as the edge does.
    for each in (id_, *providers.values()) if providers or spec.provides else ():
        yield from ((f"{each}.{name}", port) for name, port in record.of(each).ports.items())


def newly_needed_providers(old: Record, new: Record) -> Iterator[str]:
    """Yield the providers that gain a consumer which may arrive before their own stage.

    A consumer that changes provider moves at once, and one on another node may be in an earlier stage.
    """
    for id_, entry in new.assignments.items():
        for name, provider in entry.providers.items():
            previous = old.of(id_).providers.get(name)
            if previous != provider and (previous or node_of(provider) != node_of(id_)):
                yield provider


def find_reverts(changes: Mapping[str, Change], released: Sequence[Snapshot]) -> set[str]:
    """Return the assignments whose change exactly undoes consecutive `released` ones, given oldest first."""
    ids, found = sorted(changes), set[str]()
    # Only three histories are read in full. The other assignments are compared at the ends of their ranges.
    for probe in dict.fromkeys((ids[0], ids[len(ids) // 2], ids[-1])):
        versions = [] if probe in found else _versions_in_effect(probe, released)
        if undone := _undone_range(changes[probe], versions):
            before, after = (released[versions[undone[0] + 1][0] - 1], released[versions[undone[1]][0]])
            for id_, change in changes.items():
                is_newer = before.spec(id_) is None and change == changes[probe]
                if is_newer or change == change_between(after.settings(id_), before.settings(id_)):
                    found.add(id_)
    return found


def _versions_in_effect(id_: str, released: Sequence[Snapshot]) -> list[tuple[int, Settings]]:
    """Return (first index in `released`, settings) per version. Versions that were reverted are omitted."""
    versions: list[tuple[int, Settings]] = []
    for index, snapshot in enumerate(released):
        settings = snapshot.settings(id_)
        change = change_between(versions[-1][1] if versions else {}, settings)
        if change and (undone := _undone_range(change, versions)):
            restored = {key: new for key, (_, new) in change.items()}
            versions[undone[0] + 1 :] = [(at, {**each, **restored}) for at, each in versions[undone[1] + 1 :]]
        elif change:
            versions.append((index, settings))
    return versions


def _undone_range(change: Change, versions: Sequence[tuple[int, Settings]]) -> tuple[int, int] | None:
    """Return indexes (i, j) for which `change` leads from version j back to version i, or None."""
    key, (old, new) = next(iter(change.items()))
    for (i, (_, before)), (j, (_, after)) in combinations(enumerate(versions), 2):
        if before.get(key) == new and after.get(key) == old and change_between(after, before) == change:
            return i, j
    return None
