"""Merge pull requests at a chosen phase of the timers, and time the first new responses."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from benchmarks.merges.cases import Proposal
from benchmarks.merges.forge_mesh import ForgeMesh
from benchmarks.releases.timing import Poll
from gitmesh.host.pull.poll_script import LAST_POLL
from tests.lab.quick_start import SERVER
from tests.lab.workstation import REPOSITORY

_POLL_SECONDS, _LIMIT_SECONDS = 0.25, 180
_BACKOFF_INTERVALS = 4
"""After this many intervals without work, a node's polls have slowed down to the idle interval."""
_QUIET_SECONDS = 2
"""The least time between the benchmark's own commands and a merge."""


@dataclass(frozen=True)
class TimedMerge:
    """`merged` is a Unix time. `seconds` is None if the change did not serve in time."""

    merged: float
    seconds: float | None
    live_seconds: float | None
    """The time until the pull request's comment said "Live"."""
    polls: Sequence[Poll]


def spread_phases(runs: int) -> list[float]:
    """Return the middle of each of `runs` equal parts of a period, as a fraction of it."""
    return [(number + 0.5) / runs for number in range(runs)]


def time_of_phase(tick: float, period: float, phase: float, earliest: float) -> float:
    """Return the first time from `earliest` that is the fraction `phase` of a period after a tick."""
    return earliest + (tick + phase * period - earliest) % period


def choose_merge_time(mesh: ForgeMesh, phase: float) -> float:
    """Return a time at `phase` of the idle controller's polls."""
    interval = mesh.poll_interval()
    mesh.rest(_BACKOFF_INTERVALS * interval)
    last_poll = float(mesh.lab[SERVER].shell(f"date -r /{LAST_POLL} +%s.%N"))
    return time_of_phase(last_poll, interval, phase, time.time() + _QUIET_SECONDS)


def time_merge(mesh: ForgeMesh, proposal: Proposal, phase: float) -> TimedMerge:
    """Merge the proposal, wait until it serves, and then until its comment says so."""
    due = choose_merge_time(mesh, phase)
    time.sleep(max(0, due - time.time() - 1))
    with proposal.site.polled(_POLL_SECONDS) as polls:
        time.sleep(1)  # a rotation is recognised by the responses before it
        mesh.gitea.merge(REPOSITORY, proposal.pull_request)
        merged = time.time()
        end = _wait_for(lambda: proposal.find_end(polls), due + _LIMIT_SECONDS)
    live = end and _wait_for(lambda: _is_live(mesh, proposal) and time.time(), due + _LIMIT_SECONDS)
    return TimedMerge(merged, end and end - merged, live and live - merged, polls)


def _wait_for(find_time: Callable[[], float | None], deadline: float) -> float | None:
    while not (found := find_time()) and time.time() < deadline:
        time.sleep(_POLL_SECONDS)
    return found or None


def _is_live(mesh: ForgeMesh, proposal: Proposal) -> bool:
    comments = mesh.gitea.api("GET", f"/repos/{REPOSITORY}/issues/{proposal.pull_request}/comments")
    return any("✅ Live" in each["body"] for each in comments)
