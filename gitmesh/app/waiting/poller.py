"""The loop behind a wait: read the mesh's state, start pulls, pause and repeat."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterator
from time import monotonic
from typing import TypeVar

from gitmesh.app.remote.waker import Waker
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.host.node.enrolment import START_PULL
from gitmesh.repo.git.run import RemoteError

_MAX_PAUSE_SECONDS = 10
_Reading = TypeVar("_Reading")


class Poller:
    """Paces a wait of up to `minutes`. `on_waiting` receives connection problems and switches repeatedly.

    If there are `names` of nodes, modules or assignments, only their switches are reported.
    """

    def __init__(
        self, waker: Waker, minutes: float, on_waiting: Callable[[str], None], names: Collection[str] = ()
    ) -> None:
        self._names = {module_of(each) if "@" in each else each for each in names}  # a lead has replicas
        self._waker, self._seconds, self._on_waiting = waker, 60 * minutes, on_waiting
        self._began, self._is_hurried = monotonic(), False
        self._seen_inputs: set[tuple[str, Hashable]] = set()
        self._busy_at_reading: set[str] = set()

    @property
    def elapsed(self) -> float:
        return monotonic() - self._began

    @property
    def _pause(self) -> float:
        return min(1 + self.elapsed / 20, _MAX_PAUSE_SECONDS)

    def readings(self, read: Callable[[], _Reading]) -> Iterator[_Reading]:
        """Yield readings until the time is up. If origin fails after the first one, repeat the last."""
        reading = self._read(read)
        self._began = monotonic()
        while True:
            for node, why in dict(self._waker.unreachable).items():
                self._on_waiting(f"cannot reach {node} as root, so it will only pull on its timer: {why}")
            self._report_switches()
            self._is_hurried = False
            yield reading
            if self.elapsed >= self._seconds:
                return
            pause = max(self._pause, 3) if self._waker.busy else self._pause
            self._waker.wait(0.2 if self._is_hurried else pause)
            self._report_switches()
            try:
                reading = self._read(read)
            except RemoteError as error:
                self._on_waiting(error.message)

    def hurry(self) -> None:
        """Take the next reading almost immediately."""
        self._is_hurried = True

    def wake(
        self,
        node: str,
        script: str = START_PULL,
        tag: Hashable = None,
        rest: float = 0,
        inputs: Hashable = None,
    ) -> None:
        """Run `script` on the node. Repeats are at least `rest` seconds apart, and slow down over time.

        A repeat starts at once if the node's `inputs` are new.
        """
        # A run that has ended since the reading may have done the work. The next reading comes at once.
        if self.elapsed >= self._seconds or node in self._waker.busy or node in self._busy_at_reading:
            return
        has_news = inputs is not None and (node, inputs) not in self._seen_inputs
        self._seen_inputs.add((node, inputs))
        self._waker.wake(node, script, tag, 0 if has_news else max(rest, self._pause))

    def _read(self, read: Callable[[], _Reading]) -> _Reading:
        self._busy_at_reading = set(self._waker.busy)
        return read()

    def _report_switches(self) -> None:
        for id_ in list(self._waker.switched):
            if not self._names or self._names & {module_of(id_), node_of(id_)}:
                self._on_waiting(f"{id_}: traffic has switched to the new containers")
