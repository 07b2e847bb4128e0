"""`gitmesh pull --upgrade`: migrate PostgreSQL data to the declared major version (G8).

This is the manual form of `host.data.drivers.cluster`, for upgrades that are not declared as transfers.
An undo record is written first, so the next pull can clean up after a crash.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh.core.data.marker import AwaitedContent
from gitmesh.core.model import codec
from gitmesh.core.model.database_images import POSTGRESQL
from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.image_versions import compare_versions, version_in
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.data.copy_hints import UPGRADE_PAGE
from gitmesh.host.data.drivers.cluster_servers import (
    DeclaredServer,
    IsolatedServers,
    UpgradeError,
    check_free_space,
    find_server,
    manual_upgrade_error,
    remove_servers,
)
from gitmesh.host.data.executor import run_local
from gitmesh.host.data.journal import remove_journal
from gitmesh.host.data.observe import is_awaited
from gitmesh.host.data.store import expected_in
from gitmesh.host.fill.result import FilledAssignment, assign_command
from gitmesh.host.node.home import HOME, UPGRADE_UNDO, DamagedStateError
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.markers import MARKER, NEXT_PLACE, folder_of, holds_anything, marker_in
from gitmesh.host.node.pause import active_pause, paused_assignments
from gitmesh.host.node.programs import ContainerError, run, stop_container, systemctl, unit_state
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.admit import admit, earlier_bundles
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.fill import fill
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.podman import manual_changes
from gitmesh.host.runtimes.podman.images import image_environment, image_exists
from gitmesh.host.runtimes.postgres_upgrade import (
    check_dump,
)
from gitmesh.host.runtimes.units import MeshOwner

_TEMPORARY_ID = "upgrade"
"""The assignment id in the temporary servers' file paths. Real ids contain `@`, so it cannot collide."""


class _Undo(Struct, frozen=True):
    """The undo record of an upgrade that writes to the empty `location` and stops `units`."""

    location: str
    units: tuple[str, ...]


def upgrade(installation: Installation, id_: str, now: int, progress: Callable[[str], None]) -> str:
    """Migrate the data of the assignment `id_`, reporting each step to `progress`.

    Return the command that confirms the move, or an empty string if a commit already does. Raises
    `UpgradeError`, `ContainerError` and the errors of `pull`.
    """
    waits = "waiting for a running pull to finish"
    with (
        RootDir(installation.root) as root,
        exclusive_lock(installation.root / HOME, lambda _: progress(waits)),
    ):
        clean_up_upgrade(root)
        _check_not_paused(root, id_, now)
        node = LocalNode.read(installation, root, now)
        bundle = reopen(node, last_accepted(node).accepted, Notes())
        filled = None if bundle is None else admit(node, fill(node, bundle)).declaration.assignments.get(id_)
        if bundle is None or filled is None:
            raise UpgradeError("the assignment is waiting for something else; run `gitmesh pull` for details")
        if _is_automatic(bundle.declaration, id_):
            raise UpgradeError("this upgrade runs automatically; see `gitmesh status`")
        name = _pending_directory(root, filled)
        if not create_runtime(
            root, bundle.declaration, bundle.values, installation.runtime
        ).starts_containers:
            raise manual_upgrade_error("this node runs no containers")
        if not all(image_exists(each.spec.image) for each in filled.containers.values()):
            raise UpgradeError("the new image has not been pulled yet; run `gitmesh pull` for details")
        new = find_server(filled, filled.directories[name].location)
        _check_not_downgrade(new, name)
        before: list[FilledAssignment | None] = [*last_applied(node).values()]
        if history := node.state.run_histories().get(id_):
            # If a commit set `moved` too early, the last applied version is no longer the old version.
            before.append(earlier_bundles(node, bundle).assignment(history.worked, id_))
        old = _find_old_server(root, filter(None, before), new, name)
        is_confirmed = filled.directories[name].moving is None
        if not _is_migrated(root, old, new, filled.directories[name].subs):
            if is_confirmed:
                progress(
                    "a commit already sets `moved`, so the old server will not restart if the upgrade fails"
                )
            old_end, new_end = (Endpoint(Storage.CLUSTER, node.name, each.location) for each in (old, new))
            part = Part(name, old_end, new_end)
            transfer = Transfer(id=_TEMPORARY_ID, as_=filled.spec.as_, assignment=id_, parts=(part,))
            owner = MeshOwner(bundle.declaration.mesh, bundle.declaration.name)
            target = _ManualUpgrade(root, IsolatedServers(root, owner, _TEMPORARY_ID, old, new), progress)
            run_local(root, transfer, lambda _: target, now, progress)
        return "" if is_confirmed else assign_command(id_, f"--moved {name}")


def clean_up_upgrade(root: RootDir) -> None:
    """Remove an upgrade's temporary servers, and undo the upgrade unless it wrote its marker.

    The caller must hold the node's lock. Raises `ContainerError`, `DamagedStateError` and OSError.
    """
    remove_journal(root, _TEMPORARY_ID)  # the old server may have restarted, so the copy cannot be promoted
    _undo_upgrade(root)


def _undo_upgrade(root: RootDir) -> None:
    blob = root.read_if_there(UPGRADE_UNDO)
    if blob is None:
        return
    try:
        undo = codec.decode(_Undo, json.loads(blob))
    except (ValueError, codec.DecodeError):
        raise DamagedStateError(
            root.shown(UPGRADE_UNDO), "is damaged", "remove the file and reboot the machine"
        ) from None
    remove_servers(root, _TEMPORARY_ID)
    if not root.exists(f"{undo.location}/{MARKER}"):
        # Delete first, because the old server may need the space.
        run("find", root.shown(undo.location), "-mindepth", "1", "!", "-path", "*/lost+found*", "-delete")
        for unit in undo.units:
            with suppress(ContainerError):  # systemd keeps retrying, and status shows the error
                systemctl("start", unit)
                manual_changes.record_start(root, unit)
    root.remove(UPGRADE_UNDO)


# --- Preflight checks ---


def _check_not_paused(root: RootDir, id_: str, now: int) -> None:
    """Raise `UpgradeError` during a pause: the database would stay down without status reporting it."""
    pause = active_pause(root, None, now)
    if pause or id_ in paused_assignments(root, now):
        name = id_ if pause is None else "" if pause.here else node_of(id_)
        raise UpgradeError(
            f"the new server cannot start during a pause; first run: gitmesh node resume {name}".strip()
        )


def _is_automatic(declaration: Declaration, id_: str) -> bool:
    return any(each.assignment == id_ for each in declaration.transfers.values())


def _pending_directory(root: RootDir, filled: FilledAssignment) -> str:
    """Return the name of the one local directory that awaits an upgrade, or raise `UpgradeError`."""
    names = [name for name, each in filled.directories.items() if each.earlier and is_awaited(root, each)]
    if not names:
        raise UpgradeError(
            "no upgrade is pending; deploy a module with `upgrade: {major: manual}`, then commit the new "
            f"version (see {UPGRADE_PAGE})"
        )
    origin = filled.directories[names[0]].moving
    if origin is not None and not filled.id.endswith(f"@{origin.node}"):
        raise manual_upgrade_error(f"the assignment is moving from {origin.node}")
    if names[1:]:
        raise manual_upgrade_error("the assignment has more than one new directory")
    return names[0]


def _check_not_downgrade(new: DeclaredServer, name: str) -> None:
    """Raise `UpgradeError` for a downgrade, because pg_dumpall cannot read a newer server.

    In that case the target directory holds the data needed for a rollback.
    """
    image = new.filled.containers[new.container].spec.image
    new_version = version_in(image_environment(image).get(POSTGRESQL.version, ""), POSTGRESQL.upgrade)
    old_version = new.filled.directories[name].earlier
    if old_version and new_version and compare_versions(new_version, old_version) < 0:
        raise UpgradeError(
            f"a dump cannot downgrade the data from version {old_version} to {new_version}; "
            f"stay on {old_version}, or roll back to "
            f"the data from before the upgrade and lose all later writes (see {UPGRADE_PAGE})"
        )


def _find_old_server(
    root: RootDir, before: Iterable[FilledAssignment], new: DeclaredServer, name: str
) -> DeclaredServer:
    """Return the server in `before` that has the data of directory `name`, or raise `UpgradeError`."""
    awaited = new.filled.directories[name]
    # The marker is not enough, because directories left by earlier upgrades have it too.
    marker, origin = awaited.marker, awaited.left if awaited.moving is None else awaited.moving.location
    for filled in before:
        for each in filled.directories.values():
            if marker is None or each.marker != marker or each.location != origin:
                continue
            old, kept = find_server(filled, each.location), folder_of(marker.as_, marker.directory)
            if marker_in(root, old.location) != marker or not root.exists(f"{old.cluster}/PG_VERSION"):
                raise UpgradeError(
                    f"the data is not in {root.shown(old.cluster)}; run `gitmesh pull` for details"
                )
            # Without either record, the old server would start again after the copy.
            noted = root.read_if_there(f"{kept}/{NEXT_PLACE}") == root.shown(new.location).encode()
            if not (noted or isinstance(expected_in(root, kept), AwaitedContent)):
                raise UpgradeError("no pull has prepared the upgrade yet; run `gitmesh pull` for details")
            if is_at_or_below(old.location, new.location) or is_at_or_below(new.location, old.cluster):
                raise UpgradeError("the old and new directories overlap; choose another place")
            return old
    raise UpgradeError(
        "this node no longer has the old version's configuration; revert the upgrade and start it again"
    )


def _is_migrated(root: RootDir, old: DeclaredServer, new: DeclaredServer, subs: Collection[str]) -> bool:
    """Return whether the data is already migrated. Raise `UpgradeError` if the target has other content."""
    new_marker = root.read_if_there(f"{new.location}/{MARKER}")
    if new_marker == root.read(f"{old.location}/{MARKER}"):
        return True
    if new_marker is not None or holds_anything(root, new.location, subs):
        shown = shlex.quote(root.shown(new.location))
        raise UpgradeError(f"{shown} holds an older copy or other content; remove it or move it away")
    return False


# --- Migration ---


class _ManualUpgrade(Struct, frozen=True):
    """The driver that loads directly into the new directory. Writing the marker promotes the copy."""

    root: RootDir
    servers: IsolatedServers
    progress: Callable[[str], None]

    def observe(self, size: int) -> None:
        check_free_space(self.root, self.servers.old, self.servers.new)

    def inbox(self) -> Path:
        return Path(self.root.shown(self.servers.new.location))

    def stage(self, *, final: bool) -> None:
        unit = f"{self.servers.service.container}.service"
        for each in self._migrate(unit) if final else self._start_and_check(unit):
            self.progress(f"not migrated: {each}")

    def promote(self) -> None:
        marker = self.root.read(f"{self.servers.old.location}/{MARKER}")
        self.root.write(f"{self.servers.new.location}/{MARKER}", marker, 0o444)

    def discard(self) -> None:
        try:
            _undo_upgrade(self.root)
        except KeyboardInterrupt:  # the command ignores any further Ctrl-C
            _undo_upgrade(self.root)
            raise

    def _start_and_check(self, unit: str) -> list[str]:
        servers, ran = self.servers, unit_state(unit)
        undo = _Undo(servers.new.location, () if ran in ("inactive", "failed") else (unit,))
        self.root.write(UPGRADE_UNDO, json.dumps(codec.encode(undo)).encode())
        self.progress(f"starting the new server in isolation on {self.inbox()}")
        servers.start_new()
        if ran == "active":
            check_dump(servers.service, servers.target)
            servers.service.checkpoint()
        return servers.files_left_behind()

    def _migrate(self, unit: str) -> list[str]:
        self.progress("stopping the old server and restarting it in isolation")
        manual_changes.record_own_stop(self.root, unit)
        stop_container(unit)
        omitted = self.servers.migrate(self.progress)
        if unit_state(unit) not in ("inactive", "failed"):
            raise UpgradeError(f"{unit} was started during the upgrade")
        return omitted
