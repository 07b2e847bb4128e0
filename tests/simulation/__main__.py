"""Run seeds, or print the trace of a seed or a stored schedule. See docs/development/simulation.md."""

from __future__ import annotations

import argparse
import gc
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from tests.simulation.histories import StoredSchedule, open_violations, play_history, shrink, stored_schedules
from tests.simulation.machines.machines import Machines, simulated_machines
from tests.simulation.schedule import generate_schedule


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    search = commands.add_parser("search", help="run seeds, and list their violations and the speed")
    search.add_argument("first", type=int)
    search.add_argument("count", type=int)
    commands.add_parser("trace", help="print what happens").add_argument("history", metavar="SEED|NAME")
    store = commands.add_parser("store", help="shrink a seed's violation, and store it as a test")
    store.add_argument("seed", type=int)
    store.add_argument("violation")
    options = parser.parse_args()
    gc.set_threshold(20_000)  # as in pytest
    with tempfile.TemporaryDirectory() as folder, simulated_machines(Path(folder)) as machines:
        if options.command == "search":
            return _search(machines, range(options.first, options.first + options.count))
        if options.command == "store":
            steps = shrink(machines, generate_schedule(options.seed), options.violation)
            print(StoredSchedule(f"{options.violation}-{options.seed}", [options.violation], steps).save())
            return 0
        stored = {each.name: each.steps for each in stored_schedules()}
        steps = stored.get(options.history) or generate_schedule(int(options.history))
        print(*play_history(machines, steps).trace, sep="\n")
        return 0


def _search(machines: Machines, seeds: range) -> int:
    known, found, counts, began = open_violations(), Counter(), Counter(), time.perf_counter()
    for seed in seeds:
        scene = play_history(machines, generate_schedule(seed))
        violations = {each.name: each for each in reversed(scene.ledger.violations)}
        found.update(violations.keys())
        counts.update(scene.counts)
        for name in sorted(violations.keys() - known):
            print(f"seed {seed}: {violations[name]}", flush=True)
    steps = sum(count for name, count in counts.items() if name.startswith("step "))
    print(
        *(f"{count:5} seeds: {name}{' (open)' * (name in known)}" for name, count in found.most_common()),
        sep="\n",
    )
    print(f"{steps} steps in {len(seeds)} seeds, {steps / (time.perf_counter() - began):.1f} per second")
    return int(bool(found.keys() - known))


if __name__ == "__main__":
    sys.exit(main())
