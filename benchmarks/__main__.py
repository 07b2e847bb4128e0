"""Measure gitmesh commands, including process startup: `./dev bench`. Figures are never asserted."""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from benchmarks.hub_mesh import restart_isolated
from benchmarks.measure import PROJECT, BenchmarkError, Figure, checkout, show
from benchmarks.operations import NOW, OPERATIONS, STARTUP_NODES, check
from benchmarks.peers import PEERS


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="./dev bench",
        description="Measure gitmesh. All groups but `check` need root, to create a network namespace.",
        epilog="Example: ./dev bench --beside e445845a2 --nodes 100 1000 --peers tofu",
    )
    parser.add_argument("--runs", type=int, default=5, help="runs per measurement (default: 5)")
    parser.add_argument("--nodes", type=int, nargs="+", default=[100], help="mesh sizes (default: 100)")
    parser.add_argument("--only", nargs="+", choices=OPERATIONS, default=[*OPERATIONS], help="groups to run")
    parser.add_argument("--peers", nargs="+", choices=PEERS, default=[], help="tools to compare with `check`")
    parser.add_argument("--beside", metavar="REVISION", help="compare with this commit (0.7.0 or later)")
    options = parser.parse_args()
    if missing := [each for each in options.peers if not shutil.which(each)]:
        parser.error(f"{', '.join(missing)} is not on PATH; see benchmarks/README.md")
    if options.only != ["check"] and os.geteuid():
        parser.error("run this as root, or pass --only check")
    return options


def main() -> int:
    """Run the selected benchmarks and print their results."""
    options = parse_arguments()
    if not os.geteuid():
        restart_isolated("benchmarks")
    try:
        with tempfile.TemporaryDirectory(prefix="gitmesh-bench-") as folder:
            run_benchmarks(Path(folder), options)
    except BenchmarkError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


def run_benchmarks(folder: Path, options: argparse.Namespace) -> None:
    folder.chmod(0o755)  # PostgreSQL runs as a separate user
    projects = {options.beside: checkout(options.beside, folder / "older")} if options.beside else {}
    projects[NOW] = PROJECT
    for project in projects.values():
        subprocess.run([sys.executable, "-m", "compileall", "-q", project / "gitmesh"], check=True)
    operations = dict(OPERATIONS)
    operations["check"] = partial(check, peers=options.peers)
    for group in options.only:
        for nodes in [STARTUP_NODES] if group == "startup" else options.nodes:
            print(f"\n{f'{nodes} nodes':<42}{'median':>9}  (min to max)       CPU time    memory", flush=True)
            work = folder / group
            work.mkdir()
            for label, figures in operations[group](projects, nodes, work, options.runs):
                print_row(label, figures)
            shutil.rmtree(work)


def print_row(label: str, figures: Mapping[str, Figure | str]) -> None:
    """Print each figure, with its CPU time as a multiple of this checkout's."""
    now = figures[NOW]
    if isinstance(now, str):
        raise BenchmarkError(f"{label}: {now}")
    for name, figure in figures.items():
        if isinstance(figure, str):
            print(f"{f'{label}: {name}':<42}failed: {' '.join(figure.split())[:300]}", flush=True)
        else:
            show(f"{label}: {name}", figure, "" if name == NOW else f"{figure.cpu / now.cpu:.2f}x")


if __name__ == "__main__":
    sys.exit(main())
