"""Measure a drift check of 100 unchanged containers: `python -m benchmarks.drift`.

A lab machine runs ten assignments of ten containers, each with one file, under podman and systemd. A new
process then reapplies the declaration, like an idle pull. Requires root, and reports missing prerequisites.
"""

from __future__ import annotations

import argparse
import json
import statistics
import sys
import tempfile
import time
from pathlib import Path

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Declaration, FileSpec
from gitmesh.fsops import RootDir
from gitmesh.host.apply.update import apply
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.runtimes.create import create_runtime

ASSIGNMENTS = CONTAINERS = 10
TARGET = 2.0
"""The target, in seconds."""
_ADDRESS = "10.77.0.11"


def declaration(image: str) -> Declaration:
    """Return a declaration with 100 sleeping containers."""
    files = {"/etc/app.conf": FileSpec("text", "0:0", "0444", text="a = b\n")}
    box = ContainerSpec(image, command=("sleep", "inf"), files=files, plain={"stop": {"signal": "KILL"}})
    spec = {f"c{number}": box for number in range(CONTAINERS)}
    assignments = {
        f"app{number}@athens": AssignmentSpec(f"app{number}_athens", containers=spec)
        for number in range(ASSIGNMENTS)
    }
    return Declaration("5" * 32, "hellas", "athens", _ADDRESS, "/var/lib/mesh", {}, assignments)


def apply_on_machine() -> None:
    """Apply the declaration from stdin, and print [seconds, started count, failures] as JSON."""
    declared = codec.decode(Declaration, json.load(sys.stdin))
    with RootDir(Path("/")) as root:
        start = time.monotonic()
        runtime = create_runtime(root, declared, Values(), "podman")
        outcomes = apply(root, fill(declared, Values()), runtime, now=int(time.time()))
        took = time.monotonic() - start
    failed = [f"{each.assignment}: {dict(each.failed)}" for each in outcomes if each.failed]
    json.dump([took, sum(len(each.started) for each in outcomes), failed], sys.stdout)


def main() -> None:
    """Boot a machine, start the containers and time repeated drift checks."""
    from tests.host.runtimes.booted.benches import with_image
    from tests.lab.lab import lab  # lazy: not needed inside the machine
    from tests.real import PROJECT

    parser = argparse.ArgumentParser(description="Measure a drift check of 100 containers. Requires root.")
    parser.add_argument("--runs", type=int, default=5)
    runs = parser.parse_args().runs
    program = ("env", f"PYTHONPATH={PROJECT}", sys.executable, "-m", "benchmarks.drift", "--inside")
    with tempfile.TemporaryDirectory() as folder, lab(Path(folder) / "lab", {"athens": 11}) as booted:
        machine = booted["athens"]
        given = json.dumps(codec.encode(declaration(with_image(machine))))
        seconds = []
        for number in range(runs + 2):
            took, started, failed = json.loads(machine.run(*program, given=given, within=1800).said)
            print(f"{took:8.3f} s, {started} started", *failed, flush=True)
            if number > 1:
                seconds.append(took)
        count, median = ASSIGNMENTS * CONTAINERS, statistics.median(seconds)
        print(f"drift check, {count} containers: {median:.3f} s (target {TARGET} s)")


if __name__ == "__main__":
    if "--inside" in sys.argv:
        apply_on_machine()
    else:
        main()
