"""Where a service's data lies: volumes and folders become directories, a configuration file stands beside the
module, and what is somebody else's is reached as that."""

from __future__ import annotations

import re
from pathlib import Path, PurePosixPath

from msgspec import Struct

from gitmesh.composefile.common.value import UNSET, blank_unset
from gitmesh.composefile.common.words import LISTS, is_cache, words
from gitmesh.core.model.paths import is_at_or_below

CLOCK = ("/etc/localtime", "/etc/timezone")
_SYSTEM = LISTS["system"]
_SHARED = LISTS["shared"]
"""Folders that people have for themselves, and several applications read."""
_WRITTEN = frozenset(("DATA", "DB", "DATABASE", "STATE", "STORAGE", "UPLOADS"))
"""Folders that software writes to, though they may hold just a few texts so far."""
_READ = ("/etc/", "/usr/local/etc/", "/usr/share/", "/docker-entrypoint")
"""Where software mostly just reads. Elsewhere, as in `/config`, it saves its settings and keys."""
_IS_FILE = re.compile(r".*\.[A-Za-z0-9]{1,10}|.*(?:Caddyfile|Dockerfile|Corefile|passwd|htpasswd|hosts)")
_IS_DOTFILE = re.compile(r"\.(?:env|\w+rc|gitconfig|htaccess)")
"""Other names that only begin with a dot are mostly folders, as `.ssh` is."""
LARGEST = 256 << 10


class MountSource(Struct, frozen=True):
    """What a service has mounted: `kind` is `directory`, `volume`, `access`, `device`, `file`, `folder` of
    files, `log`, `clock` or `missing`; `path` is where it is on this machine."""

    kind: str
    path: str = ""


def source_of(kind: str, source: str, target: str, *, near: bool, read_only: bool) -> MountSource:
    """What stands behind a mount of the compose file; `near` is a path that was relative to it."""
    if kind in ("tmpfs", "npipe", "cluster", "image"):
        return MountSource(kind)
    if kind == "volume":
        disposable = not source or is_cache(source, PurePosixPath(target).name)
        return MountSource("volume" if disposable else "directory")
    if source.rstrip("/") in CLOCK or target in CLOCK:
        return MountSource("clock")
    if UNSET in source or source.startswith("~"):
        # It can't be looked at. An access may be a file or a socket too, and a node never changes one.
        name = PurePosixPath(target).name
        is_file = _IS_FILE.fullmatch(name.lstrip(".")) or _IS_DOTFILE.fullmatch(name)
        return MountSource("access" if read_only or is_file else _somebodys(f"{source} {target}"))
    if not near and source.startswith("/dev/"):
        return MountSource("device", source)
    path = Path(source)
    if path.is_file() and path.suffix == ".log":
        return MountSource("access" if read_only else "log", str(path.resolve()))
    if path.is_file():
        return MountSource("file", source)
    if not near and _is_system(source):
        return MountSource("access", source)
    named = words(path.name) | words(PurePosixPath(target).name)
    is_written = not read_only and (bool(named & _WRITTEN) or not target.startswith(_READ))
    if path.is_dir() and not is_written and _is_configuration(path, read_only=read_only):
        return MountSource("folder", source)
    if not path.exists() and _IS_FILE.fullmatch(PurePosixPath(target).name) and _IS_FILE.fullmatch(path.name):
        return MountSource("missing", source)
    if not near:
        # What a service only reads is filled by somebody else; another that writes it has the last word.
        return MountSource("access" if read_only else _somebodys(source), source)
    return MountSource("directory", source if path.is_dir() and any(path.iterdir()) else "")


def source_in_use(kind: str, source: str, target: str, *, read_only: bool) -> MountSource:
    """The same of a container that runs, perhaps on another machine: nothing is read, and all stays where it
    is. A volume may have data whatever it is called."""
    if kind == "volume":
        return MountSource("directory")
    if target in CLOCK:
        return MountSource("clock")
    if read_only or _is_system(source) or _IS_FILE.fullmatch(PurePosixPath(target).name):
        return MountSource("access", source)
    return MountSource(_somebodys(source), source)


def _somebodys(path: str) -> str:
    return "access" if words(blank_unset(path)) & _SHARED or words(path) & _SHARED else "directory"


def _is_system(path: str) -> bool:
    is_below = any(is_at_or_below(path, each) for each in _SYSTEM)
    return is_below or path == "/" or path.rstrip("/") in LISTS["trees"]


def _is_configuration(folder: Path, *, read_only: bool) -> bool:
    """Whether a folder holds a few small texts, as one with configuration does."""
    files = [each for each in folder.rglob("*") if not each.is_dir()][:31]
    if (
        not files
        or len(files) > 30
        or not (read_only or all(_IS_FILE.fullmatch(each.name) for each in files))
    ):
        return False
    return all(each.is_file() and text_of(each) is not None for each in files)


def text_of(path: Path) -> str | None:
    """A small file's text; None for any other."""
    if path.stat().st_size > LARGEST:
        return None
    try:
        text = path.read_bytes().decode("utf-8")
    except (UnicodeDecodeError, OSError):
        return None
    return None if "\0" in text else text
