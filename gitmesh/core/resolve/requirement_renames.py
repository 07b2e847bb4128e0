"""Carry recorded state over to renamed requirements, and detect undeclared renames (G8).

Secrets, directories and volumes are permanently identified by their requirement's original name, so a rename
moves nothing. The record keeps that name even after the module drops `was`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.definition.unused import unused_requirements
from gitmesh.core.model.ids import module_of, orphan_order
from gitmesh.core.model.mesh import Assignment, Mesh, Requirement
from gitmesh.core.model.record import AssignmentRecord, Orphan, Record
from gitmesh.core.model.refusal import Code, Cost, Drop, Fix, Put, Refusal, RelatedPlace
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def apply_requirement_renames(mesh: Mesh, record: Record) -> Record:
    """Return the record with the state of renamed requirements under their current names."""
    changed = {}
    for id_, entry in record.assignments.items():
        assignment = mesh.assignments.get(id_)
        module = None if assignment is None else mesh.modules.get(assignment.module)
        if module is not None:
            names = new_names(module.requires, entry)
            if names:
                changed[id_] = rename_in_record(entry, names, original_names(module.requires, entry))
    return replace(record, assignments={**record.assignments, **changed}) if changed else record


def rename_unassigned_requirements(mesh: Mesh, record: Record) -> Record:
    """Return the record with unassigned applications' requirements renamed, as `was` may be dropped later."""
    unassigned, names = dict(record.unassigned), dict[str, Mapping[str, str]]()
    # The newest orphan names the module that the application had last.
    by_age = sorted(record.orphans, key=orphan_order)
    last = {record.orphans[id_].as_: record.orphans[id_].assignment for id_ in by_age}
    for as_, entry in record.unassigned.items():
        module = mesh.modules.get(module_of(last.get(as_, "")))
        if module is not None and (new := new_names(module.requires, entry)):
            names[last[as_]] = new
            unassigned[as_] = rename_in_record(entry, new, original_names(module.requires, entry))
    orphans = {
        id_: _rename_orphan(each, names.get(each.assignment, {})) for id_, each in record.orphans.items()
    }
    return replace(record, unassigned=unassigned, orphans=orphans)


def _rename_orphan(orphan: Orphan, names: Mapping[str, str]) -> Orphan:
    return replace(orphan, requirement=names.get(orphan.requirement, orphan.requirement))


def new_names(requires: Mapping[str, Requirement], entry: AssignmentRecord) -> dict[str, str]:
    """Map the recorded names of renamed requirements to their current names."""
    return {before: name for name, before in _previous_names(requires, entry).items()}


def original_names(requires: Mapping[str, Requirement], entry: AssignmentRecord) -> dict[str, str]:
    """Map each renamed requirement to its original name.

    A requirement that is back at its original name stays listed while it has a `was`, which would otherwise
    be mistaken for the original.
    """
    before = _previous_names(requires, entry)
    if not (before or entry.was):
        return {}
    lasts = {name: before.get(name, name) for name in requires if name in before or name in entry.was}
    originals = {name: entry.was.get(last, last) for name, last in lasts.items()}
    return {name: first for name, first in originals.items() if name != first or requires[name].was}


def _previous_names(requires: Mapping[str, Requirement], entry: AssignmentRecord) -> dict[str, str]:
    """Map each renamed requirement to its name in `entry`.

    `was` may give the original or the latest name. A return to the original name needs no `was`.
    """
    if not entry.was and not any(each.was for each in requires.values()):
        return {}
    known = _recorded_names(entry)
    gone = sorted(known - requires.keys())
    found = {}
    for name, each in requires.items():
        if name not in known:
            originals = {each.was, name} - {None}
            last = next((one for one in gone if one == each.was or entry.was.get(one) in originals), each.was)
            if last is not None:
                found[name] = last
    return found


def _recorded_names(entry: AssignmentRecord) -> set[str]:
    return {
        *entry.ports,
        *entry.providers,
        *entry.places,
        *entry.moving,
        *entry.was,
        *entry.secrets,
    }


def rename_in_record(
    entry: AssignmentRecord, names: Mapping[str, str], originals: Mapping[str, str]
) -> AssignmentRecord:
    """Return `entry` with requirements renamed by `names` (old to new) and `was` set to `originals`."""

    def rename_keys(entries: Mapping[str, Any]) -> dict[str, Any]:
        return {names.get(name, name): each for name, each in entries.items()}

    return replace(
        entry,
        ports=rename_keys(entry.ports),
        providers=rename_keys(entry.providers),
        leaving=rename_keys(entry.leaving),
        places=rename_keys(entry.places),
        resources=rename_keys(entry.resources),
        moving=rename_keys(entry.moving),
        was=originals,
        moved=entry.moved
        if isinstance(entry.moved, bool)
        else tuple(names.get(name, name) for name in entry.moved),
        fresh=tuple(names.get(name, name) for name in entry.fresh),
        begun=rename_keys(entry.begun),
        data_at=rename_keys(entry.data_at),
        secrets=rename_keys(entry.secrets),
        had=rename_keys(entry.had),
        came=rename_keys(entry.came),
        replacing=rename_keys(entry.replacing),
        unconfirmed=rename_keys(entry.unconfirmed),
        returns=rename_keys(entry.returns),
        awaited=rename_keys(entry.awaited),
        unused=tuple(names.get(name, name) for name in entry.unused),
    )


def as_recorded(
    requirements: Iterable[Requirement], entry: AssignmentRecord, originals: Mapping[str, str]
) -> tuple[Requirement, ...]:
    """Return the requirements with `was` set to the original name and `made_as` to the resource name."""
    originals = {name: first for name, first in originals.items() if name != first}
    return tuple(
        each
        if each.name not in entry.resources and each.was == originals.get(each.name)
        else replace(each, was=originals.get(each.name), made_as=_recorded_resource_name(each, entry))
        for each in requirements
    )


def _recorded_resource_name(requirement: Requirement, entry: AssignmentRecord) -> str | None:
    resource = entry.resources.get(requirement.name)
    return resource.as_ if resource is not None and resource.contract == requirement.contract else None


# --- refusals ---------------------------------------------------------------------------------------


def check_renames(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse, once per module, a reused original name and a late `was`."""
    mesh = draft.mesh
    seen: set[tuple[str, str]] = set()
    for assignment in draft.demand.assignments:
        requires, names = mesh.modules[assignment.module].requires, draft.demand.originals[assignment.id]
        entry = draft.demand.known.of(assignment.id)
        has_content = {*entry.places, *entry.resources, *entry.secrets}
        for name, each in requires.items():
            if each.was and {name, each.was} <= has_content and (assignment.module, name) not in seen:
                seen.add((assignment.module, name))
                yield _late_rename_refusal(assignment, each)
        for name, first in names.items():
            if name == first or (assignment.module, name) in seen:
                continue
            seen.add((assignment.module, name))
            if first in requires and first not in names:
                yield _name_reuse_refusal(assignment.module, requires[first], requires[name])


def _late_rename_refusal(assignment: Assignment, new: Requirement) -> Refusal:
    name, old = new.name, new.was
    return Refusal(
        Code.RENAME_REFUSED,
        f"{assignment.id}.{name}",
        f"`{name}` was already deployed alongside `{old}`, so `was` cannot give it the data or secrets of "
        f"`{old}`",
        new.at.child("was"),
        answers=(
            Fix(f"to keep them, use the name `{old}` again without `was`; to rename it, choose a third name"),
            Fix(
                f"to abandon the data or secrets of `{old}`, remove `was`",
                edits=(Drop(),),
                cost=Cost.LOSES_DATA,
            ),
        ),
    )


def _name_reuse_refusal(module: str, new: Requirement, old: Requirement) -> Refusal:
    return Refusal(
        Code.RENAME_REFUSED,
        f"{module}.{new.name}",
        f"`{old.name}` was originally named `{new.name}`, and its secrets and data are still stored under "
        "that name",
        new.at,
        related=(RelatedPlace(old.at, "the renamed requirement"),),
        answers=(Fix("choose another name for the new requirement"),),
    )


def unused_data_warnings(mesh: Mesh, record: Record) -> Iterator[Refusal]:
    """Yield one warning per module for each deployed directory or fixed secret that is now unused."""
    previous = {
        (each.module, name)
        for id_, each in mesh.assignments.items()
        for entry in [record.of(id_)]
        for name in {*entry.places, *entry.secrets} - {*entry.unused}
    }
    unused = {name: unused_requirements(mesh.modules[name]) for name in {module for module, _ in previous}}
    for module, name in sorted(previous):
        if name in unused[module]:
            yield Refusal(
                Code.MOVE_UNSAID,
                f"{module}.{name}",
                f"`{name}` is deployed, but nothing mounts or reads it, so the service runs without it",
                mesh.modules[module].requires[name].at,
                answers=(Fix("restore the line that used the requirement, or remove it from `requires`"),),
            )


class SuspectedRename(Struct, frozen=True):
    """A new requirement `name` that may be a rename of one in `gone`, which describes their data.

    `place` is a new directory's path. `replaced_by` is an entry of `gone` that started fresh and may have
    replaced `name` by mistake. `is_deployed` means that `name` exists already but was never used.
    """

    assignment: Assignment
    name: str
    gone: Mapping[str, str]
    place: str | None = None
    replaced_by: str | None = None
    is_deployed: bool = False


def suspected_renames(
    each: Assignment, before: AssignmentRecord, after: AssignmentRecord, unused: Collection[str]
) -> Iterator[SuspectedRename]:
    """Yield each new directory, resource or fixed secret that may replace a removed or `unused` one."""
    found = (
        *_suspected_directory_renames(each, before, after, unused),
        *_suspected_resource_renames(each, before, after),
        *_suspected_secret_renames(each, before, after, unused),
    )

    def is_fresh(name: str) -> bool:
        """Return whether `fresh` covers `name`. A secret must be listed explicitly."""
        named = name not in after.secrets or not isinstance(each.fresh, bool)
        return each.is_fresh(name) and named

    return (
        replace(
            lost,
            replaced_by=next((old for old in lost.gone if old in before.begun), None),
            is_deployed=lost.name in before.unused,
        )
        for lost in found
        if lost.gone and not is_fresh(lost.name)
    )


def _suspected_directory_renames(
    each: Assignment, before: AssignmentRecord, after: AssignmentRecord, unused: Collection[str]
) -> Iterator[SuspectedRename]:
    previous = {name: at for name, at in before.places.items() if name not in before.unused}
    gone = {name: at for name, at in previous.items() if name not in after.places or name in unused}
    for name, where in after.places.items():
        if (
            _is_new(name, before.places, before, unused)
            and name not in each.place
            and where not in gone.values()
        ):
            yield SuspectedRename(each, name, gone, where)


def _suspected_resource_renames(
    each: Assignment, before: AssignmentRecord, after: AssignmentRecord
) -> Iterator[SuspectedRename]:
    for name, resource in after.resources.items():
        gone = {
            old: f"`{previous.name or previous.as_}` at {before.providers.get(old)}"
            for old, previous in before.resources.items()
            if old not in after.resources and previous.contract == resource.contract
        }
        places = {(before.resources[old].as_, before.providers.get(old)) for old in gone}
        if name not in before.resources and (resource.as_, after.providers[name]) not in places:
            yield SuspectedRename(each, name, gone)


def _suspected_secret_renames(
    each: Assignment, before: AssignmentRecord, after: AssignmentRecord, unused: Collection[str]
) -> Iterator[SuspectedRename]:
    previous = [name for name in before.secrets if name not in before.unused]
    names = (name for name in previous if name not in after.secrets or name in unused)
    gone = dict.fromkeys(names, "a secret that never changes")
    new = (name for name in after.secrets if _is_new(name, before.secrets, before, unused))
    return (SuspectedRename(each, name, gone) for name in new)


def _is_new(name: str, recorded: Collection[str], before: AssignmentRecord, unused: Collection[str]) -> bool:
    """Return whether the requirement is unrecorded, or was deployed unused and is now used."""
    return name not in unused if name in before.unused else name not in recorded


def undeclared_rename_refusal(mesh: Mesh, group: Sequence[SuspectedRename]) -> Refusal:
    """Return one refusal for a suspected rename, covering all affected assignments of the module."""
    first, name = group[0].assignment, group[0].name
    requirement = mesh.modules[first.module].requires[name]
    old_names = ", ".join(f"`{old}` ({what})" for old, what in group[0].gone.items())
    more = f" (also for {len(group) - 1} more of the assignments of `{first.module}`)" if group[1:] else ""
    was, file = next(iter(group[0].gone)), requirement.at.file
    existing = mesh.modules[first.module].requires.get(was)
    if group[0].is_deployed:
        third = f"to rename it, set `was: {was}` under a name that was never deployed"
        same = [Fix(f"if it is the same requirement, keep using `{was}` in {file}; {third}")]
    elif existing is not None:
        edits = Drop(existing.at), Put(requirement.at.child("was"), was)
        same = [
            Fix(
                f"if it is the same requirement, remove `{was}` from {file} and set `was: {was}`", edits=edits
            )
        ]
    else:
        same = [
            Fix(
                f"if it is the same requirement, set `was: {was}` for it in {file}",
                edits=(Put(requirement.at.child("was"), was),),
            )
        ]
    if group[0].place is not None and existing is None and not group[0].is_deployed:
        same.append(
            Fix(
                "or point this assignment at the old path",
                f"gitmesh place {first.id} {name} {group[0].gone[was]}",
            )
        )
    if other := group[0].replaced_by:
        back = f"to return to the data that `{name}` had before `{other}` replaced it, as after a revert"
        same.insert(
            0, Fix(f"{back}, deploy {file} with both requirements, and remove `{other}` in the next commit")
        )
    new = "was never used" if group[0].is_deployed else "is new"
    return Refusal(
        Code.MOVE_UNSAID,
        f"{first.id}.{name}",
        f"`{name}` {new} and would start from scratch, while {old_names} is "
        f"{'unused' if existing else 'gone'}{more}",
        first.at,
        related=(RelatedPlace(requirement.at, "required here"),),
        answers=(
            *same,
            Fix(
                "if it is a different requirement, start from scratch",
                f"gitmesh assign {first.module} {first.node} --fresh {name}",
            ),
        ),
    )
