"""Stop an application's containers and jobs for a transfer, and keep them stopped across reboots.

Each service gets a drop-in whose condition never holds, so the fence works without gitmesh.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model.transfer import Storage, Transfer
from gitmesh.fsops import RootDir
from gitmesh.host.data.journal import load_state, save_state
from gitmesh.host.node.data_lock import FENCES
from gitmesh.host.node.programs import (
    await_start,
    has_systemd,
    podman,
    remove_disposable_containers,
    run,
    systemctl,
    unit_state,
)
from gitmesh.host.node.state import APPLIED, AppliedAssignment, StateStore
from gitmesh.host.runtimes.podman import manual_changes
from gitmesh.host.runtimes.podman.installed_units import unit_name_of_file
from gitmesh.host.runtimes.units import ETC_UNITS

_DROP_IN = f"{ETC_UNITS}/{{}}.d/gitmesh-fence.conf"
_TEXT = (
    b"# gitmesh is transferring this service's data; see `gitmesh status`.\n[Unit]\nConditionPathExists=!/\n"
)


class _Fence(Struct, frozen=True):
    """The `units` that a `transfer` blocks, and the containers among them that were `running`."""

    transfer: str
    units: tuple[str, ...]
    running: tuple[str, ...]


def stop_writers(root: RootDir, transfer: Transfer, writers: Collection[str]) -> None:
    """Fence and stop the assignments `writers`. Raises `ContainerError` and OSError."""
    fence = _load_fence(root, transfer)
    if fence is None:
        applied = StateStore(root).applied().assignments
        units = _services(path for id_ in applied.keys() & writers for path in applied[id_].files)
        containers = (each for each in units if not each.endswith(".job.service") and has_systemd(root.path))
        fence = _Fence(
            transfer.id, units, tuple(each for each in containers if unit_state(each) != "inactive")
        )
        save_state(root, f"{FENCES}/{transfer.as_}", fence)
    for unit in fence.units:
        root.update(_DROP_IN.format(unit), _TEXT)
    if fence.units and has_systemd(root.path):
        systemctl("daemon-reload")
        for unit in fence.running:
            await_start(unit)
            manual_changes.record_own_stop(root, unit)
        systemctl("stop", *fence.units)
        # A container that was started by hand outlives its unit.
        podman("rm", "--force", "--ignore", *(each.removesuffix(".service") for each in fence.units))
    for id_ in writers:
        remove_disposable_containers(root.path, id_)


def resume_writers(root: RootDir, transfer: Transfer) -> None:
    """Lift the transfer's fence, if any, and restart the containers that it stopped."""
    if fence := _load_fence(root, transfer):
        remove_drop_ins(root, fence.units)
        if has_systemd(root.path):
            systemctl("daemon-reload")
        _start(fence.running)
        root.remove(f"{FENCES}/{transfer.as_}")


def _start(units: Iterable[str]) -> None:
    for unit in units:
        run("systemctl", "start", "--no-block", unit)


def retire_writers(root: RootDir, transfer: Transfer, writers: Collection[str]) -> None:
    """Lift a completed transfer's fence, after deleting the files that would use the old data.

    The old version is forgotten, so no rollback returns to it. The consumers that an upgrade has stopped
    resume unchanged. The caller must hold the node's lock.
    """
    fence, state = _load_fence(root, transfer), StateStore(root)
    if fence is None:
        return
    applied = state.applied()
    assignments = dict(applied.assignments)
    consumers = assignments.keys() & transfer.replicas if transfer.has_source(Storage.CLUSTER) else set()
    writers = {*writers} - consumers
    for id_ in assignments.keys() & writers:
        old = assignments[id_]
        # A blank fingerprint makes the next apply rewrite or prune the file without reporting drift.
        deleted = {path: "" for path in old.files if unit_name_of_file(path) in ("", *fence.units)}
        for path in deleted:
            root.remove(path)
        places = {each.name: each.target.location for each in transfer.parts if id_ == transfer.assignment}
        directories = {
            name: replace(each, location=places.get(name, each.location))
            for name, each in old.directories.items()
            if name in places or name.partition("/")[0] not in places
        }
        assignments[id_] = AppliedAssignment(APPLIED, files={**old.files, **deleted}, directories=directories)
    state.save_applied(replace(applied, assignments=assignments))
    state.save_run_histories({id_: each for id_, each in state.run_histories().items() if id_ not in writers})
    if any(each.source.kind is Storage.POINT for each in transfer.parts):
        state.save_started_upgrades({**state.started_upgrades(), transfer.as_: frozenset()})
    for unit in fence.units:
        manual_changes.record_own_stop(root, unit)
    remove_drop_ins(root, fence.units)  # systemd enforces them until it loads the new units
    consumer_units = _services(path for id_ in consumers for path in assignments[id_].files)
    if resumed := [each for each in fence.running if each in consumer_units]:
        systemctl("daemon-reload")
        _start(resumed)
    root.remove(f"{FENCES}/{transfer.as_}")


def _load_fence(root: RootDir, transfer: Transfer) -> _Fence | None:
    fence = load_state(root, f"{FENCES}/{transfer.as_}", _Fence)
    return fence if fence and fence.transfer == transfer.id else None


def _services(paths: Iterable[str]) -> tuple[str, ...]:
    """Return the services among an assignment's files, except that of its network."""
    units = sorted(map(unit_name_of_file, paths))
    return tuple(each for each in units if each.endswith(".service") and each.count(".") > 2)


def remove_drop_ins(root: RootDir, units: Iterable[str]) -> None:
    """Delete the fence of each unit that has one."""
    for path in map(_DROP_IN.format, units):
        root.remove(path)
        root.remove_directory(path.rpartition("/")[0])
