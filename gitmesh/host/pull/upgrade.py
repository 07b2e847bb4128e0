"""`gitmesh pull --upgrade`: migrate PostgreSQL data to the declared major version (G8).

Both servers run as declared, but without a network. The old server takes its service's container name, which
podman keeps unique. That prevents two servers on the same files, which PostgreSQL cannot detect across
containers. An undo record is written first, so the next pull can clean up after a crash.
"""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.data.marker import AwaitedContent
from gitmesh.core.model import codec
from gitmesh.core.model.database_images import POSTGRESQL
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.image_versions import compare_versions, version_in
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.transfer import Endpoint, Part, Storage, Transfer
from gitmesh.fsops import RootDir, exclusive_lock
from gitmesh.host.apply.placement import Placement, place_files
from gitmesh.host.data.copy_hints import UPGRADE_PAGE
from gitmesh.host.data.drivers.base import TransferError
from gitmesh.host.data.executor import run_local
from gitmesh.host.data.journal import remove_journal
from gitmesh.host.data.observe import is_awaited
from gitmesh.host.data.store import expected_in
from gitmesh.host.fill.result import FilledAssignment, assign_command
from gitmesh.host.node.home import HOME, DamagedStateError
from gitmesh.host.node.installation import Installation
from gitmesh.host.node.markers import MARKER, NEXT_PLACE, folder_of, holds_anything, marker_in
from gitmesh.host.node.pause import active_pause, paused_assignments
from gitmesh.host.node.programs import ContainerError, podman, run, stop_container, systemctl, unit_state
from gitmesh.host.node.state import APPLIED, AppliedAssignment
from gitmesh.host.pull.last_applied import last_applied
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.steps.admit import admit, earlier_bundles
from gitmesh.host.pull.steps.fetch import last_accepted
from gitmesh.host.pull.steps.fill import fill
from gitmesh.host.pull.steps.verify import reopen
from gitmesh.host.runtimes import manual_changes
from gitmesh.host.runtimes.base import FILES, SECRETS, container_files, hosts_path, text_file
from gitmesh.host.runtimes.create import create_runtime
from gitmesh.host.runtimes.data_versions import host_path_of
from gitmesh.host.runtimes.images import image_environment, image_exists
from gitmesh.host.runtimes.ownership import ownership_from_images
from gitmesh.host.runtimes.postgres_upgrade import (
    NO_LIMIT,
    OLD_SOCKETS,
    SOCKETS,
    ClusterServer,
    check_dump,
    load_dump,
    settings_left_behind,
)
from gitmesh.host.runtimes.run_options import build_run_options
from gitmesh.host.runtimes.units import MeshOwner, volume_name

_UNDO = f"{HOME}/upgrade.json"
_TEMPORARY_ID = "upgrade"
"""The assignment id in the temporary servers' file paths. Real ids contain `@`, so it cannot collide."""
_SHARED_SOCKETS = f"{SECRETS}/{_TEMPORARY_ID}/sockets"
_LABEL = "gitmesh.upgrade"
_OMITTED_OPTIONS = ("network", "network-alias", "publish", "pid", "health-", "no-healthcheck", "stop-")
"""Prefixes of the container options that the temporary servers omit."""
_DEFAULT_WAL_BYTES = 1 << 30
"""Bytes of write-ahead log that a server keeps by default."""


class UpgradeError(TransferError):
    """The upgrade is not possible or has failed. The old data is unchanged."""


class _Undo(Struct, frozen=True):
    """The undo record of an upgrade that writes to the empty `location` and stops `units`."""

    location: str
    units: tuple[str, ...]


class _DeclaredServer(Struct, frozen=True):
    """A PostgreSQL server's `container`, and its `cluster` folder within the directory at `location`."""

    filled: FilledAssignment
    container: str
    location: str
    cluster: str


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
        name = _pending_directory(root, filled)
        if not create_runtime(
            root, bundle.declaration, bundle.values, installation.runtime
        ).starts_containers:
            raise _manual_upgrade_error("this node runs no containers")
        if not all(image_exists(each.spec.image) for each in filled.containers.values()):
            raise UpgradeError("the new image has not been pulled yet; run `gitmesh pull` for details")
        new = _find_server(filled, filled.directories[name].location)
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
            part = Part(name, *(Endpoint(Storage.CLUSTER, node.name, each.location) for each in (old, new)))
            transfer = Transfer(id=_TEMPORARY_ID, as_=filled.spec.as_, assignment=id_, parts=(part,))
            owner = MeshOwner(bundle.declaration.mesh, bundle.declaration.name)
            target = _ClusterTarget(root, owner, old, new, progress)
            run_local(root, transfer, lambda _: target, now, progress)
        return "" if is_confirmed else assign_command(id_, f"--moved {name}")


def clean_up_upgrade(root: RootDir) -> None:
    """Remove an upgrade's temporary servers, and undo the upgrade unless it wrote its marker.

    The caller must hold the node's lock. Raises `ContainerError`, `DamagedStateError` and OSError.
    """
    remove_journal(root, _TEMPORARY_ID)  # the old server may have restarted, so the copy cannot be promoted
    _undo_upgrade(root)


def _undo_upgrade(root: RootDir) -> None:
    blob = root.read_if_there(_UNDO)
    if blob is None:
        return
    try:
        undo = codec.decode(_Undo, json.loads(blob))
    except (ValueError, codec.DecodeError):
        raise DamagedStateError(
            root.shown(_UNDO), "is damaged", "remove the file and reboot the machine"
        ) from None
    for each in podman("ps", "--all", "--quiet", f"--filter=label={_LABEL}").split():
        podman("rm", "--force", "--ignore", "--volumes", each)
    for folder in (FILES, SECRETS):
        root.remove_tree(f"{folder}/{_TEMPORARY_ID}")
    if not root.exists(f"{undo.location}/{MARKER}"):
        # Delete first, because the old server may need the space.
        run("find", root.shown(undo.location), "-mindepth", "1", "!", "-path", "*/lost+found*", "-delete")
        for unit in undo.units:
            with suppress(ContainerError):  # systemd keeps retrying, and status shows the error
                systemctl("start", unit)
                manual_changes.record_start(root, unit)
    root.remove(_UNDO)


# --- Preflight checks ---


def _manual_upgrade_error(why: str) -> UpgradeError:
    return UpgradeError(f"{why}, so the data must be upgraded manually ({UPGRADE_PAGE})")


def _check_not_paused(root: RootDir, id_: str, now: int) -> None:
    """Raise `UpgradeError` during a pause: the database would stay down without status reporting it."""
    pause = active_pause(root, None, now)
    if pause or id_ in paused_assignments(root, now):
        name = id_ if pause is None else "" if pause.here else node_of(id_)
        raise UpgradeError(
            f"the new server cannot start during a pause; first run: gitmesh node resume {name}".strip()
        )


def _pending_directory(root: RootDir, filled: FilledAssignment) -> str:
    """Return the name of the one local directory that awaits an upgrade, or raise `UpgradeError`."""
    names = [name for name, each in filled.directories.items() if each.earlier and is_awaited(root, each)]
    if not names:
        raise UpgradeError(
            "no upgrade is pending; deploy a module with `upgrade: {major: manual}`, then commit the new "
            f"version ({UPGRADE_PAGE})"
        )
    origin = filled.directories[names[0]].moving
    if origin is not None and not filled.id.endswith(f"@{origin.node}"):
        raise _manual_upgrade_error(f"the assignment is moving from {origin.node}")
    if names[1:]:
        raise _manual_upgrade_error("the assignment has more than one new directory")
    return names[0]


def _find_server(filled: FilledAssignment, location: str) -> _DeclaredServer:
    """Return the one PostgreSQL server whose cluster is in `location`, or raise `UpgradeError`."""
    found = []
    for name, each in filled.containers.items():
        writes = (one.location for one in each.spec.mounts.values() if not one.read_only)
        if any(is_at_or_below(one, location) for one in writes):
            variables = image_environment(each.spec.image) | dict(each.env)
            folder = variables.get(POSTGRESQL.folder) or POSTGRESQL.usual
            if POSTGRESQL.version in variables:
                found.append(_DeclaredServer(filled, name, location, host_path_of(each, folder) or ""))
                if not is_at_or_below(found[-1].cluster, location):
                    raise UpgradeError(
                        f"{name} would store its data in {folder}, outside {location}; mount the directory "
                        "at that path in the module, or set PGDATA"
                    )
    if len(found) != 1:
        raise _manual_upgrade_error(
            "the assignment has several servers"
            if found
            else "the image is not based on the PostgreSQL image"
        )
    return found[0]


def _check_not_downgrade(new: _DeclaredServer, name: str) -> None:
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
            f"the data from before the upgrade and lose all later writes ({UPGRADE_PAGE})"
        )


def _find_old_server(
    root: RootDir, before: Iterable[FilledAssignment], new: _DeclaredServer, name: str
) -> _DeclaredServer:
    """Return the server in `before` that has the data of directory `name`, or raise `UpgradeError`."""
    awaited = new.filled.directories[name]
    # The marker is not enough, because directories left by earlier upgrades have it too.
    marker, origin = awaited.marker, awaited.left if awaited.moving is None else awaited.moving.location
    for filled in before:
        for each in filled.directories.values():
            if marker is None or each.marker != marker or each.location != origin:
                continue
            old, kept = _find_server(filled, each.location), folder_of(marker.as_, marker.directory)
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


def _is_migrated(root: RootDir, old: _DeclaredServer, new: _DeclaredServer, subs: Collection[str]) -> bool:
    """Return whether the data is already migrated. Raise `UpgradeError` if the target has other content."""
    new_marker = root.read_if_there(f"{new.location}/{MARKER}")
    if new_marker == root.read(f"{old.location}/{MARKER}"):
        return True
    if new_marker is not None or holds_anything(root, new.location, subs):
        shown = shlex.quote(root.shown(new.location))
        raise UpgradeError(f"{shown} holds an older copy or other content; remove it or move it away")
    return False


def _check_free_space(root: RootDir, old: _DeclaredServer, new: _DeclaredServer) -> None:
    """Raise `UpgradeError` unless the new disk can hold the old data and a write-ahead log."""
    used = run("du", "--summarize", "--block-size=1", root.shown(f"{old.cluster}/base")).stdout.split()
    size, place = int(used[0]) if used else 0, root.path / new.location.lstrip("/")
    needed = size + min(size, _DEFAULT_WAL_BYTES)
    free = shutil.disk_usage(next(each for each in (place, *place.parents) if each.exists())).free
    if free < needed:
        raise UpgradeError(
            f"{place} has {free >> 20} MiB free, but the upgrade needs about {needed >> 20} MiB; free some "
            "space or choose another place"
        )


# --- Migration ---


class _ClusterTarget(Struct, frozen=True):
    """The driver that dumps the `old` server into the `new` one. Writing the marker promotes the copy."""

    root: RootDir
    owner: MeshOwner
    old: _DeclaredServer
    new: _DeclaredServer
    progress: Callable[[str], None]

    def observe(self, size: int) -> None:
        _check_free_space(self.root, self.old, self.new)

    def inbox(self) -> Path:
        return Path(self.root.shown(self.new.location))

    def stage(self, *, final: bool) -> None:
        if final:
            self._migrate()
        else:
            self._start_and_check()

    def promote(self) -> None:
        self.root.write(
            f"{self.new.location}/{MARKER}", self.root.read(f"{self.old.location}/{MARKER}"), 0o444
        )

    def discard(self) -> None:
        try:
            _undo_upgrade(self.root)
        except KeyboardInterrupt:  # the command ignores any further Ctrl-C
            _undo_upgrade(self.root)
            raise

    def _start_and_check(self) -> None:
        """Start the new server, and check that it can load the old server's data."""
        root, owner, old, new, progress = self.root, self.owner, self.old, self.new, self.progress
        name = owner.unit(old.filled.id, old.container)
        unit = f"{name}.service"
        ran = unit_state(unit)
        undo = _Undo(new.location, () if ran in ("inactive", "failed") else (unit,))
        root.write(_UNDO, json.dumps(codec.encode(undo)).encode())
        progress(f"starting the new server in isolation on {root.shown(new.location)}")
        _make_directories(root, old, new)
        target = _start_isolated(root, owner, new, f"{name}.upgrade", OLD_SOCKETS)
        target.wait_for_port()
        source = ClusterServer(root, name, old.cluster)
        if ran == "active":
            check_dump(source, target)
            source.run_script("sql -c CHECKPOINT")  # otherwise stopping may exceed the unit's timeout
        for each in (*settings_left_behind(source, target), *_paths_outside_cluster(root, old)):
            progress(f"not migrated: {each}")

    def _migrate(self) -> None:
        """Stop the old service, and dump it into the new server."""
        root, owner, old, new, progress = self.root, self.owner, self.old, self.new, self.progress
        name = owner.unit(old.filled.id, old.container)
        unit = f"{name}.service"
        source = ClusterServer(root, name, old.cluster)
        target = ClusterServer(root, f"{name}.upgrade", new.cluster)
        progress("stopping the old server and restarting it in isolation")
        manual_changes.record_own_stop(root, unit)
        stop_container(unit)
        if source.read_pid_file():
            raise UpgradeError(
                f"a server is still running on {root.shown(old.cluster)} or was killed; start the old "
                "server and stop it cleanly first"
            )
        podman("rm", "--ignore", name)  # left by a power failure; a running container is not removed
        source = _start_isolated(root, owner, old, name, SOCKETS)
        check_dump(source, target)
        for each in load_dump(source, target):
            progress(each)
        progress("stopping both servers")
        target.stop()
        if run("sync", "--file-system", root.shown(new.cluster), limit=NO_LIMIT).returncode:
            raise UpgradeError(f"{root.shown(new.cluster)} could not be flushed to disk")
        source.stop()
        if unit_state(unit) not in ("inactive", "failed"):
            raise UpgradeError(f"{unit} was started during the upgrade")


def _make_directories(root: RootDir, old: _DeclaredServer, new: _DeclaredServer) -> None:
    """Create the upgrade's target directory, and other new directories that await no moved data."""
    previous = {each.location for each in old.filled.directories.values()}
    for each in new.filled.directories.values():
        if each.location == new.location or not (each.location in previous or each.moving):
            for location in (each.location, *(f"{each.location}/{sub}" for sub in each.subs)):
                if each.owner is None or each.mode is None:
                    owner, mode = ownership_from_images(new.filled, location)
                else:
                    owner, mode = each.owner, each.mode
                root.make_directory(location, mode, owner)


def _paths_outside_cluster(root: RootDir, old: _DeclaredServer) -> list[str]:
    """Return the paths in the old directory that are outside the cluster."""
    names = set() if old.cluster == old.location else set(root.entries(old.location)) - {MARKER, "lost+found"}
    paths = (f"{old.location}/{each}" for each in sorted(names))
    return [root.shown(each) for each in paths if not is_at_or_below(old.cluster, each)]


def _start_isolated(
    root: RootDir, owner: MeshOwner, server: _DeclaredServer, name: str, sockets: str
) -> ClusterServer:
    """Start a server without a network, with copies of its files and the shared sockets at `sockets`."""
    container = server.filled.containers[server.container]
    # Other containers may share the server's declared socket folder.
    own = (SOCKETS, SOCKETS.removeprefix("/var"))
    mounts = {path: each for path, each in container.spec.mounts.items() if path not in own}
    tmpfs = {path: size for path, size in container.spec.plain.get("tmpfs", {}).items() if path != sockets}
    spec = replace(container.spec, mounts=mounts, plain={**container.spec.plain, "tmpfs": tmpfs})
    container = replace(container, spec=spec)
    files = container_files(replace(server.filled, id=_TEMPORARY_ID, containers={name: container}, jobs={}))
    files[hosts_path(_TEMPORARY_ID, name)] = text_file("127.0.0.1 localhost\n", name)
    placed = Placement()
    place_files(root, files, AppliedAssignment(APPLIED), placed, booted=True)
    for path, why in placed.failed.items():
        raise UpgradeError(f"{path} {why}")
    root.make_directory(SECRETS, 0o700)
    root.make_directory(_SHARED_SOCKETS, 0o777)
    made = build_run_options(
        _TEMPORARY_ID, name, container, (), lambda at: volume_name(owner, server.filled.id, at)
    )
    options = (
        *(each for each in made.options if not each[0].startswith(_OMITTED_OPTIONS)),
        *(("name", name), ("label", _LABEL), ("label", f"gitmesh.mesh={owner.mesh}")),
        *(
            ("network", "none"),
            ("volume", f"{root.shown(_SHARED_SOCKETS)}:{sockets}"),
            ("no-healthcheck", "true"),
        ),
        *(("stop-signal", "SIGINT"), ("stop-timeout", "80"), ("log-driver", "k8s-file")),
    )
    flags = (f"--{key}={value}" for key, value in options)
    started = podman("run", "--detach", *flags, made.image, *made.command)
    # Use the id, because the name returns to the service if someone starts it.
    return ClusterServer(root, started.strip(), server.cluster)
