"""Move a volume's contents into the directory that replaces it under the same name (G8).

The volume's unit file exists until the directory has the contents, and its removal then deletes the volume.
One rename moves them if possible. Otherwise a copy runs outside the pull, which has a time limit.
Functions raise `ContainerError` and OSError.
"""

from __future__ import annotations

import errno
import shlex
import stat
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.schedule import RELEASE
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.disks import has_free_space, mount_of, rename_range
from gitmesh.host.node.home import HOME
from gitmesh.host.node.markers import MARKER, holds_anything
from gitmesh.host.node.programs import (
    ContainerError,
    has_systemd,
    last_line,
    podman,
    run,
    systemctl,
    unit_state,
)
from gitmesh.host.node.state import AppliedAssignment
from gitmesh.host.runtimes.units import UNITS, is_resource_unit, is_volume_unit

_COPIES = f"{HOME}/carried"
"""A folder for each volume that is copied. Its file `copying` becomes `copied` once the copy is durable."""
_COPY_SECONDS = 6 * 3600
"""The limit for a copy without systemd, which runs inside the pull."""
_WAIT_SECONDS = 60
"""How long a pull waits for a copy, before it leaves the update to a later pull."""


class Volume(Struct, frozen=True):
    """The volume with the unit file `unit`."""

    unit: str

    @property
    def name(self) -> str:
        return self.unit.rpartition("/")[2].removesuffix("-volume.service")

    @property
    def module(self) -> str:
        return self.name.split(".")[-3]

    @property
    def requirement(self) -> str:
        return self.name.split(".")[-2]

    @property
    def copy_unit(self) -> str:
        return f"gitmesh-copy-{self.name}.service"

    def copy_file(self, name: str = "") -> str:
        return f"{_COPIES}/{self.name}/{name}".rstrip("/")

    def directory_in(self, spec: AssignmentSpec) -> str | None:
        """Return the name of the directory that replaces this volume in its service's `spec`."""
        names = {each.was or name: name for name, each in spec.directories.items()}
        return None if self.requirement in spec.volumes else names.get(self.requirement)


def installed_volumes(root: RootDir) -> list[Volume]:
    """Return the volumes that have a unit, including those that no applied service has any more."""
    return [Volume(f"{UNITS}/{name}") for name in root.entries(UNITS) if is_volume_unit(name)]


def replaced_volumes(
    root: RootDir, version: FilledAssignment, before: AppliedAssignment
) -> dict[str, Volume]:
    """Return the volumes whose contents belong in the version's directories, by directory."""
    found = {}
    for volume in installed_volumes(root) if version.directories else ():
        if volume.module == module_of(version.id) and (name := volume.directory_in(version.spec)):
            directory = version.directories[name]
            # A volume that was kept after a removal is older than any other data of the service.
            if volume.unit in before.files or not (
                name in before.directories or directory.moving or _marker_at(root, directory.location)
            ):
                found[name] = volume
    return found


def has_job_on_uncopied_volume(root: RootDir, version: FilledAssignment, before: AppliedAssignment) -> bool:
    """Return whether a release job mounts a directory whose contents are still in a volume."""
    jobs = (each.container for each in version.jobs.values() if each.spec.schedule == RELEASE)
    mounted = [mount.location for job in jobs for mount in job.spec.mounts.values()]
    uncopied = (version.directories[name] for name in replaced_volumes(root, version, before))
    return any(is_at_or_below(location, each.location) for each in uncopied for location in mounted)


def carry_over(
    root: RootDir, volume: Volume, location: str, subs: Collection[str], stop: Callable[[], None]
) -> None:
    """Move the contents, after calling `stop`. A known obstacle leaves the service running."""
    try:
        if _is_copying(root, volume) or root.read_if_there(volume.copy_file("errors")):
            _await_copy(root, volume)
        is_copied = root.read_if_there(volume.copy_file("copied")) == _copy_target(root, location)
        if not is_copied and (source := _folder_of(volume)):
            abandon_copy(root, volume)
            _check_target(root, volume, source, location, subs)
            stop()
            _check_unused(volume)
            if _has_entries(source):
                _check_empty(root, volume, location, subs)  # the service may have written as it stopped
                if not _rename(root, source, location):
                    _copy(root, volume, source, location)
        root.remove(volume.unit)
        root.remove_tree(volume.copy_file())
    except PathEscapeError as error:
        raise ContainerError(str(error)) from None


def abandon_copy(root: RootDir, volume: Volume) -> None:
    """End and forget a copy, and delete it if it is partial. The volume still has everything."""
    if not root.exists(volume.copy_file()):
        return
    if _is_copying(root, volume):
        systemctl("stop", volume.copy_unit, missing_is_fine=True)
    if target := root.read_if_there(volume.copy_file("copying")):
        location = target.partition(b"\n")[0].decode()
        if target == _copy_target(root, location):
            _empty_directory(root, location)
    root.remove_tree(volume.copy_file())


def remove_units_that_mount(root: RootDir, volume: Volume, before: AppliedAssignment) -> None:
    """Keep a reboot from starting the old containers, whose writes would not reach the directory."""
    for path in before.files:
        is_unit = path.endswith(".service") and not is_resource_unit(path)
        if is_unit and volume.name.encode() in (root.read_if_there(path) or b""):
            root.remove(path)


def _folder_of(volume: Volume) -> Path | None:
    """Return the folder with the volume's files, or None if podman says that it has no such volume."""
    if run("podman", "volume", "exists", volume.name).returncode == 1:
        return None
    return Path(podman("volume", "inspect", "--format={{.Mountpoint}}", volume.name).strip())


def _has_entries(folder: Path) -> bool:
    # It is missing if a pull was killed just after the rename. Its parent shows that the disk is there.
    return folder.name in (each.name for each in folder.parent.iterdir()) and any(folder.iterdir())


def _marker_at(root: RootDir, location: str) -> bytes:
    with suppress(OSError, PathEscapeError):  # reported when the directory is used
        return root.read(f"{location}/{MARKER}")
    return b""


def _check_target(root: RootDir, volume: Volume, source: Path, location: str, subs: Collection[str]) -> None:
    if not _has_entries(source):
        return
    _check_empty(root, volume, location, subs)
    shown = root.shown(location)
    size = 0 if _can_rename(root, source, location) else _size_of(source)
    if size and not has_free_space(Path(mount_of(Path(shown))), size, 1):
        raise ContainerError(f"{shown} needs {size // 10**6 + 1:,} MB for the volume `{volume.requirement}`")


def _check_empty(root: RootDir, volume: Volume, location: str, subs: Collection[str]) -> None:
    if holds_anything(root, location, subs):
        raise ContainerError(
            f"the volume `{volume.requirement}` cannot be moved, because {root.shown(location)} already has "
            f"files; move them elsewhere, except {MARKER}, and run: gitmesh pull --retry"
        )


def _check_unused(volume: Volume) -> None:
    if users := podman("ps", f"--filter=volume={volume.name}", "--format={{.Names}}").split():
        raise ContainerError(f"the volume `{volume.requirement}` cannot be moved while {users[0]} uses it")


def _size_of(folder: Path) -> int:
    """Return the bytes in use, or 0 if counting takes too long. Files may vanish meanwhile."""
    with suppress(ContainerError, IndexError):
        return int(run("du", "--summarize", "--block-size=1", str(folder)).stdout.split()[0])
    return 0


def _can_rename(root: RootDir, source: Path, location: str) -> bool:
    return not root.entries(location) and rename_range(source) == rename_range(Path(root.shown(location)))


def _rename(root: RootDir, source: Path, location: str) -> bool:
    """Make the volume's folder the directory, and return whether that was possible."""
    if not _can_rename(root, source, location):
        return False
    root.make_directory(location, 0o700)  # creates the parents, and refuses links
    root.remove_directory(location)
    with RootDir(Path("/")) as machine:
        folder = str(source.resolve())
        try:
            machine.rename(folder, str(Path(root.shown(location)).resolve()))
        except OSError as error:
            if error.errno == errno.EXDEV:  # as between the quotas of one file system
                return False
            raise
        machine.make_directory(folder)
    return True


def _copy_target(root: RootDir, location: str) -> bytes:
    """Identify the directory's data. A restore changes the marker, and is then not taken for the copy."""
    return f"{location}\n".encode() + _marker_at(root, location)


def _copy(root: RootDir, volume: Volume, source: Path, location: str) -> None:
    root.make_directory(location, 0o700)
    root.write(volume.copy_file("copying"), _copy_target(root, location))
    target = root.shown(location)
    copying, copied, errors = (root.shown(volume.copy_file(each)) for each in ("copying", "copied", "errors"))
    steps = (
        ("cp", "--archive", "--reflink=auto", "--no-target-directory", str(source), target),
        ("sync", "--file-system", target),
        ("mv", copying, copied),
    )
    script = f"exec 2>{shlex.quote(errors)}; {' && '.join(map(shlex.join, steps))}"
    if has_systemd(root.path):
        options = ("--quiet", "--collect", f"--unit={volume.copy_unit}")
        started = run("systemd-run", *options, "sh", "-c", script.replace("$", "$$"))
        if started.returncode:
            raise ContainerError(f"systemd-run: {last_line(started.stderr)}")
    else:
        run("sh", "-c", script, limit=_COPY_SECONDS)
    _await_copy(root, volume)


def _is_copying(root: RootDir, volume: Volume) -> bool:
    return (
        root.exists(volume.copy_file("copying"))
        and has_systemd(root.path)
        and unit_state(volume.copy_unit) in ("active", "activating")
    )


def _await_copy(root: RootDir, volume: Volume) -> None:
    """Return only if the copy is complete."""
    deadline = time.monotonic() + _WAIT_SECONDS
    while _is_copying(root, volume):
        if time.monotonic() >= deadline:
            raise ContainerError(f"{volume.copy_unit} is copying its volume", Reason.AWAITS_JOB)
        time.sleep(0.2)
    if not root.exists(volume.copy_file("copied")):
        errors = (root.read_if_there(volume.copy_file("errors")) or b"").decode(errors="replace")
        with suppress(OSError):  # the next attempt tries again
            abandon_copy(root, volume)
        why = last_line(errors).rpartition(": ")[2] or "the copy was interrupted"
        raise ContainerError(f"the volume `{volume.requirement}` could not be copied: {why}")


def _empty_directory(root: RootDir, location: str) -> None:
    """Empty the directory, which had no data when the copy began, and which no container has mounted."""
    for name in set(root.entries(location)) - {MARKER, "lost+found"}:
        path = f"{location}/{name}"
        if (found := root.stat(path)) and stat.S_ISDIR(found.st_mode):
            root.remove_tree(path)
        else:
            root.remove(path)
