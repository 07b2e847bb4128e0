"""All durable writes, in one module so that tests can inject a failure or kill at each step.

A file or directory is staged next to its target under a private, hidden name. Its owner and mode are set by
descriptor, it is synced and renamed, and its parent is synced. A kill or power cut therefore leaves the
complete old or new version, and the next write in that directory removes staged leftovers (S38). Modes never
depend on the umask (S55). Only private directories of the current user are created in place.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Self

STAGED = ".gitmesh-"
"""The name prefix of staged files and directories."""

_SYNC_EACH = 256
"""The most files that `write_many` syncs individually."""
LIMIT = 64 << 20
"""The default read limit in bytes."""

Owner = tuple[int, int]
"""A numeric (uid, gid) pair."""


def _no_fault(operation: str, path: str) -> None:
    """Inject no fault. This is the default `fault` hook."""


FAILPOINTS = (
    "open", "write", "fchown", "fchmod", "fsync", "rename", "fsyncdir",
    "mkdir", "unlink", "rmdir", "rmtree",
)  # fmt: skip
"""Every operation that creates, changes or removes a file or directory."""

fault: Callable[[str, str], None] = _no_fault
"""A test hook, called with (operation, path) before each of the `FAILPOINTS`."""


class ExposedFileError(PermissionError):
    """A private file belongs to another user, or its group or others may read it."""


class PathEscapeError(ValueError):
    """A path is invalid or would leave its root directory."""


# --- arbitrary paths ---


def write(path: Path, content: bytes, mode: int = 0o644, owner: Owner | None = None) -> bool:
    """Write `content` atomically into an existing directory, replacing any link at `path`.

    Returns False if `owner` could not be set, which needs root; the file then belongs to the current user.
    Raises `OSError` with `path`.
    """
    with _errors_with_path(path), _open_directory(path.parent) as directory:
        return _create_atomically(directory, path.name, content, mode=mode, owner=owner, full_path=str(path))


def write_stream(path: Path, chunks: Iterable[bytes], *, durable: bool = True) -> None:
    """Write a private file of any size, replacing any link at `path`. This is not atomic."""
    remove(path)
    with _errors_with_path(path), _open_directory(path.parent) as directory:
        with os.fdopen(_create_file(directory, path.name, str(path)), "wb") as file:
            fault("write", str(path))
            file.writelines(chunks)
            if not durable:
                return
            file.flush()
            fault("fsync", str(path))
            os.fsync(file.fileno())
        _sync_directory(directory, str(path))


def make_directory(path: Path, mode: int = 0o755, owner: Owner | None = None) -> bool:
    """Create a directory or update its mode and owner. Missing parents get mode 0755.

    Returns False if `owner` could not be set. Raises `OSError` with `path`.
    """
    if not path.parent.is_dir():
        _make_parents(path)
    with _errors_with_path(path), _open_directory(path.parent) as parent:
        return _ensure_directory_at(parent, path.name, mode, owner, str(path))


def _make_parents(path: Path) -> None:
    for each in reversed(path.parents):
        if not each.is_dir():
            with _errors_with_path(each), _open_directory(each.parent) as parent:
                os.close(_open_or_create_directory(parent, each.name, 0o755, None, str(each)))


def remove(path: Path) -> bool:
    """Remove a file or link, and return whether it existed. Raises `OSError`."""
    with _errors_with_path(path), _open_directory(path.parent) as directory:
        return _remove_at(directory, path.name, str(path))


def read_private(path: Path, limit: int = 1 << 16) -> bytes:
    """Read a file, such as a key, that must be private to the current user (S57).

    The check and the read use one descriptor. Raises `ExposedFileError` or another `OSError`.
    """
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC | os.O_NONBLOCK
    with _errors_with_path(path), _closing_descriptor(os.open(path, flags)) as descriptor:
        found = os.fstat(descriptor)
        if found.st_uid != os.geteuid() or found.st_mode & 0o077:
            raise ExposedFileError(
                errno.EACCES, "not private: the file must have mode 0600 and belong to the current user"
            )
        return _read_all(descriptor, limit)


# --- locking ---


@contextmanager
def exclusive_lock(path: Path, on_wait: Callable[[str], None] | None = None) -> Iterator[None]:
    """Hold an exclusive lock. If it is taken, call `on_wait` once with the holder's name and wait.

    `path` is an existing directory, or a lock file that is created on demand and records the holder. A killed
    process releases the lock. Raises `OSError` with `path`.
    """
    with _errors_with_path(path):
        flags = os.O_RDONLY if path.is_dir() else os.O_RDWR | os.O_CREAT
        descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    with _closing_descriptor(descriptor):
        if not _try_lock(descriptor):
            if on_wait is not None:
                on_wait(
                    "another gitmesh process"
                    if path.is_dir()
                    else os.pread(descriptor, 200, 0).decode(errors="replace")
                )
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        if not path.is_dir():
            name = " ".join([Path(sys.argv[0]).name, *sys.argv[1:2]])
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, f"{name} (process {os.getpid()})".encode(errors="replace"), 0)
        yield


# --- paths below a root directory ---


class RootDir:
    """A directory whose contents are accessed by descriptor, never through links (S36).

    `var/lib/mesh` and `/var/lib/mesh` are both relative to this directory. Use `with`, or call `close`.
    Methods raise `PathEscapeError`, or `OSError` with the full path (ELOOP if it contains a link).
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        os.close(self._descriptor)

    def shown(self, relative: str) -> str:
        """Return the full path, for use in messages."""
        return str(self.path / relative.lstrip("/"))

    def write(self, relative: str, content: bytes, mode: int = 0o644, owner: Owner | None = None) -> bool:
        """Write atomically like `fsops.write`, creating missing parents with mode 0755."""
        with self._open_parent(relative, make=True) as (directory, name):
            return _create_atomically(
                directory, name, content, mode=mode, owner=owner, full_path=self.shown(relative)
            )

    def write_many(self, files: Mapping[str, bytes], mode: int) -> None:
        """Write files by path, syncing once if there are many.

        A power cut before this returns can leave any of them truncated, so readers must verify the content.
        """
        is_few = len(files) <= _SYNC_EACH
        for relative, content in files.items():
            with self._open_parent(relative, make=True) as (directory, name):
                _create_atomically(
                    directory,
                    name,
                    content,
                    mode=mode,
                    owner=None,
                    full_path=self.shown(relative),
                    durable=is_few,
                )
        if not is_few:
            os.sync()

    def make_directory(self, relative: str, mode: int = 0o755, owner: Owner | None = None) -> bool:
        """Create a directory or update its mode and owner. Return False if `owner` could not be set."""
        with self._open_parent(relative, make=True) as (directory, name):
            return _ensure_directory_at(directory, name, mode, owner, self.shown(relative))

    def read(self, relative: str, limit: int = LIMIT) -> bytes:
        """Return the content of a regular file of at most `limit` bytes."""
        with (
            self._open_parent(relative) as (directory, name),
            _closing_descriptor(_open_at(directory, name, os.O_RDONLY | os.O_NONBLOCK)) as descriptor,
        ):
            return _read_all(descriptor, limit)

    def reader(self, relative: str) -> BinaryIO:
        """Open a regular file that may still grow. The caller closes it."""
        with self._open_parent(relative) as (directory, name):
            descriptor = _open_at(directory, name, os.O_RDONLY | os.O_NONBLOCK)
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                os.close(descriptor)
                raise OSError(errno.EINVAL, "expected a regular file")
            return os.fdopen(descriptor, "rb")

    def read_if_there(self, relative: str) -> bytes | None:
        try:
            return self.read(relative)
        except FileNotFoundError:
            return None

    def update(self, relative: str, content: bytes, mode: int = 0o644) -> bool:
        """Write the file if its content differs, and return whether it was written."""
        differs = self.read_if_there(relative) != content
        if differs:
            self.write(relative, content, mode)
        return differs

    def remove(self, relative: str) -> bool:
        """Remove a file or link, and return whether it existed."""
        with suppress(FileNotFoundError), self._open_parent(relative) as (directory, name):
            return _remove_at(directory, name, self.shown(relative))
        return False

    def rename(self, source: str, target: str) -> None:
        """Rename a file or directory durably within one mount. An existing `target` is an error."""
        with self._open_parent(source) as (old, old_name), self._open_parent(target) as (new, new_name):
            if self.exists(target):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
            fault("rename", self.shown(target))
            os.rename(old_name, new_name, src_dir_fd=old, dst_dir_fd=new)
            _sync_directory(new, self.shown(target))
            _sync_directory(old, self.shown(source))

    def remove_directory(self, relative: str) -> bool:
        """Remove an empty directory. Return False if it is missing or not empty (E5)."""
        try:
            with self._open_parent(relative) as (directory, name):
                with _closing_descriptor(_open_at(directory, name, os.O_RDONLY | os.O_DIRECTORY)) as inside:
                    _remove_stale_staging(inside)
                fault("rmdir", self.shown(relative))
                os.rmdir(name, dir_fd=directory)
                _sync_directory(directory, self.shown(relative))
        except FileNotFoundError:
            return False
        except OSError as error:
            if error.errno in (errno.ENOTEMPTY, errno.EEXIST):
                return False
            raise
        return True

    def remove_tree(self, relative: str) -> bool:
        """Remove a directory recursively without following links, and return whether it existed.

        A tree that is nested too deeply raises `OSError` and is left partly removed.
        """
        import shutil  # lazy: it loads three compression libraries

        with suppress(FileNotFoundError), self._open_parent(relative) as (directory, name):
            fault("rmtree", self.shown(relative))
            # Before Python 3.11.9, rmtree waits forever if `name` is a pipe.
            os.close(_open_at(directory, name, os.O_RDONLY | os.O_DIRECTORY))
            try:
                shutil.rmtree(name, dir_fd=directory)
            except RecursionError:
                raise OSError(errno.ENAMETOOLONG, os.strerror(errno.ENAMETOOLONG)) from None
            _sync_directory(directory, self.shown(relative))
            return True
        return False

    def stat(self, relative: str) -> os.stat_result | None:
        """Return a path's status without following links, or None if it does not exist."""
        with suppress(FileNotFoundError), self._open_parent(relative) as (directory, name):
            return os.stat(name, dir_fd=directory, follow_symlinks=False)
        return None

    @contextmanager
    def socket_address(self, relative: str) -> Iterator[str]:
        """Yield a short address for a Unix socket that stays valid if its path is replaced."""
        with self._open_parent(relative) as (directory, name):
            descriptor = _open_at(directory, name, os.O_PATH)
        with _closing_descriptor(descriptor):
            if stat.S_ISLNK(os.fstat(descriptor).st_mode):
                raise OSError(
                    errno.ELOOP,
                    "the path is a symbolic link, which gitmesh does not follow",
                    self.shown(relative),
                )
            yield f"/proc/self/fd/{descriptor}"

    def exists(self, relative: str) -> bool:
        """Return whether the path exists, without following links."""
        return self.stat(relative) is not None

    def entries(self, relative: str) -> list[str]:
        """Return a directory's sorted names without staged files, or [] if it is missing."""
        with _errors_with_path(self.shown(relative)):
            try:
                with self._descend(_split_safe_path(relative)) as directory:
                    names = os.listdir(directory)  # noqa: PTH208 - pathlib takes no descriptors
                    return sorted(name for name in names if not name.startswith(STAGED))
            except FileNotFoundError:
                return []

    @contextmanager
    def _open_parent(self, relative: str, make: bool = False) -> Iterator[tuple[int, str]]:
        """Yield (parent descriptor, base name), creating parents if `make`. Errors get the full path."""
        *parents, name = _split_safe_path(relative)
        try:
            with self._descend(parents, make) as directory:
                yield directory, name
        except OSError:
            with _errors_with_path(self.shown(relative)):  # building the path costs as much as a read
                raise

    @contextmanager
    def _descend(self, components: list[str], make: bool = False) -> Iterator[int]:
        """Yield a descriptor for the directory at `components`, creating missing ones if `make`."""
        descriptor = os.dup(self._descriptor)
        try:
            for position, name in enumerate(components):
                try:
                    below = _open_at(descriptor, name, os.O_RDONLY | os.O_DIRECTORY)
                except FileNotFoundError:
                    if not make:
                        raise
                    below = _open_or_create_directory(
                        descriptor, name, 0o755, None, self.shown("/".join(components[: position + 1]))
                    )
                os.close(descriptor)
                descriptor = below
            yield descriptor
        finally:
            os.close(descriptor)


# --- descriptor operations ---


def _split_safe_path(relative: str) -> list[str]:
    components = [each for each in relative.split("/") if each]
    if not components or any(each in (".", "..") or "\0" in each for each in components):
        raise PathEscapeError(f"expected a path below the root without `.` and `..`, got {relative!r}")
    return components


@contextmanager
def _errors_with_path(path: Path | str) -> Iterator[None]:
    """Set `path` as the file name of any `OSError` raised in the block."""
    try:
        yield
    except OSError as error:
        if error.filename == str(path) or error.errno is None:
            raise
        error.filename, error.filename2 = str(path), None
        raise


@contextmanager
def _closing_descriptor(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _open_directory(directory: Path) -> AbstractContextManager[int]:
    return _closing_descriptor(os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC))


def _open_at(directory: int, name: str, flags: int) -> int:
    """Open `name` in `directory` and return its descriptor, without following a symbolic link."""
    try:
        return os.open(name, flags | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=directory)
    except NotADirectoryError:
        # Linux reports ENOTDIR for a link that O_NOFOLLOW did not follow.
        if stat.S_ISLNK(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode):
            raise OSError(
                errno.ELOOP, "the path contains a symbolic link, which gitmesh does not follow"
            ) from None
        raise


def _read_all(descriptor: int, limit: int) -> bytes:
    found = os.fstat(descriptor)
    if not stat.S_ISREG(found.st_mode):
        raise OSError(errno.EINVAL, "expected a regular file")
    with open(descriptor, "rb", closefd=False) as file:
        # Allocating `limit` bytes costs more than reading a small file. Read more only if it grew.
        content = file.read(min(found.st_size, limit) + 1)
        if len(content) > found.st_size:
            content += file.read(limit + 1 - len(content))
    if len(content) > limit:
        raise OSError(errno.EFBIG, f"expected at most {limit} bytes")
    return content


def _create_atomically(
    directory: int,
    name: str,
    content: bytes | None,
    *,
    mode: int,
    owner: Owner | None,
    full_path: str,
    durable: bool = True,
) -> bool:
    """Stage and rename a file, or a directory if `content` is None. Return whether `owner` was set."""
    create, discard = (_create_directory, os.rmdir) if content is None else (_create_file, os.unlink)
    if durable:  # this lists the directory, which is too slow for each of thousands of files
        _remove_stale_staging(directory)
    staged, descriptor = _stage(directory, full_path, create)
    try:
        rest = memoryview(content or b"")
        while rest:
            fault("write", full_path)
            rest = rest[os.write(descriptor, rest) :]
        owned = _try_chown(descriptor, owner, full_path)
        fault("fchmod", full_path)
        os.fchmod(descriptor, mode)
        if durable:
            fault("fsync", full_path)
            os.fsync(descriptor)
        # Renaming would replace an empty directory that another writer has just created, and may have open.
        if content is None and os.access(name, os.F_OK, dir_fd=directory):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
        fault("rename", full_path)
        os.rename(staged, name, src_dir_fd=directory, dst_dir_fd=directory)
    except BaseException:
        # Keep the original error. A later write removes the staged entry if this fails.
        with suppress(OSError):
            discard(staged, dir_fd=directory)
        raise
    finally:
        os.close(descriptor)
    if durable:
        _sync_directory(directory, full_path)
    return owned


def _open_or_create_directory(parent: int, name: str, mode: int, owner: Owner | None, full_path: str) -> int:
    """Return a directory's descriptor. `mode` and `owner` apply only if this call creates it."""
    with suppress(FileNotFoundError):
        return _open_at(parent, name, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if mode == stat.S_IRWXU and owner is None:
            # Empty private directories serve as locks, and a rename could replace one that is held.
            fault("mkdir", full_path)
            os.mkdir(name, mode, dir_fd=parent)
            _sync_directory(parent, full_path)
        else:
            _create_atomically(parent, name, None, mode=mode, owner=owner, full_path=full_path)
    except OSError as error:
        is_created_by_another = error.errno in (errno.EEXIST, errno.ENOTEMPTY)
        if not is_created_by_another:
            raise
    return _open_at(parent, name, os.O_RDONLY | os.O_DIRECTORY)


def _ensure_directory_at(parent: int, name: str, mode: int, owner: Owner | None, full_path: str) -> bool:
    """Create a directory or update its mode and owner. Return False if `owner` could not be set."""
    with _closing_descriptor(_open_or_create_directory(parent, name, mode, owner, full_path)) as descriptor:
        found = os.fstat(descriptor)
        owned = owner in (None, (found.st_uid, found.st_gid)) or _try_chown(descriptor, owner, full_path)
        if stat.S_IMODE(os.fstat(descriptor).st_mode) != mode:
            fault("fchmod", full_path)
            os.fchmod(descriptor, mode)
        return owned


def _remove_at(directory: int, name: str, full_path: str) -> bool:
    fault("unlink", full_path)
    try:
        os.unlink(name, dir_fd=directory)
    except FileNotFoundError:
        return False
    _sync_directory(directory, full_path)
    return True


def _create_file(directory: int, staged: str, full_path: str) -> int:
    fault("open", full_path)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    return os.open(staged, flags, 0o600, dir_fd=directory)


def _create_directory(parent: int, staged: str, full_path: str) -> int:
    fault("mkdir", full_path)
    while True:
        os.mkdir(staged, 0o700, dir_fd=parent)
        with suppress(FileNotFoundError):  # until it is locked, another writer may clean it up
            return _open_at(parent, staged, os.O_RDONLY | os.O_DIRECTORY)


def _stage(directory: int, full_path: str, create: Callable[[int, str, str], int]) -> tuple[str, int]:
    """Create a hidden entry and return (name, descriptor), locked against concurrent cleanup."""
    while True:
        staged = STAGED + os.urandom(8).hex()
        descriptor = create(directory, staged, full_path)
        if _try_lock(descriptor) and os.fstat(descriptor).st_nlink:
            return staged, descriptor
        os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _remove_stale_staging(directory: int) -> None:
    """Remove the staged entries that killed processes left in `directory`."""
    for name in os.listdir(directory):
        if name.startswith(STAGED):
            _remove_if_unlocked(directory, name)


def _remove_if_unlocked(directory: int, name: str) -> None:
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    # Another process may be writing or removing this entry, so errors are ignored.
    with suppress(OSError), _closing_descriptor(os.open(name, flags, dir_fd=directory)) as descriptor:
        if not _try_lock(descriptor):
            return
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            os.rmdir(name, dir_fd=directory)
        else:
            os.unlink(name, dir_fd=directory)


def _try_chown(descriptor: int, owner: Owner | None, full_path: str) -> bool:
    """Set the owner. Return False if that needs root or the id is not in the user namespace."""
    if owner is None:
        return True
    fault("fchown", full_path)
    try:
        os.fchown(descriptor, *owner)
    except OSError as error:
        if error.errno in (errno.EPERM, errno.EINVAL):
            return False
        raise
    return True


def _sync_directory(directory: int, full_path: str) -> None:
    fault("fsyncdir", full_path)
    os.fsync(directory)
