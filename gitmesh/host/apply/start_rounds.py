"""Start assignments in rounds, so that `init` jobs run in parallel and block no other service.

A migration can take an hour. Containers still waiting after `JOB_WAIT_SECONDS` are left to the next pull.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from typing import Protocol

from gitmesh.host.node.polling import poll_interval

JOB_WAIT_SECONDS = 30
"""The idle time that a pull spends on the jobs of one group. Most finish in time for their containers to
start in the same pull."""


class Startable(Protocol):
    """An assignment with its provider ids (`needs`) and remaining containers (`to_start`)."""

    id: str
    needs: Collection[str]
    to_start: list[str]

    def start(self, *, patient: bool) -> None:
        """Start the containers in order. If `patient`, return at the first whose job is still running."""


def start_in_rounds(assignments: Sequence[Startable]) -> None:
    """Start assignments in order, deferring those that wait for their own or a provider's job."""
    waiting, seconds_left = list(assignments), float(JOB_WAIT_SECONDS)
    while waiting and seconds_left > 0:
        began, before = time.monotonic(), sum(len(each.to_start) for each in waiting)
        turn, waiting = waiting, []
        for each in turn:
            if not any(one.id in each.needs for one in waiting):
                each.start(patient=True)
            if each.to_start:
                waiting.append(each)
        if waiting and before == sum(len(each.to_start) for each in waiting):
            time.sleep(poll_interval(JOB_WAIT_SECONDS - seconds_left))
            seconds_left -= time.monotonic() - began
    for each in waiting:
        each.start(patient=False)
