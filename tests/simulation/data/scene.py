"""One history: its machines, the applications that keep writing, the oracle's ledger and a trace."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests.simulation.data.applications import PARTS, SERVICES, add_file, add_row
from tests.simulation.data.machines import DataMesh
from tests.simulation.data.oracle import DataLedger, Part, Risk, describe
from tests.simulation.machines.clock import START
from tests.years.service_ledger import Ledger, installed_copies


@dataclass
class LostNode:
    """`risks` is what status had said when the node was lost."""

    name: str
    risks: list[Risk]


@dataclass
class DataScene:
    """`play` runs a step, also in the middle of a command. Times are seconds since the clock's start."""

    mesh: DataMesh
    play: Callable[[dict], None] = lambda _: None
    ledger: DataLedger = field(default_factory=DataLedger)
    played: int = 0
    trace: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    marks: list[int] = field(default_factory=list)
    """The seconds that a restore can ask for."""
    lost: LostNode | None = None
    offered: dict[Part, int] = field(default_factory=dict)
    """The second up to which the last repair has offered to bring back writes that it drops by default."""
    is_unfinished: bool = False
    """Whether a command has left work for the nodes, and the mesh has not come to rest since."""
    last_move: str = ""
    """The commit of the last move."""
    left_running: set[str] = field(default_factory=set)
    """The services that ran on a machine when it was cut off."""
    _depth: int = 0
    _reported: int = 0

    @property
    def now(self) -> int:
        return self.mesh.world.now - START

    @property
    def has_fault(self) -> bool:
        return self.lost is not None or not self.mesh.is_storage_up

    def tick(self, seconds: int = 1) -> int:
        """Let time pass, the applications write and the due uploaders run. Return the write's second."""
        self.mesh.world.pass_time(seconds)
        written = self.now
        for service in SERVICES:
            self._write(service)
        self.mesh.world.pass_time(1)
        self.mesh.upload()
        return written

    def _write(self, service: str) -> None:
        """An application on a machine that is only cut off still reaches a surviving server."""
        running = Ledger(self.mesh).running(service)
        roots = self.mesh.cut_off if service in self.left_running else ()
        cut_off = [each for root in roots for each in installed_copies(root, service)]
        rows = {each.assignment: add_row(each, self.now) for each in running}
        rows |= {f"lost {each.assignment}": add_row(each, self.now) for each in cut_off}
        found = {"database": {name: each for name, each in rows.items() if each is not None}}
        if Part(service, "files") in PARTS:
            found["files"] = {each.assignment: add_file(each, self.now) for each in running}
        for name, copies in found.items():
            part = Part(service, name)
            if copies and (writes := next(iter(copies.values()))) != self.ledger.current(part):
                self.say(f"{part} now has {describe(writes)}")
            # A service without files moves like a replica. A lost machine must be locked out first.
            may_share = "files" not in found and copies.keys() <= {each.assignment for each in running}
            self.ledger.use(part, self.now, copies, may_share=may_share)

    def report_news(self) -> None:
        for violation in self.ledger.violations[self._reported :]:
            self.say(f"VIOLATION {violation}")
        self._reported = len(self.ledger.violations)

    def say(self, text: str) -> None:
        for line in text.replace(str(self.mesh.world.folder), "").splitlines():
            self.trace.append(f"{self.now:6} {'    ' * self._depth}{line[:700]}")

    @contextmanager
    def indented(self) -> Iterator[None]:
        self._depth += 1
        try:
            yield
        finally:
            self._depth -= 1
