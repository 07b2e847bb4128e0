"""Restart or resume an assignment on request, with the configuration from the last pull."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from functools import partial

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.health import Health, health_timeout
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.apply.due_jobs import due_jobs
from gitmesh.host.apply.order import container_order
from gitmesh.host.apply.update import apply
from gitmesh.host.fill.holes import Values
from gitmesh.host.fill.result import FilledAssignment, FilledDeclaration
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.home import HOME
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.pause import active_pause, pause_assignment, paused_assignments
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.node.release_ledger import load_ledger
from gitmesh.host.node.state import AppliedAssignment
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.slots import declared_name, in_slots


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
    containers: Collection[str],
    now: int,
    on_wait: Callable[[str], None],
) -> dict[str, Health]:
    """Restart `containers`, and return their health once each is healthy, has failed or timed out.

    A running pull would treat the restart as drift, so this calls `on_wait` and waits for it. Raises
    `ContainerError` and the errors of `pull`.
    """
    with RootDir(installation.root) as root:
        node = LocalNode.read(installation, root, now)
        replaced = _restart_start_first(node, declaration, id_, containers, on_wait)
        with exclusive_lock(installation.root / HOME, on_wait):
            filled = last_applied(node).get(id_)
            runtime = create_runtime(root, declaration, Values(), installation.runtime)
            if filled is None or not runtime.starts_containers:
                raise ContainerError(f"{id_} has never been started on this node")
            ledger = load_ledger(root, id_)
            if ledger.has_no_version and due_jobs(filled, ledger):
                raise ContainerError(
                    f"{id_} cannot start until its release jobs succeed; see `gitmesh status`"
                )
            filled = in_slots(filled, node.state.slots(id_))
            order = [each for each in container_order(filled) if declared_name(each) in containers]
            # Let systemd both stop and start, so that Ctrl-C or a lost connection leaves nothing stopped.
            for name in order:
                if declared_name(name) not in replaced:
                    runtime.restart(filled, name)
        end = time.monotonic() + max(
            (health_timeout(filled.containers[each].spec) for each in order), default=0
        )
        while True:
            # A runtime caches container state, so each poll needs a new instance.
            runtime = create_runtime(root, declaration, Values(), installation.runtime)
            found = {declared_name(name): runtime.health(filled, name) for name in order}
            starting = any(not each.works and each.reason is Reason.STARTING for each in found.values())
            if not starting or time.monotonic() > end:
                return found
            time.sleep(1)


def _restart_start_first(
    node: LocalNode,
    declaration: Declaration,
    id_: str,
    containers: Collection[str],
    on_wait: Callable[[str], None],
) -> Collection[str]:
    """Replace the running start-first `containers` through an ordinary update, and return their names.

    Pulls may run between the steps, and finish the update if this command is interrupted.
    """
    if not node.state.slots(id_):
        return ()
    if id_ in paused_assignments(node.root, node.now) or active_pause(node.root, None, node.now):
        return ()  # an update would undo the operator's edits, and no pull would finish it
    lock = partial(exclusive_lock, node.root.path / HOME)
    new_runtime = partial(create_runtime, node.root, declaration, Values(), node.installed.runtime)
    with lock(on_wait):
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
        node.state.save_assignment(
            id_, replace(record, edited=tuple(sorted({*record.edited, *old.values()})))
        )
    while True:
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
        raise ContainerError(f"{id_} keeps serving from its old container: {why}")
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
