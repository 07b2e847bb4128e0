"""Derives the owner and initial content of a new directory from images, if its module sets no owner."""

from __future__ import annotations

import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from gitmesh.core.model.declaration import qualify_image
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.fsops import Owner, PathEscapeError, RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.programs import ContainerError, podman, run

Ownership = tuple[Owner, int]
"""Owner and mode."""
ROOT_OWNERSHIP: Ownership = ((0, 0), 0o755)
"""The default if no image needs another owner or mode."""


def ownership_from_images(filled: FilledAssignment, location: str) -> Ownership:
    """Return the owner and mode needed by the containers that write to `location`.

    Root can write anywhere, so the first non-default result wins. The images must already be fetched. Raises
    `ContainerError` and OSError.
    """
    needs = (
        _ownership_from_image(qualify_image(each.spec.image), each.spec.user, path)
        for each in filled.containers.values()
        for path, mount in each.spec.mounts.items()
        if not mount.read_only and is_at_or_below(mount.location, location)
    )
    return next((each for each in needs if each != ROOT_OWNERSHIP), ROOT_OWNERSHIP)


def _ownership_from_image(image: str, user: str | None, path: str) -> Ownership:
    user = user or podman("image", "inspect", "--format={{.Config.User}}", image).strip()
    with _mount_image(image) as files:
        return _ownership_from_files(files, user, path)


def populate(root: RootDir, filled: FilledAssignment, location: str, ownership: Ownership) -> None:
    """Create `location` as a copy of the first non-empty image directory that its mount would hide.

    Container engines fill new volumes this way. Raises `ContainerError` and OSError.
    """
    for each in filled.containers.values():
        for path, mount in each.spec.mounts.items():
            if mount.location == location and not mount.read_only:
                with _mount_image(qualify_image(each.spec.image)) as files:
                    if _has_content(files, path):
                        _copy_atomically(files.shown(path), root, location, ownership)
                        return


def _has_content(image: RootDir, path: str) -> bool:
    """Return whether the image has files in `path`. Symlinks could lead to the host and are ignored."""
    with suppress(OSError, PathEscapeError):
        return bool(image.entries(path))
    return False


def _copy_atomically(source: str, root: RootDir, location: str, ownership: Ownership) -> None:
    """Copy `source` to `location` through a staging directory, so a partial copy is never used."""
    (owner, mode), staged = ownership, f"{location}.gitmesh-new"
    root.remove_tree(staged)
    root.make_directory(staged, 0o700)
    copy = f"{staged}/copy"
    _run_copy_step("cp", "--archive", source, root.shown(copy))
    root.make_directory(copy, mode, owner)
    _run_copy_step("sync", "--file-system", root.shown(copy))
    _run_copy_step("mv", "--no-target-directory", root.shown(copy), root.shown(location))
    root.remove_directory(staged)


def _run_copy_step(*command: str) -> None:
    result = run(*command)
    if result.returncode:
        why = result.stderr.strip().rpartition(": ")[2]
        raise ContainerError(f"the directory's initial contents could not be copied from the image: {why}")


@contextmanager
def _mount_image(image: str) -> Iterator[RootDir]:
    # Mount the image instead of running it, because many images have no tools to inspect files.
    folder = podman("image", "mount", image).strip()
    try:
        with RootDir(Path(folder)) as files:
            yield files
    finally:
        run("podman", "image", "unmount", image)


def _ownership_from_files(image: RootDir, user: str, path: str) -> Ownership:
    """Return the owner and mode for a directory mounted at `path` in a container that runs as `user`.

    A container that starts as root may switch to any user, so the image's directory decides, as for a volume.
    """
    owner, mode = ROOT_OWNERSHIP
    with suppress(OSError, PathEscapeError):
        found = image.stat(path)
        if found is not None and stat.S_ISDIR(found.st_mode):
            # Images allow writes by any user that they may run as, but here that would include host users.
            owner, mode = (found.st_uid, found.st_gid), found.st_mode & 0o775 | 0o700
    writer = _resolve_user(image, user or "0")
    return (writer if writer[0] else owner), mode


def _resolve_user(image: RootDir, user: str) -> Owner:
    """Return the user and group IDs of `user[:group]` in the image."""
    name, _, group = user.partition(":")
    uid, gid = _look_up_ids(image, "etc/passwd", name)
    return uid, _look_up_ids(image, "etc/group", group)[0] if group else gid


def _look_up_ids(image: RootDir, file: str, name: str) -> tuple[int, int]:
    """Return (ID, primary group ID) for a name or number in the image's passwd or group `file`."""
    with suppress(OSError, PathEscapeError):
        for line in image.read(file).decode(errors="replace").splitlines():
            match line.split(":"):
                case [entry_name, _, number, group, *_] if (
                    name in (entry_name, number) and number.isdecimal()
                ):
                    return int(number), int(group) if group.isdecimal() else 0
    if name.isdecimal() or name == "root":
        return (0 if name == "root" else int(name)), 0
    raise ContainerError(f"the image has no `{name}` in /{file}; set `owner` and `mode` in the module")
