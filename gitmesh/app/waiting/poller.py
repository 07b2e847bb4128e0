"""The loop behind a wait: read the mesh's state, start pulls, pause and repeat."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from time import monotonic
from typing import TypeVar

from gitmesh.app.remote.waker import Waker
from gitmesh.host.node.enrolment import START_PULL
from gitmesh.repo.git.run import RemoteError

_MAX_PAUSE_SECONDS = 10
_Reading = TypeVar("_Reading")


class Poller:
    """Paces a wait of up to `minutes`. `on_waiting` receives its connection problems, with repeats."""

    def __init__(self, waker: Waker, minutes: float, on_waiting: Callable[[str], None]) -> None:
        self._waker, self._seconds, self._on_waiting = waker, 60 * minutes, on_waiting
        self._began, self._is_hurried = monotonic(), False

    @property
    def elapsed(self) -> float:
        return monotonic() - self._began

    @property
    def _pause(self) -> float:
        return min(1 + self.elapsed / 20, _MAX_PAUSE_SECONDS)

    def readings(self, read: Callable[[], _Reading]) -> Iterator[_Reading]:
        """Yield readings until the time is up. If origin fails after the first one, repeat the last."""
        reading = read()
        self._began = monotonic()
        while True:
            for node, why in dict(self._waker.unreachable).items():
                self._on_waiting(f"cannot reach {node} as root, so it will only pull on its timer: {why}")
            self._is_hurried = False
            yield reading
            if self.elapsed >= self._seconds:
                return
            pause = max(self._pause, 3) if self._waker.busy else self._pause
            self._waker.wait(0.2 if self._is_hurried else pause)
            try:
                reading = read()
            except RemoteError as error:
                self._on_waiting(error.message)

    def hurry(self) -> None:
        """Take the next reading almost immediately."""
        self._is_hurried = True

    def wake(self, node: str, script: str = START_PULL, tag: Hashable = None, rest: float = 0) -> None:
        """Run `script` on the node. Repeats are at least `rest` seconds apart, and slow down over time."""
        if self.elapsed < self._seconds:
            self._waker.wake(node, script, tag, max(rest, self._pause))
