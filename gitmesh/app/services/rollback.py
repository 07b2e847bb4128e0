"""Plan a service's return to an earlier configuration, and judge whether that is safe (G6)."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import pairwise

from msgspec import Struct

from gitmesh.app.checks.plan import PlannedChange, plan_checkout
from gitmesh.app.edits.earlier_config import EarlierVersion, version_at
from gitmesh.app.edits.lasting_changes import lasting_changes
from gitmesh.app.edits.save_edits import Changes, MeshEdit
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.services.rollback_target import RollbackTarget, ServicePast, healthy_target, target_at
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output, has_uncommitted
from gitmesh.assess.history import CommitSummary, HistoryEntry, label_subject
from gitmesh.assess.outcomes import change_failure, node_running
from gitmesh.assess.serving import Serving, serving_versions
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.condition import Reason
from gitmesh.core.model.ids import assignment_path, module_of, node_of
from gitmesh.core.model.image_overrides import effective_pins, image_owners, module_with_images
from gitmesh.core.model.image_versions import distinct_tags
from gitmesh.core.model.mesh import Assignment, Mesh, Module
from gitmesh.core.model.plan_steps import Step, Verb
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.revision import altered_revisions
from gitmesh.core.model.schedule import RELEASE
from gitmesh.core.model.service_outcomes import ConfigResult
from gitmesh.core.plan.mesh_plan import MeshPlan
from gitmesh.repo.git.log import is_ancestor
from gitmesh.text.wording import join_with_and

_MOVES = (Verb.MOVE_DATA, Verb.MOVE_DIRECTORY)
_DATA_RISKS = (Verb.UPGRADE_DATA, Verb.BEGIN_EMPTY, Verb.DROP_VOLUME, Verb.CANCEL_TRANSFER)


class Rollback(Struct, frozen=True, kw_only=True):
    """The unsaved `edit` that returns `service` to its configuration at `commit`."""

    service: str
    commit: str
    undone: Sequence[CommitSummary]
    """The commits of main whose edits are undone, newest first. A merge stands for its pull request."""
    kept: Sequence[HistoryEntry]
    """The later entries of which nothing is undone, newest first."""
    skipped: Sequence[HistoryEntry]
    """The entries between the target and the last change that have failed, newest first."""
    unconfirmed: Sequence[HistoryEntry]
    """Those whose outcome is unknown."""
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


def plan_rollback(checkout: Checkout, name: str, to: str | None, status: MeshStatus | None) -> Rollback:
    """Plan a service's return to the commit `to` (default: its newest earlier healthy entry in the history).

    `status` shows which entries were healthy and which version is serving, if it could be read.
    Raises CommandError, RepoError, and UnresolvedCommitError if the mesh refuses that configuration.
    """
    _check_not_removed(checkout.require_settings(), name)
    service = require_assignment(checkout, name)
    past = ServicePast(checkout, service, status)
    target = healthy_target(past) if to is None else target_at(past, to)
    version = target.version
    changes = _changes_to(version.restored, checkout, service)
    _check_data_versions(version.restored, service)
    change = plan_checkout(checkout.preview(changes), None)
    others = _other_services(checkout, version.restored, service.id) if changes else []
    undone = _undone_commits(checkout, service, version, changes) if changes else []
    is_serving_previous = status is not None and serving_versions(status).get(service.id) is Serving.PREVIOUS
    lasting = list(map(str, lasting_changes(checkout, version.earlier, version.restored, service)))
    cautions, notes = [*_unfetched_history(checkout)] if to is None else [], list(target.notes)
    if changes:
        cautions += _wider_effects(past, others, undone)
        started = {service.id: _started_modules(past, target)} if is_serving_previous else {}
        cautions += _data_cautions(change, [service.id, *others], started)
        cautions += lasting
        notes += _rejected_release_jobs(change, service.id, status)
        notes += _kept_module_images(version, service)
        if node_of(version.ran_as) != service.node:
            notes.append(
                f"the move from {node_of(version.ran_as)} stays, because a rollback moves no service"
            )
    else:
        cautions, notes = [], [*cautions, *notes, *lasting]
    assert version.earlier.commit is not None
    return Rollback(
        service=service.id,
        commit=version.earlier.commit,
        undone=undone,
        kept=_kept_entries(past, target, undone) if changes else [],
        skipped=[each for each in target.passed if each.result is ConfigResult.FAILED],
        unconfirmed=[each for each in target.passed if each.outcome == ConfigResult.UNKNOWN],
        has_served=bool(target.entry and target.entry.is_healthy),
        notes=notes,
        edit=MeshEdit(
            checkout, changes or {service.at.file: checkout.files[service.at.file]}, [service.id, *others]
        ),
        change=change,
        others=others,
        cautions=cautions,
        is_serving_previous=is_serving_previous,
    )


def _undone_commits(
    checkout: Checkout, service: Assignment, version: EarlierVersion, changes: Changes
) -> list[CommitSummary]:
    """Return the commits since `version` with an edit that `changes` undo, newest first."""
    paths = sorted({*changes, assignment_path(version.ran_as)})
    options = ("--first-parent", "--no-show-signature", "--format=%H%x00%an%x00%s")
    log = git_output(checkout.folder, "log", *options, f"{version.earlier.commit}..HEAD", "--", *paths) or ""
    candidates = [CommitSummary(*line.split("\0", 2)) for line in log.split("\n") if line]

    def files_restored_from(commit: str) -> object:
        try:
            return [
                *map(version_at(checkout, service, commit, any_identity=True).restored.files.get, changes)
            ]
        except CommandError:
            return commit  # it differs from every other

    # A commit may have edited only what stays in these files, such as a stop or another service's setting.
    after = [*(files_restored_from(each.id) for each in candidates), [*changes.values()]]
    return [each for each, (new, old) in zip(candidates, pairwise(after), strict=True) if new != old]


def _kept_entries(
    past: ServicePast, target: RollbackTarget, undone: Sequence[CommitSummary]
) -> list[HistoryEntry]:
    history, ids = past.history, {each.id for each in undone}
    return [
        history.with_commits(each) for each in target.later if ids.isdisjoint(history.deployed_with(each))
    ]


def _unfetched_history(checkout: Checkout) -> Iterator[str]:
    if checkout.fetch_failed:
        from gitmesh.app.workspace.known_deployments import describe_unfetched_history  # lazy: only offline

        yield describe_unfetched_history(checkout.folder, checkout.mesh.branch, checkout.files)


def _wider_effects(
    past: ServicePast, others: Sequence[str], undone: Sequence[CommitSummary]
) -> Iterator[str]:
    """Yield what the operator may not expect the rollback to change."""
    deployed = next(iter(past.approvals.values()), None)
    if undone and deployed and not is_ancestor(past.checkout.folder, undone[0].id, deployed):
        yield f"this undoes {undone[0].id[:7]}, which is not deployed yet"
    if others:
        yield f"this also changes {', '.join(others)}"


def _started_modules(past: ServicePast, target: RollbackTarget) -> list[Module]:
    """Return the versions that may have had the data of a service whose node has rejected the deployed one.

    A failed version may serve too, so each one since the target counts.
    """
    checkout, healthy = past.checkout, [each for each in past.entries if each.is_healthy]
    modules = (
        _running_module(open_mesh(checkout.folder, each.commit, like=checkout).mesh, each.service)
        for each in (*target.later[1:], *healthy[:1])
    )
    return [each for each in modules if each]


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


def _changes_to(restored: Checkout, current: Checkout, service: Assignment) -> Changes:
    """Return the files that differ in `restored`. Raises CommandError if they have uncommitted edits."""
    paths = sorted({*current.files, *restored.files})
    changes = current.differing({path: restored.files.get(path) for path in paths})
    if changes and has_uncommitted(current.folder, *changes):
        raise CommandError(
            f"rolling back {service.id} would overwrite uncommitted edits; nothing was written",
            f"git stash push --include-untracked -- {shlex.join(changes)}",
        )
    return changes


def _check_data_versions(restored: Checkout, service: Assignment) -> None:
    """Raise RefusedError if the earlier image cannot read the service's upgraded data."""
    for each in restored.resolve()[1]:
        if each.code is Code.UPGRADE_UNSAID and _is_about(each.subject, service.id):
            has_backups = restored.mesh.backup is not None
            lacking = (
                "if you have none" if has_backups else "backups are off, so there is none; for other ways"
            )
            raise RefusedError(
                f"{service.id}: {each.message}\n"
                "the data must go back with the image, which needs a restore point from before the upgrade\n"
                f"{lacking}, or if the data was not migrated, see `gitmesh explain {each.code}`",
                f"gitmesh restore {service.id} --at TIME" if has_backups else None,
            )


def _restore_advice(change: PlannedChange, id_: str, purpose: str) -> str:
    if change.head.mesh.backup is None:
        return "backups are off, so the data cannot be restored"
    return f"{purpose}, which discards newer data, run: gitmesh restore {id_} --at TIME"


def _is_about(subject: str, id_: str) -> bool:
    """Return whether `subject` is the assignment `id_`, or one of its requirements or containers."""
    return subject == id_ or subject.startswith((f"{id_}.", f"{id_} "))


def _other_services(checkout: Checkout, restored: Checkout, id_: str) -> list[str]:
    """Return the other services whose revisions change."""
    if checkout.revisions is None:
        # The deployed commit is the only baseline, although other people's undeployed changes then count.
        checkout = open_mesh(checkout.folder, checkout.deployed_commit() or "HEAD", like=checkout)
    altered = altered_revisions(checkout.revisions or {}, restored.revisions or {})
    return sorted(each for each in altered.keys() - {id_} if module_of(each) != "mesh")


def _data_cautions(
    change: PlannedChange, services: Collection[str], started: Mapping[str, Sequence[Module]]
) -> Iterator[str]:
    """Yield the risks to the data of `services`. Raises RefusedError if the plan would move their data.

    `started` has the versions that may serve a service, if the deployed one is known not to.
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
        versions = started.get(id_) or filter(None, [_running_module(change.base.mesh, id_)])
        restored = _running_module(change.head.mesh, id_)
        migrating = [each for each in versions if restored and _replaces_migrating_image(each, restored)]
        if migrating and _has_data(change, id_):
            tags = ", ".join(distinct_tags(each.image for each in migrating[0].containers.values()))
            image = f"version {tags}" if started.get(id_) else "the current image"
            yield (
                f"if {image} has migrated the data of {id_}, the earlier image may damage it; "
                + _restore_advice(change, id_, "to reset both instead")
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
            + _restore_advice(change, id_, "to undo them too")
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
