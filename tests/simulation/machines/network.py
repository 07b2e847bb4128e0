"""Who is acting, and which of their connections to git fail."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests.conftest import forget_git_answers
from tests.simulation.machines.git_answers import GitAnswers
from tests.simulation.oracle.outages import GIT_ERROR
from tests.simulation.oracle.truth import Truth

FAILS, LOSES_REPLY = "F", "L"
_ERROR = f"fatal: unable to access 'origin': {GIT_ERROR}\n"


@dataclass
class Process:
    """A running command, controller run or pull. Its callbacks let other steps run meanwhile."""

    actor: str
    before_push: Callable[[], None] = lambda: None
    after_push: Callable[[], None] = lambda: None
    on_wait: Callable[[], None] = lambda: None
    points_to_live: int | None = None
    """How many starts and stops of containers, or pushes, a pull passes before it is killed."""
    has_ssh: bool = True
    woken: list[tuple] = field(default_factory=list)
    """The runs that a waiting command has started over SSH, as a function and its arguments."""

    @property
    def is_killed(self) -> bool:
        return self.points_to_live is not None and self.points_to_live < 0


class KilledError(BaseException):
    """The process has ended without warning."""


class Network:
    """`fates` has one letter for each of an actor's next calls to git's host. Any other letter succeeds."""

    def __init__(self, truth: Truth) -> None:
        self._truth = truth
        self.answers = GitAnswers()
        self.fates: dict[str, str] = {}
        self.processes: list[Process] = []
        """The processes that have not ended. All but the last are suspended."""
        self.fired: list[str] = []
        """The faults that have occurred."""

    @contextmanager
    def running(self, process: Process) -> Iterator[None]:
        forget_git_answers()
        self.processes.append(process)
        try:
            yield
        finally:
            self.processes.pop()
            forget_git_answers()

    def is_busy(self, actor: str) -> bool:
        return any(each.actor == actor for each in self.processes)

    def may_die(self) -> None:
        process = self.processes[-1]
        if process.points_to_live is not None:
            process.points_to_live -= 1
            if process.is_killed:
                self.fired.append("killed pull")
                self._truth.outages.append((self._truth.now, process.actor))
                raise KilledError

    def call_git(self, verb: str, perform: Callable[[], object], *, is_text: bool):
        """Return the result of a call to git's host, unless the actor's next fate prevents that."""
        if not self.processes:
            return perform()
        process = self.processes[-1]
        if verb == "push":
            self.may_die()
            process.before_push()
        fates = self.fates.get(process.actor, "")
        fate, self.fates[process.actor] = fates[:1], fates[1:]
        done = None if fate == FAILS else perform()
        if verb == "push":
            process.after_push()
        if fate not in (FAILS, LOSES_REPLY):
            return done
        self.fired.append("git failure" if fate == FAILS else "lost reply")
        self._truth.outages.append((self._truth.now, process.actor))
        return subprocess.CompletedProcess(
            [verb], 128, *(("", _ERROR) if is_text else (b"", _ERROR.encode()))
        )
