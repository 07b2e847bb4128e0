"""Space out the retries of a failed image download, because each counts against a registry's rate limit.

The records are in memory, so they work on a full disk and a reboot clears them. They use the time since boot,
which a wrong clock does not affect.
"""

from __future__ import annotations

import hashlib
import json

from msgspec import Struct
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.fsops import RootDir
from gitmesh.host.node.home import DOWNLOAD_ATTEMPTS

_FIRST_DELAY_SECONDS = 30
"""Shorter than the timer's interval, so that a brief outage costs only one pull."""
_MAX_DELAY_SECONDS = 3600


class DownloadAttempt(Struct, frozen=True):
    """The last download of an image. If it fails, the next one starts `delay` seconds after `started`."""

    started: int
    delay: int
    login_digest: str
    has_failed: bool = False


def is_backing_off(root: RootDir, name: str, login: bytes, now: int) -> bool:
    """Return whether it is too early to repeat the download `name`. `now` is the monotonic time."""
    last = _failed_attempt(root, name, login)
    return last is not None and last.started <= now < last.started + last.delay


def record_attempt(root: RootDir, name: str, login: bytes, now: int) -> None:
    last = _failed_attempt(root, name, login)
    delay = min(2 * last.delay, _MAX_DELAY_SECONDS) if last else _FIRST_DELAY_SECONDS
    _save_attempt(root, name, DownloadAttempt(now, delay, hashlib.sha256(login).hexdigest()))


def mark_attempt_failed(root: RootDir, name: str) -> None:
    if last := _load_attempt(root, name):
        _save_attempt(root, name, replace(last, has_failed=True))


def forget_attempt(root: RootDir, name: str) -> None:
    root.remove(f"{DOWNLOAD_ATTEMPTS}/{name}")


def _failed_attempt(root: RootDir, name: str, login: bytes) -> DownloadAttempt | None:
    """Return the last attempt if it failed with this login."""
    last = _load_attempt(root, name)
    is_same_login = last is not None and last.login_digest == hashlib.sha256(login).hexdigest()
    return last if last and last.has_failed and is_same_login else None


def _load_attempt(root: RootDir, name: str) -> DownloadAttempt | None:
    try:
        return codec.decode(DownloadAttempt, json.loads(root.read(f"{DOWNLOAD_ATTEMPTS}/{name}")))
    except (FileNotFoundError, ValueError, codec.DecodeError):
        return None


def _save_attempt(root: RootDir, name: str, attempt: DownloadAttempt) -> None:
    root.write(f"{DOWNLOAD_ATTEMPTS}/{name}", json.dumps(codec.encode(attempt)).encode(), 0o600)
