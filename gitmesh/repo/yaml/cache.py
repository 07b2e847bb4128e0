"""Cache parsed and validated YAML between runs, without affecting results.

A value depends only on the file's bytes, its kind and the program, so those form the key. Each repository has
one file of JSON values in the user's cache directory. Refused files are not cached, so their locations are
always recomputed. Deployments do not use the cache.

A missing, corrupt or stale file is ignored, as is another user's. The last concurrent writer wins.
`GITMESH_CACHE=off` disables the cache.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping
from contextlib import suppress
from functools import cache, lru_cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Self

from msgspec import DecodeError, json

from gitmesh import __version__, fsops
from gitmesh.assets import asset
from gitmesh.core.model.mesh import Json

LIMIT = 64 << 20
"""Maximum bytes per repository. The least recently used entries are evicted first."""
MAX_FILES = 16
"""Maximum cached repositories. The least recently written is evicted first."""
REWRITE_RATIO = 16
"""Rewrite only if new entries exceed 1/N of the stored ones. Fewer are cheaper to parse again."""
SUFFIX = ".read"
_LIBRARIES = ("jsonschema_rs", "ruamel.yaml", "yaml")


class Cache:
    """One repository's parsed values by file kind and content. Not stored if `path` is None."""

    def __init__(self, path: Path | None = None) -> None:
        self.path = path
        self._kept: dict[str, str] = {} if path is None else _load_entries(path)
        self._used: dict[str, str] = {}
        self._new = 0
        self.loaded: dict[tuple[object, ...], Any] = {}
        """The loader's results by file, content and other inputs, so that each is loaded only once."""

    @classmethod
    def of(cls, repo: Path, environment: Mapping[str, str] = os.environ) -> Self:
        folder = _cache_directory(environment)
        if folder is None:
            return cls()
        name = hashlib.sha256(os.fsencode(repo.resolve())).hexdigest()[:24]
        return cls(folder / f"{name}{SUFFIX}")

    def find(self, kind: str, blob: bytes) -> tuple[bool, Json]:
        """Return (True, a fresh copy of the value) on a cache hit, otherwise (False, None)."""
        if self.path is None:
            return False, None
        key = _cache_key(kind, blob)
        text = self._used.get(key) or self._kept.get(key)
        if text is None:
            return False, None
        try:
            value = json.decode(text)
        except DecodeError:
            return False, None
        self._used[key] = text
        return True, value

    def add(self, kind: str, blob: bytes, value: Json) -> None:
        """Cache the value of a file that passed validation."""
        if self.path is not None:
            self._used[_cache_key(kind, blob)] = json.encode(value).decode()
            self._new += 1

    def keep(self) -> None:
        """Write the cache to disk if it has enough new entries, ignoring I/O errors."""
        if self.path is None or self._new * REWRITE_RATIO <= len(self._kept):
            return
        with suppress(OSError):
            fsops.make_directory(self.path.parent, 0o700)
            fsops.write(self.path, _serialise_entries(self._kept, self._used), 0o600)
            _evict_old_files(self.path.parent)


def _cache_directory(environment: Mapping[str, str]) -> Path | None:
    """Return the XDG cache directory, or None if caching is off or there is no home directory."""
    if environment.get("GITMESH_CACHE") == "off":
        return None
    base = environment.get("XDG_CACHE_HOME", "")
    if base.startswith("/"):  # the XDG specification ignores relative paths
        return Path(base) / "gitmesh"
    home = environment.get("HOME", "")
    return Path(home) / ".cache" / "gitmesh" if home.startswith("/") else None


@lru_cache(maxsize=1)  # `add` follows a `find` of the same file
def _cache_key(kind: str, blob: bytes) -> str:
    return f"{kind} {hashlib.sha256(blob).hexdigest()}"


@cache
def _reader_fingerprint() -> str:
    """Return a digest of the gitmesh version, schemas, parser sources and parser libraries."""
    digest = hashlib.sha256(__version__.encode())
    schemas, here = asset("schemas"), Path(__file__).parent
    for file in (*sorted(schemas.glob("*.json")), *sorted(here.glob("*.py"))):
        digest.update(file.read_bytes())
    for name in _LIBRARIES:
        spec = find_spec(name)
        if spec is not None and spec.origin is not None:
            found = Path(spec.origin).stat()
            digest.update(f"{name} {found.st_size} {found.st_mtime_ns}".encode())
    return digest.hexdigest()


def _checksum_header(body: bytes) -> bytes:
    return f"gitmesh {_reader_fingerprint()} {hashlib.sha256(body).hexdigest()}\n".encode()


def _load_entries(path: Path) -> dict[str, str]:
    """Return JSON text by key, least recently used first, or {} if corrupt, stale or not private."""
    try:
        head, _, body = fsops.read_private(path, LIMIT).partition(b"\n")
        if head + b"\n" != _checksum_header(body):
            return {}
        return dict(line.split("\t", 1) for line in body.decode().split("\n")[:-1])
    except (OSError, ValueError):
        return {}


def _serialise_entries(kept: Mapping[str, str], used: Mapping[str, str]) -> bytes:
    """Return the cache file's content, with used entries last and the oldest dropped to fit."""
    lines: list[bytes] = []
    room = LIMIT - len(_checksum_header(b""))
    unused = {key: text for key, text in kept.items() if key not in used}
    for key, text in reversed([*unused.items(), *used.items()]):
        line = f"{key}\t{text}\n".encode()
        room -= len(line)
        if room < 0:
            break
        lines.append(line)
    body = b"".join(reversed(lines))
    return _checksum_header(body) + body


def _evict_old_files(folder: Path) -> None:
    """Remove all but the newest `MAX_FILES` cache files."""
    found = sorted(folder.glob(f"*{SUFFIX}"), key=lambda each: each.stat().st_mtime_ns)
    for each in found[:-MAX_FILES]:
        fsops.remove(each)
