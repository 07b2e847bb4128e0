"""Time changes from their merge on a real Gitea to the first new response, on three nodes. Requires root."""

from __future__ import annotations

import argparse
import os
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event, Thread

import pytest

from benchmarks.measure import is_commit
from benchmarks.merges.cases import CASES, SLOW_CASES
from benchmarks.merges.forge_mesh import THIRD, ForgeMesh
from benchmarks.merges.idle import account_for_gitmesh, measure_idle
from benchmarks.merges.report import MeshResults, format_idle, format_table, format_timeline
from benchmarks.merges.timing import TimedMerge, spread_phases, time_merge
from benchmarks.releases.report import read_journal
from tests.lab.__main__ import write_shell
from tests.lab.enclosure import in_network_of
from tests.lab.forge_mesh import lab_gitea
from tests.lab.quick_start import boot_machines

_REST_SECONDS = 300
"""Nodes also poll the mailbox until the first pull that is four minutes after their last work."""


def parse_arguments() -> argparse.Namespace:
    program = "python -m benchmarks.merges"
    example = f"Example: {program} --beside e445845a2 --timeline build/timelines"
    parser = argparse.ArgumentParser(prog=program, description=__doc__, epilog=example)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=[*CASES], help="default: all")
    parser.add_argument(
        "--runs", type=int, default=7, help="rounds; half as many for the slow cases (default: 7)"
    )
    parser.add_argument(
        "--beside", metavar="REVISION", help="also measure it, in a second lab (0.7.0 or later)"
    )
    parser.add_argument("--idle", type=int, default=60, metavar="SECONDS", help="idle time (default: 60)")
    parser.add_argument("--timeline", type=Path, metavar="FOLDER", help="write each merge's journals there")
    parser.add_argument("--pause", action="store_true", help="wait for SIGUSR1 before each full measurement")
    options = parser.parse_args()
    if options.runs < 1 or options.idle < 0:
        parser.error("--runs must be at least 1, and --idle at least 0")
    if options.beside and not is_commit(options.beside):
        parser.error(f"{options.beside} is not a commit in this repository")
    if os.geteuid():
        parser.error("run this as root")
    return options


@dataclass
class MeshBenchmark:
    """Sets up and measures one mesh. An error ends only the step in which it happens."""

    mesh: ForgeMesh
    options: argparse.Namespace
    results: MeshResults
    is_ready: bool = False
    version: int = 1

    def set_up(self) -> None:
        with self._step("set-up"):
            self.mesh.set_up()
            account_for_gitmesh(self.mesh)
            self.mesh.settle()
            self.is_ready = True
            self._say("is set up")

    def measure_idle(self) -> None:
        with self._step("idle"):
            self.mesh.rest(_REST_SECONDS)
            self.results.idle = measure_idle(self.mesh, self.options.idle)
            self._say(*format_idle(self.results.idle))

    def measure_merge(self, case: str, phase: float) -> None:
        self.version += 1
        run: TimedMerge | None = None
        with self._step(f"merging {case}"):
            run = time_merge(self.mesh, CASES[case](self.mesh, self.version), phase)
        served, live = (None, None) if run is None else (run.seconds, run.live_seconds)
        figures = {case: served, f"{case}, live": live}
        for name, seconds in figures.items():
            self.results.seconds.setdefault(name, []).append(seconds)
            self.results.has_errors |= not seconds
            self._say(f"{name} at phase {phase:.2f}: {f'{seconds:.1f} s' if seconds else 'failed'}")
        if run is not None and self.options.timeline:
            with self._step("timeline"):
                self._write_timeline(case, run)
        with self._step("settling"):
            self.mesh.settle()

    def _write_timeline(self, case: str, run: TimedMerge) -> None:
        journal = [line for node in self.mesh.nodes for line in read_journal(node, run.merged)]
        name = f"{self.mesh.label.replace('/', '-')}-{case}-{self.version - 1}.txt"
        self.options.timeline.mkdir(parents=True, exist_ok=True)
        (self.options.timeline / name).write_text(
            "".join(f"{each}\n" for each in format_timeline(run, journal))
        )

    @contextmanager
    def _step(self, name: str) -> Iterator[None]:
        try:
            with in_network_of(self.mesh.lab.network.enclosure.first):
                yield
        except (
            Exception,
            pytest.fail.Exception,
            pytest.skip.Exception,
        ):  # as the lab's helpers raise
            self.results.has_errors = True
            self._say(f"{name} failed:\n{traceback.format_exc(limit=-3)}")

    def _say(self, *lines: str) -> None:
        print("\n".join(f"{time.strftime('%T')} {self.mesh.label}: {each}" for each in lines), flush=True)


def main() -> None:
    options, is_due = parse_arguments(), Event()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    signal.signal(signal.SIGUSR1, lambda *_: is_due.set())
    try:
        with ExitStack() as stack:
            revisions = [None, options.beside] if options.beside else [None]
            meshes = [stack.enter_context(booted_mesh(each)) for each in revisions]
            benchmarks = [MeshBenchmark(each, options, MeshResults(each.label)) for each in meshes]
            run_together(MeshBenchmark.set_up, benchmarks)
            while options.pause:
                print(f"\nTo measure, run: kill -USR1 {os.getpid()}. To end, press Ctrl-C.", flush=True)
                is_due.wait()
                is_due.clear()
                measure(benchmarks, options)
            measure(benchmarks, options)
    except KeyboardInterrupt:
        sys.exit(130)
    sys.exit(any(each.results.has_errors for each in benchmarks))


@contextmanager
def booted_mesh(revision: str | None) -> Iterator[ForgeMesh]:
    with (
        TemporaryDirectory(prefix="bench.") as folder,
        boot_machines(Path(folder, "lab"), [THIRD]) as lab,
        lab_gitea(lab) as gitea,
    ):
        mesh = ForgeMesh(lab, gitea, revision)
        for name, machine in lab.machines.items():
            write_shell(machine, Path(folder, name))
        print(f"{mesh.label}: the scripts in {folder} enter the machines", flush=True)
        yield mesh


def measure(benchmarks: Sequence[MeshBenchmark], options: argparse.Namespace) -> None:
    """Measure the meshes in turns, and print their figures, even after Ctrl-C."""
    ready = [each for each in benchmarks if each.is_ready]
    for each in ready:
        each.results = MeshResults(each.mesh.label)
    print(f"\nmeasuring (load average {os.getloadavg()[0]:.1f})", flush=True)
    try:
        if options.idle:
            run_together(MeshBenchmark.measure_idle, ready)
        for number, phase in enumerate(spread_phases(options.runs)):
            skips_slow_cases = options.runs > 1 and number % 2 == 0
            cases = [each for each in options.cases if not (skips_slow_cases and each in SLOW_CASES)]
            for case, each in product(cases, ready):
                each.measure_merge(case, phase)
    finally:
        if ready:
            print("", *format_table([each.results for each in ready]), sep="\n", flush=True)


def run_together(stage: Callable[[MeshBenchmark], None], benchmarks: Sequence[MeshBenchmark]) -> None:
    """Run the stage for all meshes at once, in threads that do not delay Ctrl-C."""
    threads = [Thread(target=stage, args=(each,), daemon=True) for each in benchmarks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main()
