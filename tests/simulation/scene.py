"""One history: its machines, what the oracle knows about it, and a trace for the reader."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from tests.simulation.machines.machines import Machines
from tests.simulation.machines.mesh import FIRST_SECRET
from tests.simulation.oracle.intent import Commit, Main
from tests.simulation.oracle.ledger import Ledger


class Scene:
    """`play` runs a step, also in the middle of another."""

    def __init__(self, machines: Machines, play: Callable[[Scene, dict], None]) -> None:
        machines.reset()
        self.machines = machines
        self.ledger = Ledger(machines.truth, Main(machines.world.bare, FIRST_SECRET))
        self.play = machines.run_woken = lambda step: play(self, step)
        self.played = 0
        """The number of the schedule's own steps that have begun."""
        self.trace: list[str] = []
        self.counts: Counter[str] = Counter()
        """How often each step has run, each operation has succeeded, and each fault has occurred."""
        self.requests: dict[int, int] = {}
        """The number of each pull request, by its commit's number."""
        self.judged_comments: dict[int, str] = {}
        self.advised_reverts: list[Commit] = []
        """The commits that are reverts which a comment has advised."""
        self.confirmed_pauses: dict[str, Commit] = {}
        self.disturbed: set[str] = set()
        """The nodes whose last pull was killed."""
        self._depth = self._reported = 0

    @property
    def tip(self) -> Commit:
        return self.ledger.main.tip

    def comments(self) -> dict[int, str]:
        """Return the comment on each pull request, by its commit's number."""
        return {commit: self.machines.comment_on(request) for commit, request in self.requests.items()}

    def follow_main(self, supplied: Mapping[str, str]) -> Commit | None:
        """Tell the oracle about a push, and return its commit unless main is unchanged."""
        main = self.ledger.main
        self.machines.truth.record()  # so that nothing from before the push shares its moment
        if commit := main.follow(self.machines.truth.now, supplied):
            changes = [
                f"{name}.{part}={commit.services[name].parts[part]}"
                for name in main.changed_services(commit)
                for part in commit.services[name].changed_parts(main.parent_of(commit).services[name])
            ]
            self.say(f"commit {commit.number}: {' '.join(changes)} paused={sorted(commit.paused)}")
        return commit

    def report_news(self) -> None:
        """Count and trace the faults and violations that have occurred since the last call."""
        fired, violations = self.machines.network.fired, self.ledger.violations
        for fault in dict.fromkeys(fired):
            self.say(f"! {fault}")
        self.counts.update(f"fault {each}" for each in fired)
        fired.clear()
        for violation in violations[self._reported :]:
            self.say(f"VIOLATION {violation}")
        self._reported = len(violations)

    def say(self, text: str) -> None:
        """Add a line to the trace, without the paths and hashes that differ from run to run."""
        text = re.sub(r"\b[0-9a-f]{7,64}\b", "…", text.replace(str(self.machines.world.folder), ""))
        self.trace.append("    " * self._depth + re.sub(r"127\.0\.0\.1:\d+", "forge", text))

    @contextmanager
    def indented(self) -> Iterator[None]:
        self._depth += 1
        try:
            yield
        finally:
            self._depth -= 1
