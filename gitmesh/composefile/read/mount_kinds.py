"""Classify a mount's source as managed data, configuration to copy, or an unmanaged host path."""

from __future__ import annotations

import re
from pathlib import Path, PurePosixPath

from msgspec import Struct

from gitmesh.composefile.common.value import UNSET, blank_unset
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.credentials.word_lists import WORD_LISTS
from gitmesh.credentials.words import is_cache, words

CLOCK = ("/etc/localtime", "/etc/timezone")
_SYSTEM = WORD_LISTS["system"]
_SHARED = WORD_LISTS["shared"]
"""Names of personal folders that several applications read."""
_WRITTEN = frozenset(("DATA", "DB", "DATABASE", "STATE", "STORAGE", "UPLOADS"))
"""Names of folders that software writes to, even if they only hold a few text files so far."""
_READ_ONLY_PREFIXES = ("/etc/", "/usr/local/etc/", "/usr/share/", "/docker-entrypoint")
"""Paths that software usually only reads. Elsewhere, as in `/config`, it saves settings and keys."""
_IS_FILE = re.compile(r".*\.[A-Za-z0-9]{1,10}|.*(?:Caddyfile|Dockerfile|Corefile|passwd|htpasswd|hosts)")
_IS_DOTFILE = re.compile(r"\.(?:env|\w+rc|gitconfig|htaccess)")
"""Known dotfiles. Other names that start with a dot are usually folders, such as `.ssh`."""
MAX_COPY_BYTES = 256 << 10


class MountSource(Struct, frozen=True):
    """The classification of a mount's source, and its path on this machine.

    `kind` is `directory`, `volume`, `access`, `device`, `file`, `folder` (of files to copy), `log`, `clock`
    or `missing`.
    """

    kind: str
    path: str = ""


def classify_source(kind: str, source: str, target: str, *, relative: bool, read_only: bool) -> MountSource:
    """Classify a Compose mount by inspecting its source. `relative` is whether its path was relative."""
    if kind in ("tmpfs", "npipe", "cluster", "image"):
        return MountSource(kind)
    if kind == "volume":
        return MountSource("volume" if is_cache(source, PurePosixPath(target).name) else "directory")
    if source.rstrip("/") in CLOCK or target in CLOCK:
        return MountSource("clock")
    if UNSET in source or source.startswith("~"):
        # The path cannot be inspected. An `access` also covers files and sockets, and nodes never alter it.
        name = PurePosixPath(target).name
        is_file = _IS_FILE.fullmatch(name.lstrip(".")) or _IS_DOTFILE.fullmatch(name)
        return MountSource("access" if read_only or is_file else _kind_by_name(f"{source} {target}"))
    if not relative and source.startswith("/dev/"):
        return MountSource("device", source)
    path = Path(source)
    if path.is_file() and path.suffix == ".log":
        return MountSource("access" if read_only else "log", str(path.resolve()))
    if path.is_file():
        return MountSource("file", source)
    if not relative and _is_system_path(source):
        return MountSource("access", source)
    named = words(path.name) | words(PurePosixPath(target).name)
    is_written = not read_only and (bool(named & _WRITTEN) or not target.startswith(_READ_ONLY_PREFIXES))
    if path.is_dir() and not is_written and _is_configuration(path, read_only=read_only):
        return MountSource("folder", source)
    if not path.exists() and _IS_FILE.fullmatch(PurePosixPath(target).name) and _IS_FILE.fullmatch(path.name):
        return MountSource("missing", source)
    if not relative:
        # Something else fills a read-only folder. If another service writes it, that mount decides.
        return MountSource("access" if read_only else _kind_by_name(source), source)
    return MountSource("directory", source if path.is_dir() and any(path.iterdir()) else "")


def classify_running_source(kind: str, source: str, target: str, *, read_only: bool) -> MountSource:
    """Classify a running container's mount without reading it, since it may be on another machine.

    Everything stays in place, and any volume may hold data regardless of its name.
    """
    if kind == "volume":
        return MountSource("directory")
    if target in CLOCK:
        return MountSource("clock")
    if read_only or _is_system_path(source) or _IS_FILE.fullmatch(PurePosixPath(target).name):
        return MountSource("access", source)
    return MountSource(_kind_by_name(source), source)


def _kind_by_name(path: str) -> str:
    """Return `access` if `path` looks like a personal folder, otherwise `directory`."""
    return "access" if words(blank_unset(path)) & _SHARED or words(path) & _SHARED else "directory"


def _is_system_path(path: str) -> bool:
    is_below = any(is_at_or_below(path, each) for each in _SYSTEM)
    return is_below or path == "/" or path.rstrip("/") in WORD_LISTS["trees"]


def _is_configuration(folder: Path, *, read_only: bool) -> bool:
    """Return whether `folder` has only 1 to 30 small text files. Unless `read_only`, each needs a suffix or a
    well-known name."""
    files = [each for each in folder.rglob("*") if not each.is_dir()][:31]
    if (
        not files
        or len(files) > 30
        or not (read_only or all(_IS_FILE.fullmatch(each.name) for each in files))
    ):
        return False
    return all(each.is_file() and read_small_text(each) is not None for each in files)


def read_small_text(path: Path) -> str | None:
    """Return a file's text, or None if it is large, binary or unreadable."""
    if path.stat().st_size > MAX_COPY_BYTES:
        return None
    try:
        text = path.read_bytes().decode("utf-8")
    except (UnicodeDecodeError, OSError):
        return None
    return None if "\0" in text else text
