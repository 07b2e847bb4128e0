"""Restart or resume an assignment on request, with the configuration from the last pull."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.health import Health, health_timeout
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.apply.due_jobs import due_jobs
from gitmesh.host.apply.order import container_order
from gitmesh.host.fill.holes import Values
from gitmesh.host.node.enrolment import SERVICE
from gitmesh.host.node.home import HOME
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.pause import pause_assignment
from gitmesh.host.node.programs import ContainerError, has_systemd, run
from gitmesh.host.node.release_ledger import load_ledger, save_ledger
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.runtimes.create import create_runtime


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


def repeat_release_jobs(installation: Installation, id_: str, on_wait: Callable[[str], None]) -> bool:
    """Start a pull that migrates a loaded dump, and return whether the jobs have succeeded by its end."""
    with RootDir(installation.root) as root:
        with exclusive_lock(installation.root / HOME, on_wait):
            ledger = load_ledger(root, id_)
            was_down = ledger.has_no_version
            ledger.forget_data()
            ledger.has_no_version = was_down  # it already runs on the dump
            save_ledger(root, id_, ledger)
        if has_systemd(installation.root):
            run("systemctl", "start", SERVICE)
        return not load_ledger(root, id_).is_foreign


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
        with exclusive_lock(installation.root / HOME, on_wait):
            filled = last_applied(LocalNode.read(installation, root, now)).get(id_)
            runtime = create_runtime(root, declaration, Values(), installation.runtime)
            if filled is None or not runtime.starts_containers:
                raise ContainerError(f"{id_} has never been started on this node")
            ledger = load_ledger(root, id_)
            if ledger.has_no_version and due_jobs(filled, ledger):
                raise ContainerError(
                    f"{id_} cannot start until its release jobs succeed; see `gitmesh status`"
                )
            order = [each for each in container_order(filled) if each in containers]
            # Let systemd both stop and start, so that Ctrl-C or a lost connection leaves nothing stopped.
            for name in order:
                runtime.restart(filled, name)
        end = time.monotonic() + max(
            (health_timeout(filled.containers[each].spec) for each in order), default=0
        )
        while True:
            # A runtime caches container state, so each poll needs a new instance.
            runtime = create_runtime(root, declaration, Values(), installation.runtime)
            found = {name: runtime.health(filled, name) for name in order}
            starting = any(not each.works and each.reason is Reason.STARTING for each in found.values())
            if not starting or time.monotonic() > end:
                return found
            time.sleep(1)
