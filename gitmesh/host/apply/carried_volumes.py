"""Copy a volume's contents into the directory that replaces it under the same name (G8).

The node deletes a volume with its unit. That unit is therefore kept until the copy is complete, and for as
long as an automatic rollback could return to the volume. Functions raise `ContainerError` and OSError.
"""

from __future__ import annotations

import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh.core.model.ids import module_of
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.schedule import RELEASE
from gitmesh.fsops import PathEscapeError, RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.disks import has_free_space, mount_of
from gitmesh.host.node.home import HOME
from gitmesh.host.node.markers import MARKER, holds_anything
from gitmesh.host.node.programs import ContainerError, last_line, podman, run
from gitmesh.host.node.state import AppliedAssignment, StateStore
from gitmesh.host.runtimes.units import is_resource_unit, is_volume_unit

_RECEIPTS = f"{HOME}/carried"
"""A file for each volume, by module. It has the directory's path during the copy, and then `_COPIED`."""
_COPIED = b"copied"
_COPY_SECONDS = 6 * 3600


class ReplacedVolume(Struct, frozen=True):
    """The volume with the unit file `unit`, whose requirement is now the directory `name` at `location`."""

    unit: str
    name: str
    location: str
    subs: Collection[str]
    receipt: str

    @property
    def volume(self) -> str:
        return _volume_of(self.unit)

    def is_copied(self, root: RootDir) -> bool:
        return root.read_if_there(self.receipt) == _COPIED


def _volume_of(unit: str) -> str:
    return unit.rpartition("/")[2].removesuffix("-volume.service")


def replaced_volumes(
    filled: FilledAssignment, before: AppliedAssignment, declared: Collection[str]
) -> Iterator[ReplacedVolume]:
    """Yield the applied volumes that have become directories. `declared` are the version's own files."""
    names = {each.was or name: name for name, each in filled.spec.directories.items()}
    for unit in sorted(filter(is_volume_unit, before.files)):
        if unit not in declared and (name := names.get(_volume_of(unit).split(".")[-2])):
            directory, receipt = filled.directories[name], f"{_receipts_of(filled)}/{_volume_of(unit)}"
            yield ReplacedVolume(unit, name, directory.location, directory.subs, receipt)


def has_job_on_uncopied_volume(version: FilledAssignment, before: AppliedAssignment) -> bool:
    """Return whether a release job mounts a directory whose contents are still in the applied volume."""
    jobs = (each.container for each in version.jobs.values() if each.spec.schedule == RELEASE)
    mounted = [mount.location for job in jobs for mount in job.spec.mounts.values()]
    uncopied = (each for each in replaced_volumes(version, before, ()) if each.name not in before.directories)
    return any(is_at_or_below(location, each.location) for each in uncopied for location in mounted)


def _receipts_of(filled: FilledAssignment) -> str:
    return f"{_RECEIPTS}/{module_of(filled.id)}"


def forget_other_copies(
    root: RootDir, filled: FilledAssignment, replaced: Collection[ReplacedVolume]
) -> None:
    """Drop the receipts of volumes that are deleted, or in use again and so newer than their copy."""
    receipts = {f"{_receipts_of(filled)}/{name}" for name in root.entries(_receipts_of(filled))}
    for path in sorted(receipts - {each.receipt for each in replaced}):
        root.remove(path)


def is_still_needed(root: RootDir, id_: str, before: AppliedAssignment, volume: ReplacedVolume) -> bool:
    """Return whether the volume is not copied yet, or a rollback could still return to it."""
    history = StateStore(root).run_histories().get(id_)
    has_worked = history is not None and history.worked == before.bundle and volume.name in before.directories
    return not (has_worked and volume.is_copied(root))


def carry_over(
    root: RootDir, volume: ReplacedVolume, before: AppliedAssignment, stop: Callable[[], None]
) -> None:
    """Copy the volume, after calling `stop`. Whatever is known to prevent that leaves the service running."""
    try:
        if source := _folder_of(volume.volume):
            _check_target(root, volume, source)
            stop()
            _remove_units_that_mount(root, volume, before)
            _copy(root, volume, source)
        root.write(volume.receipt, _COPIED)
    except PathEscapeError as error:
        raise ContainerError(str(error)) from None


def _folder_of(volume: str) -> Path | None:
    """Return the folder with the volume's files, or None if podman says that it has no such volume."""
    if run("podman", "volume", "exists", volume).returncode == 1:
        return None
    return Path(podman("volume", "inspect", "--format={{.Mountpoint}}", volume).strip())


def _check_target(root: RootDir, volume: ReplacedVolume, source: Path) -> None:
    shown = root.shown(volume.location)
    if root.read_if_there(volume.receipt) == volume.location.encode():
        _discard_partial_copy(root, volume)
    if holds_anything(root, volume.location, volume.subs):
        raise ContainerError(
            f"the volume `{volume.name}` cannot be copied, because {shown} already has files; move them "
            f"elsewhere, except {MARKER}, and run: gitmesh pull --retry"
        )
    size = int(_run("du", "--summarize", "--block-size=1", str(source), may_fail=True).split()[0])
    if not has_free_space(Path(mount_of(Path(shown))), size, 1):
        raise ContainerError(f"{shown} needs {size // 10**6 + 1:,} MB for the volume `{volume.name}`")


def _remove_units_that_mount(root: RootDir, volume: ReplacedVolume, before: AppliedAssignment) -> None:
    """Keep a reboot from starting the old containers, whose writes would not be in the copy."""
    for path in before.files:
        is_unit = path.endswith(".service") and not is_resource_unit(path)
        if is_unit and volume.volume.encode() in (root.read_if_there(path) or b""):
            root.remove(path)


def _copy(root: RootDir, volume: ReplacedVolume, source: Path) -> None:
    if users := podman("ps", f"--filter=volume={volume.volume}", "--format={{.Names}}").split():
        raise ContainerError(f"the volume `{volume.name}` cannot be copied while {users[0]} uses it")
    root.write(volume.receipt, volume.location.encode())
    target = root.shown(volume.location)
    try:
        root.make_directory(volume.location, 0o700)
        _run("cp", "--archive", "--reflink=auto", "--no-target-directory", str(source), target)
        _run("sync", "--file-system", target)
    except ContainerError:
        with suppress(OSError):
            _discard_partial_copy(root, volume)
        raise


def _discard_partial_copy(root: RootDir, volume: ReplacedVolume) -> None:
    """Empty the directory, which had no data when the copy began, and which no container has mounted."""
    for name in set(root.entries(volume.location)) - {MARKER, "lost+found"}:
        path = f"{volume.location}/{name}"
        if (found := root.stat(path)) and stat.S_ISDIR(found.st_mode):
            root.remove_tree(path)
        else:
            root.remove(path)
    root.remove(volume.receipt)


def _run(*command: str, may_fail: bool = False) -> str:
    """Return the output. A command that `may_fail` reads files that a running container can delete."""
    done = run(*command, limit=_COPY_SECONDS)
    if done.returncode and not (may_fail and done.stdout):
        raise ContainerError(f"the volume could not be copied: {last_line(done.stderr).rpartition(': ')[2]}")
    return done.stdout
