"""Restart or resume an assignment on request, with the configuration from the last pull."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from contextlib import ExitStack
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, Reason, may_end_with_restart
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.health import AssignmentHealth, Health, health_timeout
from gitmesh.core.model.image_versions import version_tags
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.apply.due_jobs import due_jobs
from gitmesh.host.apply.history import restart_health_watch
from gitmesh.host.apply.order import container_order
from gitmesh.host.apply.outcome_log import may_apply_stop_first
from gitmesh.host.apply.update import apply
from gitmesh.host.apply.versions import was_rejected
from gitmesh.host.fill.holes import Values
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.home import HOME
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.outbox import load_outbox
from gitmesh.host.node.pause import active_pause, pause_assignment, paused_assignments
from gitmesh.host.node.programs import ContainerError, has_systemd
from gitmesh.host.node.release_ledger import load_ledger
from gitmesh.host.node.state import APPLIED, AppliedAssignment, StateStore
from gitmesh.host.pull.extra_pulls import FollowUp, schedule_extra_pulls
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.poll_script import PollStep
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.pull.reporting.node_documents import last_reported
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.slots import declared_name, in_slots

_MAX_PULL_INTERVAL = 5
_PULL_MARGIN_SECONDS = 60
"""The time for the pulls themselves, in addition to the health timeouts."""


class OldContainerKeptError(ContainerError):
    """A replacement did not become healthy beside the container that it was to replace."""


class SecretsRejectedError(OldContainerKeptError):
    """Only the old container has the secrets that work, so stopping it would take the service down."""


class UpdateFailedError(ContainerError):
    """A stop-first update failed. `serves_again` is whether the previous version is back and healthy."""

    def __init__(self, message: str, *, serves_again: bool = False) -> None:
        super().__init__(message)
        self.serves_again = serves_again


class RestartOutcome(Struct, frozen=True):
    """The `health` of the restarted containers, and the image tags of any update that was applied."""

    health: dict[str, Health]
    updated_to: tuple[str, ...] | None = None


class RestartListener(Struct, frozen=True):
    """`on_wait` receives the holder of a lock. `on_step` receives each step, repeatedly while it lasts."""

    on_wait: Callable[[str], None]
    on_step: Callable[[str], None]


def resume(installation: Installation, declaration: Declaration, id_: str, now: int) -> str:
    """End the assignment's pause, and let pulls start its manually stopped containers.

    Return any remaining obstacle, such as a masked unit, or an empty string. Raises the same errors as
    `restart`.
    """
    with RootDir(installation.root) as root, exclusive_lock(installation.root / HOME):
        pause_assignment(root, id_, None, now)
        runtime = create_runtime(root, declaration, Values(), installation.runtime)
        runtime.resume(id_)
        return runtime.overruled(id_)


def restart(
    installation: Installation,
    declaration: Declaration,
    id_: str,
    *,
    container: str | None,
    now: int,
    listener: RestartListener,
    stop_first: Callable[[], PullResult] | None = None,
) -> RestartOutcome:
    """Restart the serving containers, or one `container`, and wait until each is healthy or has failed.

    With `stop_first`, which runs a pull, no container starts beside its predecessor, and an unfinished return
    to a version that has worked is applied or, with `UpdateFailedError`, rolled back.
    A running pull would treat the restart as drift, so this waits for it. Raises `ContainerError` and the
    errors of `pull`.
    """
    with RootDir(installation.root) as root, ExitStack() as afterwards:
        node = LocalNode.read(installation, root, now)
        afterwards.callback(_report_soon, node, declaration, id_)
        before = node.state.applied().assignments.get(id_, AppliedAssignment(APPLIED))
        # The serving version may have other containers than the declared one.
        known = {*declaration.assignments[id_].containers, *map(declared_name, before.containers)}
        containers = {container} if container else known
        if stop_first:
            replaced = _update_stop_first(node, declaration, id_, containers, listener, pull=stop_first)
        else:
            replaced = _restart_start_first(node, declaration, id_, containers, listener)
        with exclusive_lock(installation.root / HOME, listener.on_wait):
            filled = last_applied(node).get(id_)
            runtime = create_runtime(root, declaration, Values(), installation.runtime)
            if filled is None or not runtime.starts_containers:
                raise ContainerError(f"{id_} has never been started on this node")
            ledger = load_ledger(root, id_)
            if ledger.has_no_version and due_jobs(filled, ledger):
                raise ContainerError(
                    f"{id_} cannot start until its release jobs succeed; see `gitmesh status`"
                )
            if container and container not in filled.containers:
                raise ContainerError(f"{id_} runs {_version(filled)}, which has no container {container}")
            slotted = in_slots(filled, node.state.slots(id_))
            # Let systemd both stop and start, so that Ctrl-C or a lost connection leaves nothing stopped.
            for slot in container_order(slotted):
                if (name := declared_name(slot)) in containers and name not in replaced:
                    listener.on_step(f"stopping {name} of {id_} and starting {_version(filled)} again")
                    runtime.restart(slotted, slot)
        health = _await_health(node, declaration, filled, containers, listener)
        is_updated = stop_first and replaced and _applied_digest(node, id_) != before.digest
        return RestartOutcome(health, _tags(filled) if is_updated else None)


def _await_health(
    node: LocalNode,
    declaration: Declaration,
    filled: FilledAssignment,
    containers: Collection[str],
    listener: RestartListener,
) -> dict[str, Health]:
    """Return the health of `containers` once none is starting, or after their timeout."""
    names = [each for each in container_order(filled) if each in containers]
    end = time.monotonic() + max((health_timeout(filled.containers[each].spec) for each in names), default=0)
    while True:
        # A runtime caches container state, and a pull may switch to a candidate, so each poll reads both.
        runtime = create_runtime(node.root, declaration, Values(), node.installed.runtime)
        slots = node.state.slots(filled.id)
        found = {name: runtime.health(in_slots(filled, slots), slots.get(name, name)) for name in names}
        starting = [name for name, each in found.items() if not each.works and each.reason is Reason.STARTING]
        if not starting or time.monotonic() > end:
            return found
        listener.on_step(f"waiting for {', '.join(starting)} to become healthy")
        time.sleep(1)


def _tags(version: FilledAssignment) -> tuple[str, ...]:
    return version_tags(version.spec.containers.values())


def _version(version: FilledAssignment) -> str:
    return f"version {', '.join(_tags(version))}"


def _update_stop_first(
    node: LocalNode,
    declaration: Declaration,
    id_: str,
    containers: Collection[str],
    listener: RestartListener,
    *,
    pull: Callable[[], PullResult],
) -> Collection[str]:
    """Apply an unfinished start-first update in place if that is allowed, and return the new `containers`.

    Pulls do the work, so the usual checks and the automatic rollback apply, and the node's own pulls finish
    it if this command is interrupted.
    """
    lock = partial(exclusive_lock, node.root.path / HOME, listener.on_wait)
    with lock():
        runtime = create_runtime(node.root, declaration, Values(), node.installed.runtime)
        if not node.state.slots(id_) or _is_paused(node, id_) or runtime.overruled(id_):
            return ()
        update = _unfinished_update(node, id_)
        if update is None:
            return ()
        if not may_apply_stop_first(node.root, update, node.state.applied().assignments[id_]):
            listener.on_step(_describe_skipped(node, update))
            return ()
        listener.on_step(
            f"stopping {id_} and starting the deployed configuration ({_version(update)}), "
            "which has worked here before"
        )
        request_stop_first(node.state, id_, update.digest, containers)
        if id_ in (histories := node.state.run_histories()):  # an earlier failure must not end the wait
            node.state.save_run_histories({**histories, id_: restart_health_watch(histories[id_], node.now)})
    result = pull()
    with lock():
        record = node.state.applied().assignments.get(id_)
        if record is not None and record.stop_first:  # no later pull may interrupt the service unasked
            node.state.save_assignment(id_, replace(record, stop_first=""))
    if record is None or record.stopped or record.stop_first:
        raise ContainerError(f"{id_} cannot be updated now; see `gitmesh status {id_}`")
    timeout = max(map(health_timeout, declaration.assignments[id_].containers.values()))
    start = time.monotonic()
    while _judged_health(node, id_) is AssignmentHealth.STARTING:
        waited = time.monotonic() - start
        if waited >= 2 * timeout + _PULL_MARGIN_SECONDS:
            break
        listener.on_step(_describe_wait(id_, result))
        time.sleep(min(1 + waited // 30, _MAX_PULL_INTERVAL))
        result = pull()
    works = _judged_health(node, id_) is AssignmentHealth.WORKS
    for each in result.conditions:
        if (each.subject, each.reason) == (id_, Reason.ROLLED_BACK):
            raise UpdateFailedError(
                ": ".join((f"{id_} {each.message}", *each.lines[-1:])), serves_again=works
            )
    if not works:
        errors = "; ".join(each.message for each in result.failed if each.subject == id_)
        raise UpdateFailedError(
            f"{id_} failed after its restart: {errors or 'its health check has not passed'}"
        )
    return containers


def _unfinished_update(node: LocalNode, id_: str) -> FilledAssignment | None:
    """Return the declared version if it was rejected, is being checked, or has been requested already."""
    declared = last_applied(node, version_of=node.state.accepted_name()).get(id_)
    if declared is None:
        return None
    record = node.state.applied().assignments[id_]
    identities = {each.identity for each in declared.containers.values()}
    is_checked = any(each.identity in identities for each in record.candidates.values())
    is_rejected = was_rejected(node.state.run_histories().get(id_), declared)
    return declared if is_checked or is_rejected or record.stop_first == declared.digest else None


def _describe_skipped(node: LocalNode, update: FilledAssignment) -> str:
    change = f"the deployed change ({_version(update)})"
    if not was_rejected(node.state.run_histories().get(update.id), update):
        return f"{change} gets traffic only once it is healthy"
    return (
        f"{change} stays rejected; to retry it afterwards, run on {node.name}: gitmesh pull --retry "
        "(if it can never start beside the old container, deploy it with `update: stop-first` in its module)"
    )


def _describe_wait(id_: str, result: PullResult) -> str:
    if any((each.subject, each.reason) == (id_, Reason.ROLLED_BACK) for each in result.conditions):
        return "that version has failed; waiting for the previous version to become healthy"
    return f"waiting for {id_} to become healthy"


def _judged_health(node: LocalNode, id_: str) -> AssignmentHealth:
    """Return the health that pulls have recorded for the applied version."""
    record, history = node.state.applied().assignments.get(id_), node.state.run_histories().get(id_)
    if record is None or record.stopped:  # a new deployment has taken the service down
        return AssignmentHealth.FAILED
    if history is None or history.stands.digest != record.digest or record.candidates:
        return AssignmentHealth.STARTING
    return history.stands.state


def _applied_digest(node: LocalNode, id_: str) -> str:
    record = node.state.applied().assignments.get(id_)
    return record.digest if record else ""


def request_stop_first(state: StateStore, id_: str, digest: str, containers: Collection[str]) -> None:
    """Make the next pull apply the version `digest` stop-first, even if it was rejected."""
    record, histories = state.applied().assignments[id_], state.run_histories()
    selected = (name for name in record.containers if declared_name(name) in containers)
    edited = tuple(sorted({*record.edited, *selected}))
    state.save_assignment(id_, replace(record, edited=edited, stop_first=digest))
    if id_ in histories:
        remaining = {other: each for other, each in histories[id_].bad.items() if other != digest}
        state.save_run_histories({**histories, id_: replace(histories[id_], bad=remaining)})


def _is_paused(node: LocalNode, id_: str) -> bool:
    return id_ in paused_assignments(node.root, node.now) or bool(active_pause(node.root, None, node.now))


def _report_soon(node: LocalNode, declaration: Declaration, id_: str) -> None:
    """Schedule a pull if the last report has a problem that the restart may have ended."""
    needs = declaration.assignments[id_].needs
    reported = last_reported(load_outbox(node.root), node.name, "conditions", Condition)
    if has_systemd(node.root.path) and any(may_end_with_restart(e, id_, needs) for e in reported):
        schedule_extra_pulls(FollowUp((PollStep(1, is_pull=True),)))


def _restart_start_first(
    node: LocalNode,
    declaration: Declaration,
    id_: str,
    containers: Collection[str],
    listener: RestartListener,
) -> Collection[str]:
    """Replace the running start-first `containers` through an ordinary update, and return their names.

    Pulls may run between the steps, and finish the update if this command is interrupted.
    """
    if not node.state.slots(id_):
        return ()
    if _is_paused(node, id_):
        return ()  # an update would undo the operator's edits, and no pull would finish it
    lock = partial(exclusive_lock, node.root.path / HOME)
    new_runtime = partial(create_runtime, node.root, declaration, Values(), node.installed.runtime)
    with lock(listener.on_wait):
        record, runtime = node.state.applied().assignments[id_], new_runtime()
        if record.candidates:
            raise ContainerError(f"{id_} is being updated; wait for it with `gitmesh sync`")
        old = {
            name: slot
            for name, slot in record.slots.items()
            if name in containers and runtime.runs(id_, slot)
        }
        # An update would also start the containers that an operator has stopped.
        if not old or runtime.overruled(id_):
            return ()
        filled = last_applied(node).get(id_)
        if filled is None:
            return ()
        if was_rejected(node.state.run_histories().get(id_), filled):  # no update would try it again
            why = "a replacement with its latest secrets has already failed"
            raise SecretsRejectedError(f"{id_} keeps serving from its old container: {why}")
        node.state.save_assignment(
            id_, replace(record, edited=tuple(sorted({*record.edited, *old.values()})))
        )
    while True:
        listener.on_step(f"replacing {', '.join(old)} of {id_} start-first, on {_version(filled)}")
        with lock():
            current = node.state.applied().assignments.get(id_)
            if current is None or _is_superseded(node, filled, record, current):
                raise ContainerError(
                    "a new deployment has taken over the restart; wait for it with `gitmesh sync`"
                )
            others = frozenset(node.applied_ids()) - {id_}
            only = FilledDeclaration({id_: filled}, (), (), untouched=others)
            (result,) = apply(node.root, only, new_runtime(), now=int(time.time()), bundle=current.bundle)
        if not result.updating or result.failed:
            break
        time.sleep(1)
    after = node.state.applied().assignments[id_]
    kept = set(old.values()).intersection(after.slots.values()).difference(result.started)
    awaits_switch = any(each.since is None for each in after.draining.values())
    if kept or awaits_switch:
        why = "; ".join(result.failed.values()) or result.rejected or "its replacement did not become healthy"
        raise OldContainerKeptError(f"{id_} keeps serving from its old container: {why}")
    return old.keys()


def _is_superseded(
    node: LocalNode, filled: FilledAssignment, initial: AppliedAssignment, current: AppliedAssignment
) -> bool:
    """Return whether a pull has begun to change, stop or move the service since its restart began."""
    identities = {each.identity for each in filled.containers.values()}
    return (
        current.stopped
        or current.digest not in (initial.digest, filled.digest)
        or any(each.identity not in identities for each in current.candidates.values())
        or is_fenced(node.root.path, filled.spec.as_)
    )
