"""Plan a service's return to an earlier configuration, and judge whether that is safe (G6)."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from gitmesh.app.checks.plan import PlannedChange, plan_checkout
from gitmesh.app.edits.earlier_config import plan_between
from gitmesh.app.edits.lasting_changes import check_last_change, lasting_changes
from gitmesh.app.edits.rollback_target import (
    EarlierVersion,
    RollbackTarget,
    SkippedConfig,
    last_healthy_mesh,
    previous_target,
    target_at,
)
from gitmesh.app.edits.save_edits import Changes, MeshEdit
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.local_git import git_output, has_uncommitted
from gitmesh.assess.history import HistoryEntry, label_subject
from gitmesh.assess.outcomes import change_failure, node_running
from gitmesh.assess.serving import Serving, serving_versions
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.image_overrides import effective_pins, image_owners, module_with_images
from gitmesh.core.model.image_versions import distinct_tags
from gitmesh.core.model.mesh import Assignment, Mesh, Module
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.replicas import all_copies
from gitmesh.core.model.schedule import RELEASE
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.text.wording import join_with_and

_MOVES = (Verb.MOVE_DATA, Verb.MOVE_DIRECTORY)
_DATA_RISKS = (Verb.UPGRADE_DATA, Verb.BEGIN_EMPTY, Verb.DROP_VOLUME, Verb.CANCEL_TRANSFER)


class Rollback(Struct, frozen=True, kw_only=True):
    """The unsaved `edit` that returns `service` to its configuration at `commit`."""

    service: str
    commit: str
    listed_commit: str
    """The commit by which `history` names that configuration, if the operator has named none."""
    skipped: Sequence[SkippedConfig]
    """The later configurations that are known to have failed, newest first."""
    unconfirmed: Sequence[str]
    """The commits of the later configurations that are not known to have served, newest first."""
    has_served: bool
    notes: Sequence[str]
    """The warnings that need no confirmation."""
    edit: MeshEdit
    change: PlannedChange
    others: Sequence[str]
    """The other services that the edit changes."""
    cautions: Sequence[str]
    """The consequences that the operator must confirm."""
    is_serving_previous: bool
    """Whether the node kept or restored a version from before the change that is undone."""
    follows_rollback: bool


def plan_rollback(
    checkout: Checkout, name: str, to: str | None, status: MeshStatus | None, history: Iterable[HistoryEntry]
) -> Rollback:
    """Plan a service's return to the revision `to` (default: its previous deployed configuration).

    `status` shows which configurations failed and which version is serving, if it could be read.
    `history` includes the service's entries, newest first.
    Raises CommandError, RepoError, and UnresolvedCommitError if the mesh refuses that configuration.
    """
    _check_not_removed(checkout.require_settings(), name)
    service = require_assignment(checkout, name)
    on_previous, serving = _serving_previous(status), {}
    if to is None:
        target = _target_before_last_change(checkout, service, status, history)
    else:  # the commit may be older than the version that is serving
        target = target_at(checkout, service, to, status)
        if service.id in on_previous and (mesh := last_healthy_mesh(checkout, service.id, status)):
            serving[service.id] = mesh
        on_previous = set()
    version, cautions, notes = target.version, list(target.doubts), list(target.notes)
    changes = _changes_between(checkout, version.restored)
    if changes and has_uncommitted(checkout.folder, *changes):
        raise CommandError(
            f"rolling back {service.id} would overwrite uncommitted edits; nothing was written",
            f"git stash push --include-untracked -- {shlex.join(changes)}",
        )
    _check_data_versions(version.restored, service)
    change = plan_checkout(checkout.preview(changes), None)
    others = _other_services(checkout, version.restored, change.plan, service.id)
    if others:
        cautions.append(f"this also changes {', '.join(others)}")
    if changes:
        cautions += _data_cautions(change, [service.id, *others], on_previous, serving)
        cautions += map(str, lasting_changes(checkout, version.earlier, version.restored, service))
        notes += _rejected_release_jobs(change, service.id, status)
        notes += _kept_module_images(version, service)
        if node_of(version.ran_as) != service.node:
            notes.append(
                f"the move from {node_of(version.ran_as)} stays, because a rollback moves no service"
            )
    elif to:
        notes += map(str, lasting_changes(checkout, version.earlier, version.restored, service))
    up_to_date = {service.at.file: checkout.files[service.at.file]}
    commit = version.earlier.commit
    assert commit is not None
    return Rollback(
        service=service.id,
        commit=commit,
        listed_commit=target.introduced_by or commit,
        skipped=target.skipped,
        unconfirmed=target.unconfirmed,
        has_served=target.has_served,
        notes=notes,
        edit=MeshEdit(checkout, changes or up_to_date, [service.id, *others]),
        change=change,
        others=others,
        cautions=cautions,
        is_serving_previous=service.id in on_previous,
        follows_rollback=target.follows_rollback,
    )


def _target_before_last_change(
    checkout: Checkout, service: Assignment, status: MeshStatus | None, history: Iterable[HistoryEntry]
) -> RollbackTarget:
    try:
        target = previous_target(checkout, service, status)
    except RefusedError:
        check_last_change(checkout, service, history, None, status)  # its refusal says more
        raise
    check_last_change(checkout, service, history, target, status)
    return target


def describe_config(checkout: Checkout, id_: str, commit: str) -> str:
    """Return a commit's short ID, and the service's last edit up to there, with its ID if that differs."""
    service = checkout.mesh.assignments[id_]
    source = service.source_module
    own = [
        f"assignments/*/{service.module}.yaml",
        service.at.file,
        f"values/{source}.yaml",
        f"*modules/{source}/*",
    ]
    found = git_output(checkout.folder, "log", "-1", "--format=%H %cs %s", commit, "--", *own)
    if not found:
        return commit[:7]
    edit, day, subject = f"{found} ".split(" ", 2)
    return f"{commit[:7]} ({day}, {label_subject(subject.strip(), edit, commit)})"


def _serving_previous(status: MeshStatus | None) -> set[str]:
    """Return the services that report serving a version from before the deployed one."""
    versions = serving_versions(status) if status else {}
    return {id_ for id_, serving in versions.items() if serving is Serving.PREVIOUS}


def _check_not_removed(checkout: Checkout, name: str) -> None:
    """Raise RefusedError if a commit removed the service. `gitmesh add` would lose its settings."""
    if checkout.assignments_of(module_of(name)):
        return
    pattern = f"assignments/{node_of(name) or '*'}/{module_of(name)}.yaml"
    last_deletion = ("log", "-1", "--diff-filter=D", "--name-only", "--format=%h")
    if found := git_output(checkout.folder, *last_deletion, "--", pattern):
        commit, *paths = found.split()
        if checkout.files.keys().isdisjoint(paths):
            restore = shlex.join(("git", "restore", f"--source={commit}~", *(f":/{path}" for path in paths)))
            raise RefusedError(
                f"{name} was removed in {commit}; to add it again with its settings, restore its file",
                f"{restore} && gitmesh sync --commit",
            )


def _changes_between(old: Checkout, new: Checkout) -> Changes:
    return old.differing({path: new.files.get(path) for path in sorted({*old.files, *new.files})})


def _check_data_versions(restored: Checkout, service: Assignment) -> None:
    """Raise RefusedError if the earlier image cannot read the service's upgraded data."""
    for each in restored.resolve()[1]:
        if each.code is Code.UPGRADE_UNSAID and _is_about(each.subject, service.id):
            raise RefusedError(
                f"{service.id}: {each.message}\n"
                "the data must go back with the image, which needs a restore point from before the upgrade\n"
                f"if you have none, or the data was not migrated, see `gitmesh explain {each.code}`",
                f"gitmesh restore {service.id} --at TIME",
            )


def _is_about(subject: str, id_: str) -> bool:
    """Return whether `subject` is the assignment `id_`, or one of its requirements or containers."""
    return subject == id_ or subject.startswith((f"{id_}.", f"{id_} "))


def _other_services(checkout: Checkout, restored: Checkout, from_deployed: MeshPlan, id_: str) -> list[str]:
    """Return the other services that change, except providers that only adjust to the service `id_`."""
    before, after = checkout.resolve()[0], restored.resolve()[0]
    # The plan from the deployed commit would include other people's undeployed changes.
    plan = plan_between(checkout, restored) or from_deployed
    providers = {*before.record.of(id_).providers.values(), *after.record.of(id_).providers.values()}
    leads = all_copies(after.record) | all_copies(before.record)
    for cause in plan.causes:
        providers -= {leads.get(each.assignment, each.assignment) for each in cause.touches}
    affected = {leads.get(each, each) for each in plan.affected}
    return sorted(each for each in affected - providers - {id_} if module_of(each) != "mesh")


def _data_cautions(
    change: PlannedChange,
    services: Collection[str],
    on_previous: Collection[str],
    serving: Mapping[str, Mesh],
) -> Iterator[str]:
    """Yield the risks to the data of `services`. Raises RefusedError if the plan would move their data.

    `serving` has the mesh from which a service runs, if that is known not to be the deployed one.
    """
    for id_ in services:
        for step in _steps_of(change.plan, id_):
            if step.verb in _MOVES:
                raise RefusedError(
                    f"the data of {id_} was stored elsewhere before, and a rollback does not move data\n"
                    "to move it back, use `gitmesh place` for a directory or `gitmesh pin` for a database"
                )
            if step.verb in _DATA_RISKS:
                yield "; ".join((f"the data of {id_} is affected: {step.verb} {step.subject}", *step.why))
        if id_ in on_previous:
            continue  # an earlier image already runs on this data
        current = _running_module(serving.get(id_, change.base.mesh), id_)
        restored = _running_module(change.head.mesh, id_)
        if _has_data(change, id_) and current and restored and _replaces_migrating_image(current, restored):
            tags = ", ".join(distinct_tags(each.image for each in current.containers.values()))
            image = f"the serving version {tags}" if id_ in serving else "the current image"
            yield (
                f"if {image} has migrated the data of {id_}, the earlier image may damage it; "
                f"to reset both instead, which discards newer data, run: gitmesh restore {id_} --at TIME"
            )


def _has_data(change: PlannedChange, id_: str) -> bool:
    recorded = change.base.record.of(id_)
    return bool(recorded.places or recorded.resources)


def _rejected_release_jobs(change: PlannedChange, id_: str, status: MeshStatus | None) -> Iterator[str]:
    """Yield a note if a rejected image has run release jobs, which start before its containers."""
    node = node_running(status, id_) if status else None
    failure = change_failure(status, node, id_) if status and node else None
    rejected, restored = (_running_module(each.mesh, id_) for each in (change.base, change.head))
    if failure not in (Reason.ROLLED_BACK, Reason.RELEASE_FAILED) or not rejected or not restored:
        return
    has_job = any(each.schedule == RELEASE for each in rejected.jobs.values())
    if has_job and _has_data(change, id_) and _replaces_migrating_image(rejected, restored):
        yield (
            f"the rejected version has run a release job, whose changes to the data of {id_} stay; "
            f"to undo them too, which discards newer data, run: gitmesh restore {id_} --at TIME"
        )


def _running_module(mesh: Mesh, id_: str) -> Module | None:
    service = mesh.assignments.get(id_)
    return module_with_images(mesh, service) if service and service.module in mesh.modules else None


def _steps_of(plan: MeshPlan, id_: str) -> Iterator[Step]:
    yield from (each for each in plan.kept if _is_about(each.subject, id_))
    for planned in plan.nodes.get(node_of(id_), ()):
        if planned.assignment == id_:
            yield from planned.steps


def _replaces_migrating_image(deployed: Module, restored: Module) -> bool:
    """Return whether an image goes whose module has no `upgrade` or `rollback` rule to vouch for that."""
    images = {each.image for each in restored.containers.values()}
    for each in deployed.containers.values():
        policy = each.plain.get("rollback")
        is_safe = policy == "always" or (policy is None and each.upgrade is not None)
        if each.image not in images and not is_safe:
            return True
    return False


def _kept_module_images(version: EarlierVersion, service: Assignment) -> Iterator[str]:
    """Yield a note for each image of the module that an override undoes, but other services still use."""
    then, now, source = version.earlier.mesh, version.restored.mesh, service.source_module
    if service.module not in then.modules:
        return
    earlier, module = effective_pins(then.modules[service.module], {}), now.modules[service.module]
    current, own = effective_pins(module, {}), effective_pins(module, now.assignments[service.id].images)
    running = {
        id_: effective_pins(now.modules[each.module], each.images)
        for id_, each in sorted(now.assignments.items())
        if each.source_module == source and not each.disposable
    }
    containers = {each.image: name for name, each in image_owners(module).items()}
    for image, name in containers.items():
        followers = [id_ for id_, pins in running.items() if pins.get(name) == current[name]]
        if followers and earlier.get(name) == own[name] != current[name]:
            selection = ["--container", name] if len(containers) > 1 else []
            command = shlex.join(["gitmesh", "image", "set", source, own[name], *selection, "--sync"])
            yield (
                f"the module keeps {image.partition('@')[0]} for {join_with_and(followers)}; to undo that "
                f"for all of them, unless it has migrated their data, run: {command}"
            )
