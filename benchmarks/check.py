"""Measure gitmesh commands, including process startup: `./dev bench`.

Medians are printed, never asserted. Compare them with a peer on the same machine (`--peer ansible`) or with
bare Python startup.
"""

from __future__ import annotations

import argparse
import itertools
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks.measure import ENVIRONMENT, BenchmarkError, Figure, describe_target, measure, show
from benchmarks.peers import PEERS, is_installed
from benchmarks.synthetic import TEMPLATE, mesh_files, write

CHECK = [sys.executable, "-m", "gitmesh", "check"]
LARGE = (1000, 10)
"""Only checked, because this mesh exceeds the deployment size limits."""
COLD = {(100, 10): 0.4, LARGE: 1.0, (10_000, 10): 8.0}
"""Target seconds by mesh size, printed next to the measurement."""
ONE_CHANGE = {(100, 10): 0.25, LARGE: 0.3, (10_000, 10): 0.8}


def parse_size(text: str) -> tuple[int, int]:
    """Parse a size such as `100x10` into (nodes, assignments per node)."""
    nodes, _, assignments = text.partition("x")
    return int(nodes), int(assignments)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./dev bench", description="Measure gitmesh.")
    parser.add_argument("--runs", type=int, default=5, help="runs per measurement (default: 5)")
    parser.add_argument("--size", type=parse_size, action="append", metavar="NODESxASSIGNMENTS",
                        help="mesh size, repeatable (default: 100x10)")  # fmt: skip
    parser.add_argument("--large", action="store_true", help="also check 1000x10 (too large to deploy)")
    parser.add_argument("--deploy", action="store_true", help="also measure deployments and an idle pull")
    parser.add_argument("--peer", choices=sorted(PEERS), action="append", default=[],
                        help="also measure this tool")  # fmt: skip
    parser.add_argument("--beside", metavar="REVISION", help="only compare with an older commit")
    parser.add_argument("--profile", action="store_true", help="profile a check of the last mesh")
    return parser.parse_args()


def main() -> int:
    """Run the selected benchmarks and print their results."""
    options = parse_arguments()
    print(f"{'benchmark':<42}{'median':>9}  (min to max)       CPU time    memory")
    try:
        with tempfile.TemporaryDirectory(prefix="gitmesh-bench-") as folder:
            if options.beside:
                from benchmarks import beside  # lazy, like `deploy` below

                beside.compare(options.beside, Path(folder), options.runs)
            else:
                run_benchmarks(Path(folder), options)
    except BenchmarkError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


def run_benchmarks(folder: Path, options: argparse.Namespace) -> None:
    """Run the selected benchmarks in `folder`, smallest first."""
    show("Python startup", measure([sys.executable, "-c", ""], folder, options.runs))
    shutil.copytree(TEMPLATE, folder / "template")
    show("check, the template, no cache", _measure_check(folder / "template", None, options.runs))
    wanted: list[tuple[int, int]] = options.size or [(100, 10)]
    for size in [*wanted, *([LARGE] if options.large else [])]:
        mesh = folder / "{}x{}".format(*size)
        write(mesh, mesh_files(*size))
        figure = benchmark_check(size, mesh, folder, options.runs)
        for peer in options.peer:
            compare_with_peer(peer, size, folder / f"{peer}-{mesh.name}", figure)
        if options.deploy and size in wanted:
            # Imported lazily, because a child's peak memory includes its parent's memory at fork time.
            from benchmarks import deploy

            deploy.benchmark_deploys(size, mesh, folder / f"deploy-{mesh.name}", options.runs)
    if options.profile:
        profile(mesh)


def benchmark_check(size: tuple[int, int], mesh: Path, folder: Path, runs: int) -> Figure:
    """Print cold-cache and one-edit timings of `gitmesh check`, and return the cold timing."""
    label = "check, {} nodes x {}".format(*size)
    cache = folder / "cache"
    cold = _measure_check(mesh, cache, runs, lambda: shutil.rmtree(cache, ignore_errors=True))
    show(f"{label}, empty cache", cold, describe_target(cold, COLD.get(size)))
    edited, numbers = mesh / "nodes/n0.yaml", itertools.count()
    text = edited.read_text()
    warm = _measure_check(mesh, cache, runs, lambda: edited.write_text(f"{text}# {next(numbers)}\n"))
    show(f"{label}, one file changed", warm, describe_target(warm, ONE_CHANGE.get(size)))
    edited.write_text(text)
    return cold


def _measure_check(
    mesh: Path, cache: Path | None, runs: int, before: Callable[[], object] = lambda: None
) -> Figure:
    caching = {"GITMESH_CACHE": "off"} if cache is None else {"XDG_CACHE_HOME": str(cache)}
    environment = {**ENVIRONMENT, **caching}
    return measure(CHECK, mesh, runs, before=before, environment=environment)


def compare_with_peer(peer: str, size: tuple[int, int], folder: Path, figure: Figure) -> None:
    """Print a peer's timing and its ratio to `figure`. Skip a peer that is not installed."""
    if not is_installed(peer):
        print(f"skipped: {peer} is not on PATH")
        return
    folder.mkdir()
    taken = PEERS[peer](*size, folder, 1)
    show("{}, {} nodes x {}".format(peer, *size), taken, f"{taken.median / figure.median:.1f} times as long")


def profile(mesh: Path) -> None:
    """Print the functions that take the most time in a check of `mesh`."""
    command: Sequence[str] = [sys.executable, "-m", "cProfile", "-s", "tottime", *CHECK[1:]]
    environment = {**ENVIRONMENT, "GITMESH_CACHE": "off"}
    done = subprocess.run(command, cwd=mesh, env=environment, capture_output=True, text=True, check=False)
    print("\n" + "\n".join(done.stdout.splitlines()[:30]))


if __name__ == "__main__":
    sys.exit(main())
