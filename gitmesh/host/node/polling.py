"""Paces the short waits of a pull, so that it notices a result almost as soon as there is one."""

from __future__ import annotations

import time


def poll_interval(waited: float) -> float:
    """Return the seconds until the next attempt, which grow with the seconds already `waited`."""
    return min(0.01 + waited / 25, 0.25)


class BriefWait:
    """A time limit that begins with its first pause. Several loops can share it."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._began: float | None = None

    def pause(self) -> bool:
        """Sleep until the next attempt, or return False if the time is up."""
        if self._began is None:
            self._began = time.monotonic()
        waited = time.monotonic() - self._began
        if waited >= self._seconds:
            return False
        time.sleep(poll_interval(waited))
        return True
