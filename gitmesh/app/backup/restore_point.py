"""Select a restore point of an application, and publish the request to restore it."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.app.backup.copy_source import borrow_keys, describe_copy, require_copy_source
from gitmesh.app.backup.point_cautions import latest_point_notes, require_earlier_jobs
from gitmesh.app.backup.reassign import find_exposed_secrets, find_restore_subject, require_former_servers
from gitmesh.app.backup.restored_images import ImageReset, image_resets
from gitmesh.app.backup.select_log import LogChoice, describe_second, select_logs
from gitmesh.app.backup.select_point import LATEST, PointQuestion, select_point
from gitmesh.app.backup.unlisted_points import awaits_listing, no_points_error
from gitmesh.app.checks.stages import describe_refusal
from gitmesh.app.edits.assignment_draft import open_assignment
from gitmesh.app.edits.assignment_edits import place_requirement
from gitmesh.app.edits.data_notes import lost_node_advice
from gitmesh.app.edits.restore_request import (
    copy_images,
    data_nodes,
    earlier_assignment,
    next_request,
    put_restore_request,
    request_history,
    reset_images,
    saved_data,
)
from gitmesh.app.edits.save_edits import Changes
from gitmesh.app.errors import RefusedError, UsageError
from gitmesh.app.keys.forced_rotations import manual_steps, request_rotations
from gitmesh.app.publish.base import prepare_clone
from gitmesh.app.publish.publisher import MeshChange, publish, require_separable
from gitmesh.app.publish.pull_requests import PushedBranch
from gitmesh.app.status.mesh_status import collect_status
from gitmesh.app.waiting.await_restore import await_points, is_running, restore_phase
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.git_advice import not_on_main_error
from gitmesh.app.workspace.old_mesh import require_upgraded
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.assess.status import MeshStatus
from gitmesh.core.data.former_copies import possible_copies
from gitmesh.core.data.orphans import is_trusted
from gitmesh.core.data.receipts import pending_restore
from gitmesh.core.model.backup import Point
from gitmesh.core.model.codec import encode
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.image_overrides import module_with_images
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.record import RecordedTransfer
from gitmesh.core.model.refusal import Code
from gitmesh.core.model.transfer import LogSelection, TransferPhase, restore_id
from gitmesh.core.resolve.checks.transfer_checks import restorable_data
from gitmesh.core.resolve.upgrades import image_data_versions
from gitmesh.text.wording import in_utc


class RestoreOptions(Struct, frozen=True, kw_only=True):
    """The options of `gitmesh restore`. Each of `places` has the form REQUIREMENT=PATH."""

    at: str | None = None
    only: tuple[str, ...] = ()
    places: tuple[str, ...] = ()
    keep_images: bool = False
    allow_fallback: bool = False
    from_: str | None = None
    with_keys: tuple[str, ...] = ()
    trust_dump: bool = False


class AbsentNode(Struct, frozen=True):
    """A revoked or silent node that a restore needs. `command` restores its services if it is lost."""

    name: str
    is_revoked: bool
    command: str
    has_only_replica: bool = False
    """Whether it has none of the data, so that `command` restores nothing, and lets the restore proceed."""

    @property
    def advice(self) -> str:
        if self.has_only_replica:
            return f"the restore starts once it returns or, if it is lost, once you run: {self.command}"
        return f"if it is lost, run this instead: {self.command}"

    @property
    def problem(self) -> str:
        return (
            f"the restore cannot run while {self.name} is {'revoked' if self.is_revoked else 'not reporting'}"
        )


class PointRestore(Struct, frozen=True, kw_only=True):
    """The restore of an assignment's `parts`."""

    assignment: str
    point: Point
    parts: Sequence[str]
    skipped: Sequence[str]
    places: Mapping[str, str]
    """The directories that get a new path."""
    images: Sequence[ImageReset]
    last_consistent: Point | None
    """The alternative to a fallback point."""
    is_reassigned: bool = False
    stays_stopped: bool = False
    copy_of: str | None = None
    """The other assignment that the point belongs to."""
    notes: Sequence[str] = ()
    absent: Sequence[AbsentNode] = ()
    trust_dump: bool = False
    logs: Mapping[str, LogSelection] = {}
    """If the parts are replayed from these logs, `point` has their last second and no ID."""

    @property
    def when(self) -> str:
        return describe_second(self.point.time) if self.logs else in_utc(self.point.time)


def request_restore(
    folder: Path,
    name: str,
    options: RestoreOptions,
    confirm: Callable[[PointRestore], None],
    credentials: Path | None = None,
    *,
    ask_point: PointQuestion,
    on_waiting: Callable[[str], None] | None = None,
) -> tuple[PointRestore, PushedBranch | None]:
    """Commit and push a restore, unless the same one is under way. Return its pull request, if any.

    Without `options.at`, `ask_point` supplies it. With `on_waiting`, first wait for the points of an
    application that has just moved.
    """
    clone = OperatorClone(folder)
    if clone.branch() != "main":
        raise not_on_main_error(folder, "a restore must start from main")
    status = collect_status(folder, credentials)
    base = prepare_clone(clone)
    main = open_mesh(folder, base.commit)
    require_upgraded(main)
    saved = find_restore_subject(main, status, name)
    if on_waiting and options.from_ is None and not saved.changes and awaits_listing(saved, status):
        status, main = await_points(folder, saved.assignment, on_waiting), main.fetched()
        saved = find_restore_subject(main, status, name)
    id_, checkout = saved.assignment, saved.checkout
    if saved.changes:
        require_former_servers(main.with_files(saved.changes), status, id_)
    source = None if options.from_ is None else require_copy_source(checkout, id_, options.from_)
    owner = find_restore_subject(main, status, source.id) if source else saved
    if options.at is None and owner.points:
        options = replace(options, at=ask_point(owner.assignment, owner.points))
    if owner.awaits_final and options.at in (None, LATEST):
        raise RefusedError(
            f"the final restore point of {name} has not been taken yet, so its last writes would be lost\n"
            "repeat this command once it is listed, or select an earlier point with --at",
            "gitmesh status",
        )
    replay = LogChoice() if source else select_logs(saved, status, options.at, options.only, credentials)
    if not (owner.points or replay.logs):
        raise no_points_error(owner, options.at)
    restore, changes = _plan_restore(
        checkout, status, id_, owner.points, options, source=source, replay=replay
    )
    restore = replace(restore, is_reassigned=bool(saved.changes))
    title = f"Restore {id_} to {restore.when}" + (f" of {source.id}" if source else "")
    if changes or not _is_under_way(main.with_files(saved.changes), status, restore):
        draft, _ = open_assignment(checkout.with_files(changes), id_)
        number = next_request(checkout, id_)
        if restore.logs:
            draft.put(["restore"], {"logs": encode(restore.logs), "request": number})
        else:
            put_restore_request(draft, restore.point, number, restore.parts)
        if source:
            draft.put(["restore", "from"], checkout.record.of(source.id).as_)
        if options.trust_dump:
            draft.put(["restore", "trust-dump"], number)
        changes = {**saved.changes, **changes, draft.path: draft.blob}
        require_separable(base, MeshChange(title, changes))
        _require_valid(main.with_files(changes), id_)
        if restore.is_reassigned:
            after = main.with_files(changes)
            exposure = find_exposed_secrets(after, id_)
            changes |= request_rotations(after, exposure)
            restore = replace(restore, notes=[*restore.notes, *manual_steps(exposure)])
    else:
        restore = replace(restore, images=_requested_resets(checkout, id_))
    if changes:
        confirm(restore)
    return restore, publish(base, MeshChange(title, changes))


def _requested_resets(checkout: Checkout, id_: str) -> list[ImageReset]:
    """Return the images that changed with main's restore request, which an earlier run has committed."""
    past = next(request_history(checkout, id_), None)
    if past and past.request == checkout.mesh.assignments[id_].restore and id_ in past.before.assignments:
        return image_resets(past.before, checkout.mesh, id_)
    return []


def _require_valid(after: Checkout, id_: str) -> None:
    """Raise RefusedError if the mesh would not resolve with the restore."""
    _, refusals = after.resolve()
    if purges := [each.subject for each in refusals if each.code is Code.PURGE_REFUSED]:
        raise RefusedError(
            f"these purge requests conflict with the restore: {', '.join(purges)}\n"
            "remove them, then repeat this command",
            f"gitmesh purge {shlex.join(purges)} --done --sync",
        )
    stopped = (each.subject for each in refusals if each.code is Code.SERVICE_STOPPED)
    if providers := [each for each in stopped if each != id_]:
        raise RefusedError(
            f"{id_} needs these stopped services: {', '.join(providers)}\n"
            "resume them, then repeat this command",
            f"gitmesh resume {shlex.join(providers)} --sync",
        )
    for each in refusals:
        raise RefusedError(describe_refusal(each), f"gitmesh explain {each.code}")


def _plan_restore(
    checkout: Checkout,
    status: MeshStatus,
    id_: str,
    points: Sequence[Point],
    options: RestoreOptions,
    *,
    source: Assignment | None,
    replay: LogChoice = LogChoice(),  # noqa: B008 - it is immutable
) -> tuple[PointRestore, Changes]:
    """Return the restore, and the changes of images and paths that accompany its request."""
    owner = source.id if source else id_
    assert options.at is not None
    point = replay.moment or select_point(owner, points, options.at)
    available = [name for name in saved_data(checkout, owner, point) if name in data_nodes(checkout, id_)]
    if replay.logs:
        available = restorable_data(checkout.mesh, checkout.record, id_)
    for name in options.only:
        if "/" in name:
            raise UsageError(
                f"--only takes a whole requirement, not a path: {', '.join(available)}",
                f"gitmesh restore {owner} --at {point.id} --extract {shlex.quote(name)} --to rescued",
            )
        if name not in available:
            raise UsageError(f"the restore point has no `{name}`\n--only accepts: {', '.join(available)}")
    parts = [name for name in available if name in options.only or not options.only]
    skipped = [name for name in available if name not in parts]
    places = _parse_places(checkout, id_, options.places, parts)

    is_done = restore_phase(checkout, status, id_) is TransferPhase.DONE
    unfinished = None if is_done else _requested_transfer(checkout, id_)
    if source:  # the purpose of a copy is to test the target's images
        images: Changes = {}
    elif replay.logs and not options.keep_images:  # or the release job would repeat a bad migration
        if not point.commit:
            raise RefusedError(
                f"no report shows which images of {id_} were healthy at {describe_second(point.time)}\n"
                "pass a restore point's ID to --at, or pass --keep-images, which repeats the current "
                "release jobs on the restored data",
                f"gitmesh backup list {id_}",
            )
        images = reset_images(checkout, id_, point)
    elif skipped or options.keep_images:  # older images may not be able to read the skipped parts
        images = _running_images(checkout, unfinished) if unfinished else {}
    else:
        images = reset_images(checkout, id_, point)

    # The replaced request may have given a directory a new path, which its data never reached.
    unmoved = {}
    for name, current, requested in _new_paths(unfinished) if unfinished else ():
        if name in parts:
            places.setdefault(name, requested)
        else:
            unmoved[name] = current
    if not (source or options.keep_images):
        require_earlier_jobs(
            checkout.with_files(images), id_, point, is_partial=bool(skipped and not replay.logs)
        )
    changes = dict(images)
    for name, path in (places | unmoved).items():
        changes |= place_requirement(checkout.with_files(changes), id_, name, path).changes

    restore = PointRestore(
        assignment=id_,
        point=point,
        parts=parts,
        skipped=skipped,
        places=places,
        images=image_resets(checkout.mesh, checkout.with_files(images).mesh, id_),
        trust_dump=options.trust_dump,
        logs=replay.logs,
        notes=latest_point_notes(points, point) if options.at == LATEST else replay.notes,
        absent=list(_absent_nodes(checkout, status, id_, parts)),
        stays_stopped=checkout.mesh.assignments[id_].stopped,
        last_consistent=max((each for each in points if each <= point and not each.fallback), default=None),
    )
    if source:
        changes |= borrow_keys(checkout.with_files(changes), id_, source, options.with_keys)
        notes = list(describe_copy(checkout.with_files(changes), id_, source))
        restore = replace(restore, copy_of=source.id, notes=notes)
    if dropped := [name for name in skipped if unfinished and name in unfinished.origins]:
        note = f"cancels the unfinished restore of: {', '.join(dropped)}; that may still end first"
        restore = replace(restore, notes=[*restore.notes, note])
    return restore, checkout.differing(changes)


def _absent_nodes(
    checkout: Checkout, status: MeshStatus, id_: str, parts: Sequence[str]
) -> Iterator[AbsentNode]:
    """Yield the nodes that the restore needs once main is deployed, but that may never carry it out."""
    located = data_nodes(replace(checkout, record=checkout.resolve()[0].record), id_)
    silent = {each.node for each in status.nodes if each.silent}
    holders = {node_of(id_), *(node for part, node in located.items() if part in parts)}
    needed = set(holders)
    if checkout.record.of(id_).resources.keys() & parts:  # every copy must stop, unless it is revoked
        writers = map(node_of, possible_copies(checkout.record, id_))
        needed.update(name for name in writers if is_trusted(checkout.mesh, name))
    for name in sorted(needed):
        is_revoked = name in checkout.mesh.nodes and checkout.mesh.nodes[name].state == "revoked"
        if is_revoked or name in silent:
            yield AbsentNode(
                name, is_revoked, lost_node_advice(checkout, name), has_only_replica=name not in holders
            )


def _parse_places(checkout: Checkout, id_: str, texts: Sequence[str], parts: Sequence[str]) -> dict[str, str]:
    needs = checkout.mesh.modules[module_of(id_)].requires
    directories = [name for name in parts if needs[name].contract == "directory"]
    places = {}
    for text in texts:
        name, _, path = text.partition("=")
        if name not in directories or not path:
            raise UsageError(
                "--place expects REQUIREMENT=PATH for a directory that is restored: "
                f"{', '.join(directories) or 'none'}\n"
                "to make room for a database or bucket, move its server's directory with `gitmesh place`"
            )
        places[name] = path
    return places


def _requested_transfer(checkout: Checkout, id_: str) -> RecordedTransfer | None:
    """Return the transfer for main's restore request, unless a deployment has recorded its end."""
    if (request := checkout.mesh.assignments[id_].restore) is None:
        return None
    record = checkout.resolve()[0].record
    return record.transfers.get(restore_id(record.of(id_).as_, request.request))


def _new_paths(transfer: RecordedTransfer) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the current path and the new path of each directory that moves within its node."""
    for name, origin in transfer.origins.items():
        target = transfer.targets[name]
        if origin.kind == "directory" and origin.node == target.node and origin.where != target.where:
            yield name, origin.where, target.where


def _running_images(checkout: Checkout, unfinished: RecordedTransfer) -> Changes:
    """Return the changes that undo the image resets of the requests that were never carried out."""
    id_, data = unfinished.spec.assignment, next(iter(unfinished.origins.values()))
    service = checkout.mesh.assignments[id_]
    for each in request_history(checkout, id_):
        was = earlier_assignment(each.before, service)
        if was and image_data_versions(module_with_images(each.before, was)) == data.versions:
            return copy_images(checkout, service, each.before, was)
    return {}


def _is_under_way(checkout: Checkout, status: MeshStatus, restore: PointRestore) -> bool:
    """Return whether main has this request, and the nodes have neither finished nor given up on it."""
    assignment = checkout.mesh.assignments[restore.assignment]
    id_, request = assignment.id, assignment.restore
    if (
        request is None
        or request.point != restore.point.id
        or (restore.trust_dump and not request.trust_dump)
    ):
        return False
    if request.logs != restore.logs:
        return False
    if not request.logs and set(request.only or (*restore.parts, *restore.skipped)) != set(restore.parts):
        return False
    if pending_restore(checkout.record, assignment):
        return True
    # The record lags behind the node.
    has_ended = is_running(status, [id_]) or restore_phase(checkout, status, id_) is TransferPhase.ABORTED
    return not has_ended and _requested_transfer(checkout, id_) is not None
