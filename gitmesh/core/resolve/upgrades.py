"""Track the version of each container's data, and refuse images that cannot use it (G8).

A container's `upgrade` is `manual` if an operator must migrate the data, as for PostgreSQL; `automatic` if
the software migrates it irreversibly at start; or `confirmed` if a commit must allow that, as for MariaDB.
The record stores the data's version, so a revert is checked like any other change.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.orphans import ReclaimedOrphan
from gitmesh.core.model.database_images import POSTGRESQL, database_from_image
from gitmesh.core.model.ids import node_of, orphan_order
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.image_versions import (
    can_read_data,
    collation_differs,
    compare_versions,
    repository,
    tag_of,
    version_of,
)
from gitmesh.core.model.mesh import Assignment, Container, Mesh, Module, ProviderKind
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.record import AssignmentRecord, Orphan, Record, UpgradeAttempt
from gitmesh.core.model.reference import references
from gitmesh.core.model.refusal import Code, Cost, Fix, Refusal, RelatedPlace
from gitmesh.core.model.transfer import Storage
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.resolve.bindings import default_place
from gitmesh.core.resolve.upgrade_attempts import data_version, next_attempt

_MAX_FIXES = 8
_UPGRADE_GUIDE = "`gitmesh help upgrade-database`"
REINDEX_NOTE = (
    "the new base system sorts text differently, so the indexes must be rebuilt "
    "(see `gitmesh help upgrade-database`)"
)


def versioned_containers(module: Module) -> dict[str, Container]:
    """Return the module's containers that have versioned data, each with its `upgrade` rule set.

    Known database images get a default rule. If several containers share such an image, only the first with a
    writable mount is treated as the server.
    """
    found = {name: each for name, each in module.containers.items() if each.upgrade is not None}
    seen = {repository(each.image) for each in found.values()}
    for name, each in module.containers.items():
        server = database_from_image(each.image)
        keeps = any(not mount.read_only for mount in each.mounts.values())
        if server is not None and repository(each.image) not in seen and keeps:
            seen.add(repository(each.image))
            found[name] = replace(each, upgrade=server.upgrade)
    return found


def image_data_versions(module: Module) -> dict[str, str]:
    """Return the data version that each container's image reads, if known."""
    found = {name: _image_data_version(each) for name, each in versioned_containers(module).items()}
    return {name: version for name, version in found.items() if version is not None}


def _assignment_data_versions(mesh: Mesh, ids: Iterable[str]) -> dict[str, dict[str, str]]:
    """Return `image_data_versions` by assignment, computed once for all that follow their module."""
    by_module = {name: image_data_versions(module) for name, module in mesh.modules.items()}
    return {
        each.id: image_data_versions(module_with_images(mesh, each))
        if each.images
        else by_module[each.module]
        for each in (mesh.assignments[id_] for id_ in ids)
    }


def _image_data_version(container: Container) -> str | None:
    return None if container.upgrade is None else version_of(container.image, container.upgrade)


# --- version changes --------------------------------------------------------------------------------


class VersionChange(Struct, frozen=True):
    """A container whose data has version `old` and whose image reads version `new`.

    - `moving`: this commit gives its directory a new path, so the image waits for the migration.
    - `is_confirmed`: this commit adds `moved`. `again`: `moved` is left over from an earlier change.
    - `directory`: the first data directory's name, and the base path for a new version's directory.
    - `data`: all requirements that hold the container's data.
    """

    assignment: Assignment
    container: Container
    old: str
    new: str
    moving: bool
    is_confirmed: bool
    again: bool = False
    directory: tuple[str, str] | None = None
    data: tuple[str, ...] = ()
    is_revert: bool = False
    """Whether the change undoes the latest automatic upgrade, which may not have started."""

    @property
    def manual(self) -> bool:
        """Return whether an operator must migrate the data."""
        return self.container.upgrade is not None and self.container.upgrade.manual

    @property
    def needs_consent(self) -> bool:
        """Return whether the software would migrate the data but a commit must allow that first."""
        upgrade = self.container.upgrade
        return upgrade is not None and upgrade.confirmed and compare_versions(self.old, self.new) < 0

    @property
    def is_refused(self) -> bool:
        """Return whether the change needs a migration or consent that the commit does not declare."""
        upgrade = self.container.upgrade
        follows = upgrade is None or (can_read_data(self.old, self.new, upgrade) and not self.needs_consent)
        return not (follows or self.is_confirmed or (self.manual and self.moving))


def version_changes(
    mesh: Mesh, before: Record, after: Record, taken: Mapping[str, ReclaimedOrphan]
) -> Iterator[VersionChange]:
    """Yield each container whose image reads a version other than its recorded or reclaimed data's."""
    orphaned: dict[str, dict[str, str]] = {}
    for each in taken.values():
        orphaned.setdefault(each.assignment, {}).update(each.orphan.versions)
    by_assignment = _assignment_data_versions(mesh, after.assignments)
    for id_, entry in after.assignments.items():
        earlier, reads = before.of(id_), by_assignment[id_]
        previous = {**orphaned.get(id_, {}), **earlier.versions}
        if earlier.not_started and _tracks_attempts(entry):
            changed = (name for name, version in earlier.versions.items() if reads.get(name) != version)
            previous |= {name: data_version(earlier, name) for name in changed}
        if previous and (previous != reads or earlier.earlier):
            yield from _assignment_version_changes(mesh, mesh.assignments[id_], earlier, entry, previous)


def _tracks_attempts(entry: AssignmentRecord) -> bool:
    """Return whether the node can verify an upgrade's revert, which an unconfirmed move prevents."""
    return not entry.ran_as


def _next_upgrade_attempts(
    mesh: Mesh, assignment: Assignment, before: AssignmentRecord, after: AssignmentRecord
) -> dict[str, UpgradeAttempt]:
    """Return each container's latest automatic data upgrade, to record in case it is reverted."""
    module, found = module_with_images(mesh, assignment), {}
    for name, container in versioned_containers(module).items():
        version = _image_data_version(container)
        if version and name in before.versions and container.upgrade and not container.upgrade.manual:
            data = _data_requirements(mesh, _writable_directories(module, container), after)
            replaced = _newly_moved(assignment, before, data) or _newly_fresh(before, after, data)
            if attempt := next_attempt(before, name, container.image, version, replaced=replaced):
                found[name] = attempt
    return found


def _newly_moved(assignment: Assignment, before: Assignment | AssignmentRecord, data: Iterable[str]) -> bool:
    """Return whether this commit adds `moved` for any of `data`. A leftover `moved` confirms nothing."""
    return any(assignment.has_moved(each) and not before.has_moved(each) for each in data)


def _newly_fresh(before: AssignmentRecord, after: AssignmentRecord, data: tuple[str, ...]) -> bool:
    """Return whether this commit applies `fresh` to all of `data`."""
    return bool(data) and all(after.begun.get(each, 0) > before.begun.get(each, 0) for each in data)


def _outside_volumes(mesh: Mesh, assignment: Assignment, name: str, where: str) -> str:
    """Return `where`, or the default path if it is in an engine volume, which `volume rm` would delete."""
    if not re.search(r"/volumes/[^/]+/_data(?:/|$)", where):
        return where
    module = mesh.modules[assignment.module]
    return default_place(mesh.nodes[assignment.node], module.name, module.requires[name])


def _assignment_version_changes(
    mesh: Mesh,
    assignment: Assignment,
    before: AssignmentRecord,
    after: AssignmentRecord,
    previous: Mapping[str, str],
) -> Iterator[VersionChange]:
    """Yield one assignment's version changes. `previous` is the data's version by container."""
    module = module_with_images(mesh, assignment)
    containers, returned = versioned_containers(module), _is_move_reverted(assignment.node, before, after)
    for name, new in image_data_versions(module).items():
        old, earlier = previous.get(name), before.earlier.get(name)
        if returned and earlier is not None:
            old = earlier
        elif earlier is not None and not compare_versions(earlier, new):
            # The image matches the unmigrated data, which is still at its old path.
            continue
        if old is not None and compare_versions(old, new):
            container = containers[name]
            kept_in = _writable_directories(module, container)
            data = _data_requirements(mesh, kept_in, after)
            if _newly_fresh(before, after, data):
                continue  # fresh data has no version
            yield VersionChange(
                assignment,
                container,
                old,
                new,
                moving=any(
                    each in after.moving and before.places.get(each) != after.places[each] for each in kept_in
                ),
                is_confirmed=_newly_moved(assignment, before, data),
                again=any(assignment.has_moved(each) and before.has_moved(each) for each in data),
                directory=next(
                    (
                        (each, _outside_volumes(mesh, assignment, each, before.places[each]))
                        for each in kept_in
                        if each in before.places
                    ),
                    None,
                ),
                data=data,
                is_revert=name in before.upgrades
                and compare_versions(before.upgrades[name].previous, new) <= 0 < compare_versions(old, new),
            )


def _data_requirements(mesh: Mesh, directories: Iterable[str], entry: AssignmentRecord) -> tuple[str, ...]:
    """Return `directories` plus the requirements whose providers store the assignment's data."""
    contracts = ((name, mesh.contracts.get(resource.contract)) for name, resource in entry.resources.items())
    return (*directories, *(name for name, each in contracts if each is None or each.keeps_content))


def _is_move_reverted(node: str, before: AssignmentRecord, after: AssignmentRecord) -> bool:
    """Return whether a pending directory move was reverted to the data's original location."""
    return any(
        (origin.node, origin.location) == (node, after.places.get(name))
        for name, origin in before.moving.items()
    )


def _writable_directories(module: Module, container: Container) -> list[str]:
    mounts = (each for each in container.mounts.values() if not each.read_only)
    found = (module.requires.get(each.requirement) for each in mounts)
    return [
        each.name
        for each in found
        if each and each.kind is ProviderKind.HOST and each.contract == "directory"
    ]


def versions_to_migrate(module: Module, entry: AssignmentRecord, record: Record) -> dict[str, str]:
    """Return the data's previous version for each directory that needs a manual migration.

    Orphans count too, because `moved` orphans the old data and may have been set too early.
    """
    found = {
        directory: version
        for name, version in entry.earlier.items()
        for directory in _writable_directories(module, module.containers[name])
        if directory in entry.moving
    }
    for name, container in versioned_containers(module).items():
        if name in entry.versions and container.upgrade is not None and container.upgrade.manual:
            for directory in _writable_directories(module, container):
                version = _newest_orphan_versions(record, entry.as_, directory).get(name)
                if (
                    directory not in entry.moving
                    and version
                    and compare_versions(version, entry.versions[name])
                ):
                    found[directory] = version
            for transfer in record.transfers_of(entry.as_):
                for part in transfer.spec.parts:
                    version = transfer.origins[part.name].versions.get(name, entry.versions[name])
                    if part.source.kind is Storage.CLUSTER and version != entry.versions[name]:
                        found[part.name] = version
    return found


def _newest_orphan_versions(record: Record, as_: str, directory: str) -> Mapping[str, str]:
    """Return the data versions of the directory's newest orphan, or an empty mapping."""
    left = {**record.orphans, **record.purging}
    ids = [id_ for id_, each in left.items() if (each.as_, each.requirement) == (as_, directory)]
    return left[max(ids, key=orphan_order)].versions if ids else {}


def with_versions(
    mesh: Mesh,
    before: Record,
    after: Record,
    taken: Mapping[str, ReclaimedOrphan],
    *,
    converted: Collection[str],
) -> tuple[Record, list[Refusal]]:
    """Return `after` with data versions recorded, and refusals for images that cannot use their data.

    A version that `before` lacks is taken from the module. A transfer gives the `converted` assignments data
    of their images' versions.
    """
    before = _apply_container_renames(mesh, before, after)
    changes = [
        each for each in version_changes(mesh, before, after, taken) if each.assignment.id not in converted
    ]
    refused = list(_upgrade_refusals([each for each in changes if each.is_refused]))
    by_assignment = _assignment_data_versions(mesh, after.assignments)
    by_hand = {name for name, module in mesh.modules.items() if _has_manual_upgrade(module)}
    assignments = dict(after.assignments)
    for id_, entry in after.assignments.items():
        assignment = mesh.assignments[id_]
        versions = by_assignment[id_]
        if versions and (entry.places or entry.resources):
            last = before.of(id_)
            upgraded = last.versions and (last.versions != versions or last.upgrades)
            tracked = upgraded and _tracks_attempts(entry) and id_ not in converted
            assignments[id_] = replace(
                entry,
                versions=versions,
                earlier=_unmigrated_versions(last, entry, versions),
                upgrades=_next_upgrade_attempts(mesh, assignment, last, entry) if tracked else {},
                addresses=_addresses_to_record(mesh, assignment, entry)
                if assignment.module in by_hand
                else {},
            )
    for each in changes:
        entry = assignments[each.assignment.id]
        if each.manual and each.moving:
            earlier = {each.container.name: each.old, **entry.earlier}
            assignments[each.assignment.id] = replace(entry, earlier=earlier)
    known = before.orphans.keys() | before.purging.keys()
    orphans = {
        id_: each if id_ in known else replace(each, versions=_orphan_versions(before, each))
        for id_, each in after.orphans.items()
    }
    return replace(after, assignments=assignments, orphans=orphans), refused


def _has_manual_upgrade(module: Module) -> bool:
    return any(each.upgrade and each.upgrade.manual for each in versioned_containers(module).values())


def _addresses_to_record(mesh: Mesh, assignment: Assignment, entry: AssignmentRecord) -> dict[str, str]:
    """Return the node address of each port and resource, recorded before an upgrade can change it."""
    nodes = dict.fromkeys(entry.ports, assignment.node)
    nodes |= {name: node_of(each) for name, each in entry.providers.items() if name in entry.resources}
    return {name: mesh.nodes[node].address for name, node in nodes.items() if node in mesh.nodes}


def _apply_container_renames(mesh: Mesh, before: Record, after: Record) -> Record:
    """Return `before` with the versions and upgrades of renamed containers under their new names."""
    found = dict(before.assignments)
    for id_ in after.assignments:
        entry = before.of(id_)
        if names := _renamed_containers(entry, module_with_images(mesh, mesh.assignments[id_])):
            found[id_] = replace(
                entry,
                versions={names.get(name, name): each for name, each in entry.versions.items()},
                earlier={names.get(name, name): each for name, each in entry.earlier.items()},
                upgrades={names.get(name, name): each for name, each in entry.upgrades.items()},
            )
    return replace(before, assignments=found)


def _renamed_containers(entry: AssignmentRecord, module: Module) -> dict[str, str]:
    """Map the recorded name to the new one, if exactly one versioned container replaced another."""
    gone = entry.versions.keys() - module.containers.keys()
    new = image_data_versions(module).keys() - entry.versions.keys() if gone else set()
    return {gone.pop(): new.pop()} if len(gone) == len(new) == 1 else {}


def without_versions(orphans: Mapping[str, Orphan]) -> dict[str, Orphan]:
    """Return the orphans without `versions`, which declarations omit."""
    return {id_: replace(each, versions={}) if each.versions else each for id_, each in orphans.items()}


def _unmigrated_versions(
    before: AssignmentRecord, after: AssignmentRecord, versions: Mapping[str, str]
) -> dict[str, str]:
    """Return the versions that still need migrating, by container, while a directory is moving."""
    if not after.moving:
        return {}
    return {
        name: each
        for name, each in before.earlier.items()
        if name in versions and compare_versions(each, versions[name])
    }


def _orphan_versions(before: Record, orphan: Orphan) -> Mapping[str, str]:
    """Return the data versions that the orphan's assignment had at the orphan's location."""
    entry = before.of(orphan.assignment)
    is_origin = orphan.kind == "directory" and orphan.where not in entry.places.values()
    return {**entry.versions, **entry.earlier} if is_origin else entry.versions


# --- refusals ---------------------------------------------------------------------------------------


def check_pending_upgrades(mesh: Mesh, before: Record, now: Record) -> Iterator[Refusal]:
    """Refuse changes that would break an old version which must run until its data is migrated.

    The old version receives no updates meanwhile, so its name, ports and providers' addresses must not
    change. `before` is the last record with current node names.
    """
    called = {each.as_: id_ for id_, each in before.assignments.items()}
    for id_, entry in now.assignments.items():
        old_id, node = called.get(entry.as_, ""), node_of(id_)
        awaited = [name for name, origin in entry.moving.items() if origin.node == node]
        if not (entry.earlier and awaited) or node_of(old_id) != node:
            continue
        lost = list(_stale_endpoints(mesh, before, before.of(old_id), now, entry))
        if old_id != id_:
            lost = [f"would be stopped with {old_id}"]
        if lost:
            each, moved = mesh.assignments[id_], "".join(f" --moved {name}" for name in awaited)
            version = min(entry.earlier.values())
            yield Refusal(
                Code.UPGRADE_UNSAID,
                id_,
                f"version {version} must keep running until its data is migrated, but {lost[0]}",
                each.at,
                answers=(
                    Fix(f"make this change first, with the image and the path of version {version}"),
                    Fix(
                        f"or finish the upgrade first (see {_UPGRADE_GUIDE}), "
                        "and confirm that the data is migrated",
                        f"gitmesh assign {each.module} {node}{moved}",
                        cost=Cost.NEEDS_DATA_MOVED,
                    ),
                ),
            )


def _stale_endpoints(
    mesh: Mesh, before: Record, was: AssignmentRecord, now: Record, entry: AssignmentRecord
) -> Iterator[str]:
    """Describe each port or address that a service frozen at `was` would keep using after it changes."""
    for name, port in was.ports.items():
        if entry.ports.get(name, port) != port:
            yield f"would keep listening on port {port}"
    for name in sorted(entry.resources.keys() & was.providers.keys()):
        old, new = was.providers[name], entry.providers[name]
        if node_of(old) != node_of(new):
            yield f"would keep looking for its `{name}` on {node_of(old)}"
        elif before.of(old).as_ == now.of(new).as_:
            previous, current = before.of(old).ports, now.of(new).ports
            unused = _unserved_ports(mesh, new, entry.resources[name].contract, current)
            for port in sorted({previous[each] for each in previous.keys() - unused} - set(current.values())):
                yield f"would keep looking for its `{name}` on port {port}"
    for name, address in sorted(was.addresses.items()):
        if entry.addresses.get(name, address) != address:
            what = "listening" if name in was.ports else f"looking for its `{name}`"
            yield f"would keep {what} at {address}"


def _unserved_ports(mesh: Mesh, provider: str, contract: str, ports: Iterable[str]) -> set[str]:
    """Return the provider's `ports` that no field of `contract` exposes to consumers."""
    provision = mesh.modules[mesh.assignments[provider].module].provides.get(contract)
    if provision is None or provision.answers:  # an answer may name any port
        return set()
    return set(ports) - {each.requirement for text in provision.serves.values() for each in references(text)}


def _upgrade_refusals(changes: Iterable[VersionChange]) -> Iterator[Refusal]:
    """Yield one refusal per module container, covering the assignments that run the same image."""
    groups: dict[tuple[str, str, str], list[VersionChange]] = {}
    for each in changes:
        groups.setdefault((each.assignment.module, each.container.name, each.container.image), []).append(
            each
        )
    for group in groups.values():
        yield _upgrade_refusal(group)


def _upgrade_refusal(group: list[VersionChange]) -> Refusal:
    first, others = group[0], [each.assignment.id for each in group[1:]]
    also = f" (also for {first_and_more(others)})" if others else ""
    reads_ = f"reads only version {first.new}{'' if first.manual else ' and earlier'}"
    if first.needs_consent:
        reads_ = f"irreversibly migrates it to version {first.new} on startup"
    return Refusal(
        Code.UPGRADE_UNSAID,
        first.assignment.id,
        f"the data is from version {first.old}{also}, but this image {reads_}",
        first.container.place("image"),
        f"version {first.new}",
        related=(RelatedPlace(first.assignment.at, "the data belongs to this assignment"),),
        answers=tuple(_upgrade_fixes(group)),
    )


def _upgrade_fixes(group: list[VersionChange]) -> Iterator[Fix]:
    for each in group[:_MAX_FIXES]:
        yield _migration_fix(each)
        if each.manual and each.directory is not None and compare_versions(each.new, each.old) < 0:
            yield _unmigrated_data_fix(each)
    if len(group) > _MAX_FIXES:
        yield Fix(f"repeat for the {len(group) - _MAX_FIXES} remaining")
    if any(each.is_revert for each in group):
        yield Fix(
            f"if the image of version {group[0].old} could not be downloaded, try again after the node has "
            "reported that and the controller has run"
        )
    yield Fix(f"or keep version {group[0].old}")


def _migration_fix(change: VersionChange) -> Fix:
    """Return the fix that declares a migration. A manual one uses a new directory to keep the old data."""
    id_, file = change.assignment.id, change.assignment.at.file
    if change.manual and change.directory is not None:
        name, where = change.directory
        place = f"{where.rstrip('/').removesuffix(f'-{change.old}')}-{change.new}"
        text = (
            "migrate the data to a new directory; "
            f"the new version waits until that is done (see {_UPGRADE_GUIDE})"
        )
        return Fix(text, f"gitmesh place {id_} {name} {place}", cost=Cost.NEEDS_DATA_MOVED)
    if change.again:
        once = "backed up" if change.needs_consent else f"migrated to version {change.new}"
        return Fix(
            f"remove the leftover `moved` from {file}, and deploy that with the image still at version "
            f"{change.old}; once the data is {once}, change the image and add `moved` in one commit"
        )
    text = f"if the data is already at version {change.new}, for example from a backup, confirm it"
    if change.needs_consent:
        text = f"back up the data, then confirm the upgrade (see {_UPGRADE_GUIDE})"
    moved = "".join(f" --moved {name}" for name in change.data)
    return Fix(text, f"gitmesh assign {change.assignment.module} {change.assignment.node}{moved}")


def _unmigrated_data_fix(change: VersionChange) -> Fix:
    """Return the fix for a `moved` set on unmigrated data, which the newer image cannot even dump."""
    each = change.assignment
    condition = f"if the data of {each.id} was never migrated and is still at version {change.new}"
    moved = "".join(f" --moved {name}" for name in change.data)
    return Fix(
        f"{condition}, confirm that with `gitmesh assign {each.module} {each.node}{moved}`; if the deployed "
        f"{each.at.file} contains `moved`, first deploy version {change.old} without it"
    )


# --- plan steps -------------------------------------------------------------------------------------


def upgrade_steps(
    old: Mesh, before: Record, new: Mesh, after: Record, renamed: Mapping[str, str]
) -> Iterator[Step]:
    """Yield a plan step for each container whose data version or collation changes.

    `renamed` maps old assignment IDs to new ones. If the record has no version, the old image's is used.
    """
    names = {new_id: old_id for old_id, new_id in renamed.items()}
    for id_, entry in sorted(after.assignments.items()):
        old_entry = before.assignments.get(names.get(id_, id_))
        earlier = old.assignments.get(names.get(id_, id_))
        if old_entry is None or earlier is None or not (old_entry.places or old_entry.resources):
            continue
        assignment = new.assignments[id_]
        module = module_with_images(new, assignment)
        containers, versions = dict(module_with_images(old, earlier).containers), dict(old_entry.versions)
        for was, name in _renamed_containers(old_entry, module).items():
            if was in containers:
                containers[name], versions[name] = containers[was], versions[was]
        for name, container in versioned_containers(module).items():
            if container.upgrade is None or name not in containers:
                continue
            previous = versions.get(name) or version_of(containers[name].image, container.upgrade)
            has = version_of(container.image, container.upgrade)
            if previous != has and name in entry.upgrades:
                previous = entry.upgrades[name].previous
            if previous is not None and has is not None and compare_versions(previous, has):
                data = _data_requirements(new, _writable_directories(module, container), entry)
                migrates = can_read_data(previous, has, container.upgrade)
                if after.restored.get(entry.as_) != before.restored.get(entry.as_):
                    outcome = "the restore point replaces the data"
                elif not migrates and _newly_moved(assignment, earlier, data):
                    outcome = f"`moved` confirms that the data is already at version {has}"
                else:
                    outcome = _describe_migration(container, entry, assignment, previous, has)
                yield Step(Verb.UPGRADE_DATA, f"{id_} {name}", (f"{previous} to {has}", outcome))
            elif container.upgrade.manual and collation_differs(containers[name].image, container.image):
                tags = f"{tag_of(containers[name].image)} to {tag_of(container.image)}"
                yield Step(Verb.UPGRADE_DATA, f"{id_} {name}", (tags, REINDEX_NOTE))


def _describe_migration(
    container: Container, entry: AssignmentRecord, assignment: Assignment, old: str, new: str
) -> str:
    if container.upgrade is not None and container.upgrade.manual:
        if entry.transferring:
            return f"automatically; the data of version {old} is kept until it is purged"
        nodes = {each.node for each in entry.moving.values()}
        outcome = "keeps running" if nodes == {assignment.node} else "is stopped, and the service is down"
        if (
            nodes == {assignment.node}
            and database_from_image(container.image) is POSTGRESQL
            and compare_versions(old, new) < 0
        ):
            return (
                f"{old} {outcome} until `gitmesh pull --upgrade {assignment.module}` on the node migrates "
                "the data"
            )
        if not nodes:
            return (
                f"the data is not migrated; `fresh` deletes nothing, and version {new} does not start on "
                f"data from version {old}"
            )
        return f"{old} {outcome} until you migrate the data"
    return "at the next start, irreversibly"
