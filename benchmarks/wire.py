"""Compare a pull's network traffic with a full branch fetch: `python -m benchmarks.wire`.

The meshes have 10 and 1,000 nodes with one assignment each. Both measurements count all output of
`git-upload-pack`, including ref advertisements.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from benchmarks.hub_mesh import HubMesh, restart_isolated
from benchmarks.measure import ENVIRONMENT, PROJECT, measure, measure_once

SIZES = (10, 1000)
NOTHING_NEW, OWN_CHANGE = 2 << 10, 32 << 10
"""The target, in bytes received."""
_GIT = """\
#!/bin/sh
# The real git, whose server's words are counted.
for each in "$@"; do
    case $each in
        fetch | ls-remote) counted=1 ;;
    esac
done
[ -n "$counted" ] || exec {git} "$@"
first=
for each in "$@"; do
    shift
    set -- "$@" "$each"
    case $each in
        fetch | ls-remote) [ -n "$first" ] || {{ set -- "$@" "--upload-pack={count}"; first=1; }} ;;
    esac
done
exec {git} "$@"
"""
_COUNT = """\
#!{python}
import os, subprocess, sys
done = subprocess.Popen([{git!r}, "upload-pack", *sys.argv[1:]], stdout=subprocess.PIPE)
total = 0
while block := os.read(done.stdout.fileno(), 65536):
    total += len(block)
    os.write(1, block)
with open({log!r}, "a") as log:
    log.write(f"{{total}}\\n")
sys.exit(done.wait())
"""


@dataclass(frozen=True, slots=True)
class TrafficCounter:
    """A directory of git wrappers that count the bytes that the server sends."""

    folder: Path

    @classmethod
    def make(cls, folder: Path) -> TrafficCounter:
        """Create `folder` and write the wrappers into it."""
        git = shutil.which("git")
        assert git is not None
        folder.mkdir()
        wire = cls(folder)
        programs = {
            "git": _GIT.format(git=git, count=folder / "count"),
            "count": _COUNT.format(python=sys.executable, git=git, log=str(wire.log)),
        }
        for name, text in programs.items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o755)
        return wire

    @property
    def log(self) -> Path:
        """The file with one byte count per connection."""
        return self.folder / "received"

    @property
    def environment(self) -> dict[str, str]:
        """An environment with the git wrapper first on PATH."""
        return {**ENVIRONMENT, "PATH": f"{self.folder}:{os.environ['PATH']}"}

    def received(self, command: list[str], where: Path) -> tuple[int, int]:
        """Run `command` and return (bytes received, number of connections)."""
        self.log.write_text("")
        measure_once(command, where, self.environment)
        counts = [int(line) for line in self.log.read_text().splitlines()]
        return sum(counts), len(counts)


def main() -> int:
    """Run the benchmark and print its results."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.wire", description="Measure a node's pulls.")
    parser.add_argument(
        "--nodes", type=int, action="append", help="mesh size, repeatable (default: 10, 1000)"
    )
    parser.add_argument("--runs", type=int, default=5, help="runs per measurement (default: 5)")
    options = parser.parse_args()
    restart_isolated("benchmarks.wire")
    for nodes in options.nodes or SIZES:
        with tempfile.TemporaryDirectory(prefix="gitmesh-wire-") as folder:
            benchmark_traffic(nodes, Path(folder), options.runs)
    return 0


def benchmark_traffic(nodes: int, folder: Path, runs: int) -> None:
    """Print the traffic and timings of pulls in a mesh of `nodes` nodes."""
    # Use the last node: refs are advertised by prefix, so n1 would also receive n10 to n19.
    node = f"n{nodes - 1}"
    fixture = HubMesh(PROJECT, folder)
    fixture.members = [node]
    fixture.create(nodes, databases=0)
    wire = TrafficCounter.make(folder / "programs")
    pull = [sys.executable, "-m", "gitmesh", "pull", "--root", str(fixture.root(node))]
    for _ in range(3):  # the second pull reports on the first, and the third is idle
        measure_once(pull, folder)
    plain = folder / "plain.git"
    subprocess.run(["git", "init", "-q", "--bare", str(plain)], check=True)
    fetch = ["git", "-C", str(plain), "fetch", "-q", "--depth=1", fixture.origin.as_uri(),
             "+refs/heads/deploy:refs/heads/deploy"]  # fmt: skip
    whole, _ = wire.received(fetch, folder)
    print(f"{nodes} nodes: initial fetch of the deploy branch: {_format_kib(whole)}")
    _print_traffic(
        nodes, "no changes", wire.received(pull, folder), wire.received(fetch, folder)[0], NOTHING_NEW
    )
    seconds = measure(pull, folder, runs)
    fetching = measure(fetch, folder, runs)
    for label, figure in (("pull", seconds), ("git fetch", fetching)):
        print(f"{nodes} nodes, no changes, {label}: {figure}")
    (fixture.mesh / f"assignments/{node}/page0.yaml").write_text("values: {web.name: new.example.org}\n")
    fixture.deploy()
    _print_traffic(
        nodes,
        "one assignment changed",
        wire.received(pull, folder),
        wire.received(fetch, folder)[0],
        OWN_CHANGE,
    )


def _print_traffic(nodes: int, label: str, pull: tuple[int, int], whole: int, target: int) -> None:
    received, connections = pull
    print(
        f"{nodes} nodes, {label}: pull {_format_kib(received)} in {connections} connections "
        f"(target {_format_kib(target)}); "
        f"git fetch {_format_kib(whole)}, {whole / max(1, received):.1f} times as much"
    )


def _format_kib(count: int) -> str:
    return f"{count / 1024:.1f} KiB"


if __name__ == "__main__":
    sys.exit(main())
