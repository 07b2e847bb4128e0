"""Decide with one git connection whether `gitmesh deploy --if-changed` has work to do.

Keep this module's imports light: a timer runs it up to twice a minute.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from gitmesh import fsops
from gitmesh.core.model.heartbeat import TIMER_SECONDS
from gitmesh.repo.git.transport import Access, remote_refs

_WATCHED = ("refs/heads/main", "refs/gitmesh/approval", "refs/gitmesh/fresh")
_MAX_PAUSE_SECONDS = 300
_UNFINISHED_PAUSE_SECONDS = TIMER_SECONDS - 10
"""Short enough that a job which starts once a minute is due every time."""


class Poll(msgspec.Struct, frozen=True):
    """Origin's refs at the time `at`, and the time `since` which they are unchanged."""

    refs: dict[str, str]
    since: int
    at: int
    is_unfinished: bool = False
    """Whether a rollout or the forge still awaits the nodes' reports."""

    def save(self, cache: Path, *, is_unfinished: bool = False) -> None:
        """Record that a deploy has handled these refs."""
        saved = msgspec.structs.replace(self, is_unfinished=is_unfinished)
        fsops.write(_poll_path(cache), msgspec.json.encode(saved), 0o600)


def poll_origin(cache: Path, origin: str, access: Access | None, now: int) -> Poll | None:
    """Return the poll to save after deploying, or None if no deploy is due. Raises `RepoError`.

    Renewals and node reports need deploys too. Most reports follow a change, so the pause between deploys
    grows with the time since the last change. The node's polls end it early (`host.pull.poll_script`).
    """
    if not _poll_path(cache).exists():  # the node's poll has just seen a change
        return Poll({}, now, now)
    refs = remote_refs(origin, _WATCHED, access=access, cache=cache)
    with suppress(OSError, msgspec.DecodeError):
        last = msgspec.json.decode(_poll_path(cache).read_bytes(), type=Poll)
        if last.refs == refs:
            longest = _UNFINISHED_PAUSE_SECONDS if last.is_unfinished else _MAX_PAUSE_SECONDS
            pause = min((last.at - last.since) // 4, longest)
            return None if last.at <= now < last.at + pause else Poll(refs, min(last.since, now), now)
    return Poll(refs, now, now)


def _poll_path(cache: Path) -> Path:
    return cache.with_suffix(".poll.json")
