"""Schedule what happens between the timer's pulls: a pull at boot, polls of git, and follow-up pulls.

There is one rule. A party to unfinished work checks again after a quarter of the time since that work last
made progress, so stalled work backs off to the mesh's `poll-interval`. It polls for what arrives through git,
and pulls for what happens on its own machine. `unfinished_work` decides what counts as progress.

All of this works with the unit files of every release, and none of it happens while the timer is off. Keep
this module's imports light: an idle pull loads it.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from gitmesh import fsops
from gitmesh.core.model.condition import Condition, Severity
from gitmesh.core.model.frozen_text import UNIT_DESCRIPTION_PREFIX
from gitmesh.core.model.heartbeat import TIMER_SECONDS
from gitmesh.core.model.restarts import ContainerRestarts, has_just_restarted
from gitmesh.core.model.trait import Trait
from gitmesh.host.node.home import PULL_RESTRICTIONS, SERVICE, TIMER, UNITS
from gitmesh.host.node.man_page import DOCUMENTATION
from gitmesh.host.node.programs import ContainerError, run
from gitmesh.host.pull.poll_script import FOLDER, LAST_POLL, PollStep, WatchedRefs, poll_script
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.trust.shortcuts import load_shortcut

WATCH_FILE = f"{FOLDER}/watch.json"
_SCRIPT = f"{FOLDER}/script"
_UNIT_PREFIX = "gitmesh-follow-up-"
_BACKOFF_DIVISOR = 4
_STALLED_SECONDS = _BACKOFF_DIVISOR * TIMER_SECONDS
"""The time without progress after which the backoff has reached the timer's interval."""
_SCHEDULED_SECONDS = TIMER_SECONDS + 30
"""How far ahead polls are scheduled. The timer's next pull replaces them when it ends."""
_MAX_DELAY_SECONDS = 30
"""A longer delay gains little over the timer."""
_RESTART_WATCH_SECONDS = 20
"""How soon a pull looks for the next restart of a container, which may confirm a loop."""


class Watch(Struct, frozen=True):
    """The refs that a node polls. `work` is a fingerprint of its work, which last changed at `since`.

    The seconds between polls grow from `shortest` to `interval`.
    """

    work: str
    since: int
    shortest: int
    interval: int
    idle: tuple[WatchedRefs, ...]
    busy: tuple[WatchedRefs, ...]

    def pause_at(self, time: int) -> int:
        """Return the seconds between a poll at `time` and the next one."""
        return min(max(_backoff(time - self.since), self.shortest), self.interval)

    def poll_times(self, now: int, polled: int | None = None) -> Iterator[int]:
        """Yield the seconds from `now` at which to poll, if the last poll was at the time `polled`.

        A pull does not look at main, so it must not restart the pause.
        """
        elapsed = 0 if polled is None else -min(max(now - polled, 0), self.pause_at(now))
        while True:
            pause = self.pause_at(now + max(elapsed, 0))
            elapsed += pause
            if pause >= TIMER_SECONDS or elapsed > _SCHEDULED_SECONDS:
                return
            yield elapsed

    def refs(self, now: int) -> tuple[WatchedRefs, ...]:
        """Return the refs to poll. New work begins on origin, so an idle node leaves the mailbox alone."""
        return self.busy if now - self.since < _STALLED_SECONDS else self.idle


class FollowUp(Struct, frozen=True):
    """The polls of `refs` and the pull that follow a pull, in order."""

    steps: tuple[PollStep, ...] = ()
    refs: tuple[WatchedRefs, ...] = ()


def _backoff(age: int) -> int:
    return max(1, age // _BACKOFF_DIVISOR)


def follow_up_delay(
    conditions: Iterable[Condition], now: int, restarts: Iterable[ContainerRestarts] = ()
) -> int | None:
    """Return the seconds until the next pull, or None for the timer.

    It follows the newest wait's backoff, or comes soon if a restart may be the start of a loop.
    """
    waits = (each for each in conditions if each.severity is Severity.WAITING or each.reason.has(Trait.CRASH))
    delays = (_backoff(now - each.since) for each in waits if not each.reason.has(Trait.NEEDS_NO_PULL))
    soon = [each for each in delays if each <= _MAX_DELAY_SECONDS]
    if any(has_just_restarted(each.restarts, now) for each in restarts if not each.is_loop):
        soon.append(_RESTART_WATCH_SECONDS)
    return min(soon, default=None)


def load_watch(root: Path) -> Watch | None:
    """Return the watch of the last full pull that could read git."""
    return load_shortcut(root / WATCH_FILE, Watch)


def last_poll_time(root: Path) -> int:
    """Return when the last poll ended, or 0 if there was none since the boot."""
    try:
        return int((root / LAST_POLL).stat().st_mtime)
    except OSError:
        return 0


def plan_follow_up(result: PullResult, watch: Watch | None, now: int, polled: int | None = None) -> FollowUp:
    """Return what follows a pull. Without a `watch`, as after a failed fetch, nothing is polled."""
    unpolled = (each for each in result.conditions if not _is_polled(each, result, watch, now))
    delay = follow_up_delay(unpolled, now, result.restarts or ())
    steps = [] if delay is None else [PollStep(delay, is_pull=True)]
    if watch is None:
        return FollowUp(tuple(steps))
    steps += map(PollStep, watch.poll_times(now, polled))
    return FollowUp(tuple(sorted(steps, key=lambda each: each.at)), watch.refs(now))


def _is_polled(wait: Condition, result: PullResult, watch: Watch | None, now: int) -> bool:
    """Return whether polls notice the end of a wait as soon as follow-up pulls would."""
    if watch is None or not wait.reason.has(Trait.AWAITS_MAIL):
        return False
    on_servers = (*result.unanswered, *result.untested)
    awaits_server = any(each.assignment == wait.subject and each.on == wait.on for each in on_servers)
    return not awaits_server and next(watch.poll_times(now), TIMER_SECONDS) <= _backoff(now - wait.since)


def schedule_extra_pulls(follow_up: FollowUp) -> None:
    """Ensure a pull at boot, and start `follow_up` once this pull ends. On errors, the timer still pulls."""
    with suppress(ContainerError, OSError):
        if not os.path.lexists(f"/{UNITS}/{TIMER}.wants/{SERVICE}"):
            # OnBootSec would be postponed by the timer's random delay.
            run("systemctl", "add-wants", TIMER, SERVICE)
        if not follow_up.steps:
            return
        root = Path("/")
        run("systemctl", "stop", f"{_UNIT_PREFIX}*")
        # The script is a file: systemd 252 garbles the semicolons of a transient unit when it reloads.
        fsops.make_directory(root / FOLDER)
        fsops.write(root / _SCRIPT, os.fsencode(poll_script(root, follow_up.steps, follow_up.refs)), 0o600)
        properties = (
            ("Description", f"{UNIT_DESCRIPTION_PREFIX}the next pull"),
            DOCUMENTATION,
            ("After", SERVICE),
            ("PartOf", TIMER),
            ("LogLevelMax", "notice"),
            *PULL_RESTRICTIONS,
            ("ExecCondition", f"systemctl --quiet is-active {TIMER}"),
        )
        run(
            *("systemd-run", "--quiet", "--collect", "--no-block", f"--unit={_UNIT_PREFIX}{os.getpid()}"),
            *(f"--property={key}={value}" for key, value in properties),
            *("/bin/sh", f"/{_SCRIPT}"),
        )
