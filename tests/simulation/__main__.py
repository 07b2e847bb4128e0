"""Run seeds, or print the trace of a seed or a stored schedule. See docs/development/simulation.md."""

from __future__ import annotations

import argparse
import gc
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, NamedTuple

from tests.simulation import histories, schedule
from tests.simulation.data import histories as data_histories
from tests.simulation.data import schedule as data_schedule
from tests.simulation.data.machines import data_machines
from tests.simulation.histories import StoredSchedule, open_violations, shrink, stored_schedules
from tests.simulation.machines.machines import simulated_machines


class Kind(NamedTuple):
    """A kind of history. `folder` has its stored schedules."""

    machines: Callable[[Path], AbstractContextManager]
    generate: Callable[[int], list[dict]]
    play: Callable[..., Any]
    folder: Path


_CHANGES = Kind(simulated_machines, schedule.generate_schedule, histories.play_history, histories.SCHEDULES)
_DATA = Kind(
    lambda _: data_machines(),
    data_schedule.generate_schedule,
    data_histories.play_history,
    data_histories.SCHEDULES,
)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("--data", action="store_true", help="use the histories with databases and backups")
    commands = parser.add_subparsers(dest="command", required=True)
    search = commands.add_parser("search", help="run seeds, and list their violations and the speed")
    search.add_argument("first", type=int)
    search.add_argument("count", type=int)
    commands.add_parser("trace", help="print what happens").add_argument("history", metavar="SEED|NAME")
    store = commands.add_parser("store", help="shrink a seed's violation, and store it as a test")
    store.add_argument("seed", type=int)
    store.add_argument("violation")
    options = parser.parse_args()
    kind = _DATA if options.data else _CHANGES
    gc.set_threshold(20_000)  # as in pytest
    with tempfile.TemporaryDirectory() as folder, kind.machines(Path(folder)) as machines:
        if options.command == "search":
            return _search(kind, machines, range(options.first, options.first + options.count))
        if options.command == "store":
            steps = shrink(machines, kind.generate(options.seed), options.violation, kind.play)
            name = f"{options.violation}-{options.seed}"
            print(StoredSchedule(name, [options.violation], steps).save(kind.folder))
            return 0
        stored = {each.name: each.steps for each in stored_schedules(kind.folder)}
        steps = stored.get(options.history) or kind.generate(int(options.history))
        print(*kind.play(machines, steps).trace, sep="\n")
        return 0


def _search(kind: Kind, machines: object, seeds: range) -> int:
    known, found, counts, began = open_violations(kind.folder), Counter(), Counter(), time.perf_counter()
    for done, seed in enumerate(seeds, 1):
        scene = kind.play(machines, kind.generate(seed))
        violations = {each.name: each for each in reversed(scene.ledger.violations)}
        found.update(violations.keys())
        counts.update(scene.counts)
        for name in sorted(violations.keys() - known):
            print(f"seed {seed}: {violations[name]}", flush=True)
        elapsed = time.perf_counter() - began
        left = elapsed / done * (len(seeds) - done)
        progress = f"{done} of {len(seeds)} seeds in {elapsed:.0f} s, about {left:.0f} s left"
        print(f"seed {seed} done: {progress}", file=sys.stderr, flush=True)
    steps = sum(count for name, count in counts.items() if name.startswith("step "))
    print(
        *(f"{count:5} seeds: {name}{' (open)' * (name in known)}" for name, count in found.most_common()),
        sep="\n",
    )
    print(f"{steps} steps in {len(seeds)} seeds, {steps / (time.perf_counter() - began):.1f} per second")
    return int(bool(found.keys() - known))


if __name__ == "__main__":
    sys.exit(main())
