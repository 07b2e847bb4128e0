"""Start and end the uploader of each covered server, and remove the slots of the others.

The timers are transient and the targets are in memory, so the pull at boot creates both again.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import Declaration, ProvisionSpec
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.wal import LogSpec, log_identity
from gitmesh.fsops import RootDir
from gitmesh.host.adapters.base import Backend
from gitmesh.host.backup.wal.server import SERVER_ERRORS, admin_session, release_slot
from gitmesh.host.backup.wal.state import (
    LogTarget,
    load_progress,
    load_target,
    progress_folder,
    save_target,
    target_folder,
    uploaded_servers,
)
from gitmesh.host.backup.wal.upload import UPLOAD_SECONDS, run_uploader
from gitmesh.host.fill.open_bundle import OpenedBundle
from gitmesh.host.node.data_lock import is_fenced
from gitmesh.host.node.home import BACKUPS
from gitmesh.host.node.log_idle import LOG_UNIT_PREFIX
from gitmesh.host.node.programs import ContainerError, has_systemd, last_line, run, unit_state
from gitmesh.host.providers.backends import backend_of
from gitmesh.host.runtimes.podman.download import inherited_environment


def maintain_uploaders(root: RootDir, bundle: OpenedBundle, healthy: Collection[str]) -> Iterator[Condition]:
    """Make the uploaders match the declaration, and yield a condition for each that cannot start."""
    declaration = bundle.declaration
    logs = declaration.backup.logs if declaration.backup else {}
    for id_, log in logs.items():
        try:
            _keep_uploading(root, bundle, id_, log, is_healthy=id_ in healthy)
        except (ContainerError, OSError) as error:
            yield Condition(id_, Reason.BACKUP_FAILED, f"cannot start saving its log: {error}")
    # On failure, the next pull tries again, and the slot stays limited.
    covered = {declaration.assignments[id_].as_ for id_ in logs}
    departing = _departing_services(root, declaration)
    for identity in set(uploaded_servers(root)) - covered - departing:
        with suppress(ContainerError, OSError):
            _end_uploader(root, identity)
    for identity in departing.intersection(uploaded_servers(root)):
        with suppress(ContainerError, OSError):
            _schedule(root, identity)
    for id_ in declaration.assignments.keys() & set(healthy) - logs.keys():
        with suppress(OSError, *SERVER_ERRORS):
            _release_server(root, bundle, id_)


def _departing_services(root: RootDir, declaration: Declaration) -> set[str]:
    """Return the identities that are assigned elsewhere, but accept writes here during the copy."""
    if not (declaration.backup and declaration.backup.settings.continuous):
        return set()
    here = {each.as_ for each in declaration.assignments.values()}
    moving = {each.as_ for each in declaration.transfers.values() if each.is_move}
    return {identity for identity in moving - here if not is_fenced(root.path, identity)}


def _keep_uploading(root: RootDir, bundle: OpenedBundle, id_: str, log: LogSpec, *, is_healthy: bool) -> None:
    target = _build_target(root, bundle, id_, log)
    if target is None:
        return
    identity = target.identity
    before, progress = load_target(root, identity), load_progress(root, target)
    if not (is_healthy or before or progress.cluster):
        return  # the server has not started here yet
    unsaved = before.unsaved_arrivals(progress.last) if before else {}
    arrivals = _arrivals(bundle, id_, unsaved)
    root.update(_slot_marker(identity), b"")
    save_target(root, replace(target, arrivals=arrivals))
    _schedule(root, identity)
    if arrivals != unsaved and any(arrivals.values()) and has_systemd(root.path):
        run("systemctl", "start", "--no-block", f"{LOG_UNIT_PREFIX}{identity}.service")


def _arrivals(bundle: OpenedBundle, server: str, unsaved: Mapping[str, int]) -> dict[str, int]:
    """Return `LogTarget.arrivals`. A repair trusts a snapshot from after the deploy that ends a transfer."""
    arrivals = {name: ended or bundle.verified.deploy.issued for name, ended in unsaved.items()}
    for transfer in bundle.declaration.transfers.values():
        for part in transfer.parts:
            if part.target.provider == server != part.source.provider:
                arrivals[f"{module_of(transfer.assignment)}.{part.name}"] = 0
    return arrivals


def _build_target(root: RootDir, bundle: OpenedBundle, id_: str, log: LogSpec) -> LogTarget | None:
    """Return None until the vault has delivered the secrets."""
    declaration, backup = bundle.declaration, bundle.declaration.backup
    assert backup is not None
    spec, secrets = declaration.assignments[id_], bundle.values.secrets
    backend = _backend(root, bundle, id_, spec.provides[log.contract])
    if not (backend and backend.admin and secrets.keys() >= {backup.credential, log.passwords[-1]}):
        return None
    container, name = spec.containers[log.container], f"{id_.partition('@')[0]}.{log.container}"
    return LogTarget(
        identity=spec.as_,
        generation=len(log.passwords),
        settings=backup.settings,
        address=backend.address or "",
        port=backend.port or 0,
        login=backend.login or "",
        secrets={
            "admin": backend.admin.text(),
            "credential": secrets[backup.credential].value.text(),
            "password": secrets[log.passwords[-1]].value.text(),
        },
        image=container.image,
        container=f"{declaration.name}.{name}" if has_systemd(root.path) else "",
        mounts={
            path: root.shown(each.location)
            for path, each in container.mounts.items()
            if each.kind == "directory"
        },
    )


def _backend(root: RootDir, bundle: OpenedBundle, id_: str, provision: ProvisionSpec) -> Backend | None:
    return backend_of(
        bundle.declaration, id_, provision, applying=bundle.applying, enter=None, root=root.path
    )


def _schedule(root: RootDir, identity: str) -> None:
    """Ensure the server's timer. A node without systemd uploads during each pull instead."""
    if not has_systemd(root.path):
        run_uploader(root, identity)
        return
    unit, started_with = LOG_UNIT_PREFIX + identity, f"{target_folder(identity)}/timer"
    python = bytes(Path(sys.executable).parent)  # an upgrade may install gitmesh elsewhere
    if root.read_if_there(started_with) == python and unit_state(f"{unit}.timer") == "active":
        return
    _stop_units(identity)
    started = run(
        *("systemd-run", "--quiet", "--collect", f"--unit={unit}"),
        f"--description=gitmesh: the write-ahead log of {identity}",
        *("--on-active=1", f"--on-unit-active={UPLOAD_SECONDS}", "--timer-property=AccuracySec=1"),
        *("--property=UMask=0077", "--property=LimitCORE=0", *inherited_environment()),
        *("--property=SyslogLevel=notice", "--property=LogLevelMax=notice"),  # hides each start and end
        *(sys.executable, "-P", "-m", "gitmesh", "backup", "run", "--due", log_identity(identity)),
    )
    if started.returncode:
        raise ContainerError(f"systemd-run: {last_line(started.stderr)}")
    root.write(started_with, python)


def _stop_units(identity: str) -> None:
    for kind in ("timer", "service"):
        run("systemctl", "stop", f"{LOG_UNIT_PREFIX}{identity}.{kind}")


def _end_uploader(root: RootDir, identity: str) -> None:
    """Request the last upload, which removes the target. Then remove everything else."""
    if target := load_target(root, identity):
        save_target(root, replace(target, is_ending=True))
        _schedule(root, identity)
    if load_target(root, identity) is None:
        if has_systemd(root.path):
            _stop_units(identity)
        root.remove_tree(progress_folder(identity))
        root.remove_tree(target_folder(identity))


def _slot_marker(identity: str) -> str:
    """Return the file that exists while the server may have the slot."""
    return f"{BACKUPS}/{identity}.slot"


def _release_server(root: RootDir, bundle: OpenedBundle, id_: str) -> None:
    spec = bundle.declaration.assignments[id_]
    if not root.exists(_slot_marker(spec.as_)) or root.exists(target_folder(spec.as_)):
        return
    for provision in spec.provides.values():
        if provision.adapter == "postgres" and (backend := _backend(root, bundle, id_, provision)):
            with admin_session(backend) as session:
                release_slot(session)
            root.remove(_slot_marker(spec.as_))
