"""Measure the hub's idle pull and `status`: `python -m benchmarks.hub --nodes 100`. This needs root.

Before each pull, one node in sixty resends its confirmations and report, as happens every minute in a real
mesh. CPU times cover gitmesh and git, but not the servers.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import astuple
from pathlib import Path

from benchmarks.hub_mesh import ASSIGNMENTS, HUB, HubMesh, is_isolated, run_isolated
from benchmarks.measure import PROJECT, BenchmarkError, Figure, environment_of, measure

DOWN, UP, STATUS = "hub pull, servers down", "hub pull, servers up", "status"
DATABASES = 1
"""Databases per node while the servers run. Ten per node would take 72 GiB at 1,000 nodes."""
_GITMESH = (sys.executable, "-m", "gitmesh")


def measure_hub(
    project: Path, nodes: int, folder: Path, runs: int, databases: int = DATABASES
) -> dict[str, Figure | str]:
    """Return the figure of each operation for the gitmesh in `project`, or the reason why it failed.

    The meshes are created in `folder`, whose parents the user `postgres` must be able to enter.
    """
    found = run_isolated(
        "benchmarks.hub",
        "--project",
        project,
        "--nodes",
        nodes,
        "--keep",
        folder,
        "--runs",
        runs,
        "--databases",
        databases,
    )
    return {
        name: each if isinstance(each, str) else Figure(tuple(each[0]), tuple(each[1]), each[2])
        for name, each in found.items()
    }


def _servers_down(mesh: HubMesh, nodes: int, runs: int) -> Iterator[Figure]:
    mesh.create(nodes)
    mesh.pull(HUB)
    mesh.simulate_others()
    mesh.settle_hub()
    yield _measure_pull(mesh, nodes, runs)


def _servers_up(mesh: HubMesh, nodes: int, runs: int, databases: int) -> Iterator[Figure]:
    mesh.create(nodes, databases=databases)
    mesh.pull(HUB)
    with mesh.postgres(), mesh.caddy():
        mesh.settle_hub()
        mesh.simulate_others()
        if waiting := mesh.settle_hub()["waiting"]:
            raise BenchmarkError(f"{len(waiting)} consumers are not provisioned, such as {waiting[0]}")
        yield _measure_pull(mesh, nodes, runs)
    yield measure([*_GITMESH, "status"], mesh.mesh, runs, environment=environment_of(mesh.project))


def _measure_pull(mesh: HubMesh, nodes: int, runs: int) -> Figure:
    return measure(
        [*_GITMESH, "pull", "--root", str(mesh.root(HUB))],
        mesh.folder,
        runs,
        before=lambda: mesh.simulate_others(round(nodes / 60)),
        environment=environment_of(mesh.project),
    )


def _collect(figures: Iterator[Figure], *names: str) -> dict[str, object]:
    """Return the figures by name. After a failure, the remaining names get its message."""
    found: dict[str, object] = {}
    try:
        for name, figure in zip(names, figures, strict=True):
            found[name] = astuple(figure)
    except BenchmarkError as error:
        return dict.fromkeys(names, str(error)) | found
    return found


def main() -> None:
    """Print each operation's wall-clock times, CPU times and peak MiB as JSON."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.hub", description=__doc__)
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--runs", type=int, default=5, help="runs per measurement (default: 5)")
    parser.add_argument(
        "--databases",
        type=int,
        default=DATABASES,
        choices=range(1, ASSIGNMENTS + 1),
        help="per node, while the servers run",
    )
    parser.add_argument("--project", type=Path, default=PROJECT, help="the gitmesh checkout to measure")
    parser.add_argument("--keep", type=Path, help="create the meshes in this directory and keep them")
    options = parser.parse_args()
    if not is_isolated():
        print(json.dumps(run_isolated("benchmarks.hub", *sys.argv[1:])))
        return
    with tempfile.TemporaryDirectory(prefix="gitmesh-hub-") as temporary:
        folder = (options.keep or Path(temporary)).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(0o755)
        down, up = (HubMesh(options.project.resolve(), folder / name) for name in ("down", "up"))
        found = _collect(_servers_down(down, options.nodes, options.runs), DOWN)
        found |= _collect(_servers_up(up, options.nodes, options.runs, options.databases), UP, STATUS)
    print(json.dumps(found))


if __name__ == "__main__":
    main()
