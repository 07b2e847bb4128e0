"""Compare this checkout with an older commit: `./dev bench --beside REVISION`.

Runs alternate so that background load affects both versions equally. Each version checks its own meshes.
Because modules grow, both also check the older version's large mesh. Both pull the PostgreSQL node of the
older version's demo.
"""

from __future__ import annotations

import json
import shutil
import statistics
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from benchmarks.measure import PROJECT, checkout, environment_of, measure_alternating, measure_once, show
from gitmesh.app.demo_postgres import PostgresServer, find_postgres

GITMESH = (sys.executable, "-m", "gitmesh")
_SUPERUSER = "run/gitmesh/secrets/postgres@sparta/postgres/run/secrets/postgres_password_file"


def compare(revision: str, folder: Path, runs: int) -> None:
    """Print the timings of `revision` and this checkout, with the ratio of their CPU times."""
    older = checkout(revision, folder / "older")
    projects = {revision: older, "now": PROJECT}
    # Use copies: only this checkout is a git repository, which would cost it extra git calls.
    templates = {
        name: Path(shutil.copytree(project / "mesh-repo-template", folder / f"template-{number}"))
        for number, (name, project) in enumerate(projects.items())
    }
    _measure_and_print("check, the template", _check_commands(templates), projects, runs)
    meshes = {name: folder / f"100x10-{number}" for number, name in enumerate(projects)}
    for name, mesh in meshes.items():
        measure_once(
            [sys.executable, "-m", "benchmarks.synthetic", str(mesh)], folder, environment_of(projects[name])
        )
    _measure_and_print("check, 100 nodes x 10", _check_commands(meshes), projects, runs)
    _measure_and_print(
        "check, baseline mesh", _check_commands(dict.fromkeys(projects, meshes[revision])), projects, runs
    )
    _compare_provider_pull(projects, older, folder, runs)


def _check_commands(meshes: Mapping[str, Path]) -> dict[str, Sequence[str]]:
    return {name: [*GITMESH, "check", "--repo", str(mesh)] for name, mesh in meshes.items()}


def _compare_provider_pull(projects: Mapping[str, Path], older: Path, folder: Path, runs: int) -> None:
    binaries = find_postgres()
    if binaries is None:
        print("skipped the provider pull: PostgreSQL is not installed")
        return
    # PostgreSQL runs as a separate user.
    folder.chmod(0o755)
    demo = folder / "demo"
    subprocess.run(
        [*GITMESH, "demo", "--keep", demo],
        cwd=folder,
        env=environment_of(older),
        stdout=subprocess.DEVNULL,
        check=True,
    )
    sparta = demo / "nodes/sparta"
    described = json.loads((sparta / "var/lib/gitmesh/files/postgres@sparta/postgres.json").read_bytes())
    address, port = (described["publish"][0][key] for key in ("address", "port"))
    pulls: dict[str, Sequence[str]] = {}
    for number, name in enumerate(projects):
        root = shutil.copytree(sparta, folder / f"sparta-{number}", symlinks=True)
        pulls[name] = [*GITMESH, "pull", "--root", str(root)]
    with PostgresServer(binaries, demo / "postgres", sparta / _SUPERUSER, address, port, log=folder / "log"):
        _measure_and_print("pull, provider node", pulls, projects, runs)


def _measure_and_print(
    label: str, commands: Mapping[str, Sequence[str]], projects: Mapping[str, Path], runs: int
) -> None:
    figures = measure_alternating(commands, projects, runs)
    older = next(iter(figures.values())).core
    for name, figure in figures.items():
        # Compare per round, because the machine's speed varies less within a round.
        share = statistics.median(own / other for own, other in zip(figure.core, older, strict=True))
        show(f"{label}, {name}", figure, f"{share:.2f} times the baseline CPU time")
