"""Measure groups of commands for one or more versions of gitmesh."""

from __future__ import annotations

import base64
import itertools
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

from benchmarks.hub_mesh import ASSIGNMENTS, HUB, HubMesh, replace_in
from benchmarks.measure import (
    BenchmarkError,
    Figure,
    environment_of,
    measure,
    measure_alternating,
    measure_once,
)
from benchmarks.peers import PEERS
from benchmarks.synthetic import PAGES

Projects = Mapping[str, Path]
"""The source directory of each version, oldest first."""
Row = tuple[str, Mapping[str, Figure | str]]
"""An operation, and each version's figure or the reason why it failed."""
NOW = "now"
STARTUP_NODES = 3
_GITMESH = (sys.executable, "-m", "gitmesh")


def startup(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure the commands that spend most of their time on imports, after every node has reported."""
    meshes = _deployed_meshes(projects, nodes, folder)
    for mesh in meshes.values():
        mesh.pull(HUB)
        mesh.simulate_others()
    for command in ("--help", "status", "list"):
        subjects = {name: partial(_measure, mesh, command) for name, mesh in meshes.items()}
        yield command, measure_alternating(subjects, lambda each: each(), runs)


def check(
    projects: Projects, nodes: int, folder: Path, runs: int, peers: Sequence[str] = ()
) -> Iterator[Row]:
    """Measure `check` with an empty and a filled cache. All versions read the oldest one's mesh."""
    mesh, oldest = folder / "mesh", next(iter(projects.values()))
    generate = [sys.executable, "-m", "benchmarks.synthetic", str(mesh), "--nodes", str(nodes)]
    measure_once(generate, folder, environment_of(oldest))

    def run(project: Path, cold: bool) -> tuple[float, float, float]:
        cache = folder / f"cache-{project.name}"
        if cold:
            shutil.rmtree(cache, ignore_errors=True)
        return measure_once([*_GITMESH, "check"], mesh, environment_of(project, cache))

    subjects = {name: partial(run, project, cold=True) for name, project in projects.items()}
    for name in peers:
        work = folder / name
        work.mkdir()
        subjects[name] = partial(measure_once, PEERS[name](nodes, ASSIGNMENTS, work), work)
    yield "check, cold", measure_alternating(subjects, lambda each: each(), runs)
    yield "check, cached", measure_alternating(projects, partial(run, cold=False), runs)


def deploy(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure `plan` and `deploy` of one changed host name, and of a changed WireGuard endpoint."""
    meshes = _deployed_meshes(projects, nodes, folder)
    yield "deploy, one change", _measure_deploys(meshes, _rename_route, runs)
    for mesh in meshes.values():
        _rename_route(mesh, 0)
    yield "plan, one change", measure_alternating(meshes, lambda mesh: _measure(mesh, "plan"), runs)
    for number in range(nodes):
        _join_wireguard(meshes[NOW].mesh / f"nodes/n{number}.yaml", number)
    meshes[NOW].deploy()
    yield "deploy, WireGuard endpoint", _measure_deploys({NOW: meshes[NOW]}, _move_endpoint, runs)


def hub(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure the hub's idle pull while its servers are down."""

    def scenario(mesh: HubMesh) -> Iterator[Figure]:
        mesh.create(nodes)
        mesh.pull(HUB)
        mesh.simulate_others()
        mesh.settle_hub()
        yield _measure_idle_pull(mesh, nodes, runs)

    return _run_in_turn(scenario, projects, folder, "hub pull, servers down")


def servers(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure the hub's idle pull and `status` with every consumer provisioned in PostgreSQL and Caddy."""

    def scenario(mesh: HubMesh) -> Iterator[Figure]:
        mesh.create(nodes, databases=1)  # ten per node would take 72 GiB at 1,000 nodes
        mesh.pull(HUB)
        with mesh.postgres(), mesh.caddy():
            mesh.settle_hub()
            mesh.simulate_others()
            if waiting := mesh.settle_hub()["waiting"]:
                raise BenchmarkError(f"{len(waiting)} consumers are not provisioned, such as {waiting[0]}")
            yield _measure_idle_pull(mesh, nodes, runs)
        environment = environment_of(mesh.project, mesh.folder / "cache")
        yield measure([*_GITMESH, "status"], mesh.mesh, runs, environment=environment)

    return _run_in_turn(scenario, projects, folder, "hub pull, servers up", "status")


def overview(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure this checkout's `overview` of a mesh with eleven deploys, whose nodes have reported."""
    mesh = HubMesh(projects[NOW], folder)
    mesh.create(nodes)
    for number in range(10):
        _rename_route(mesh, number)
        mesh.deploy()
    mesh.simulate_others()
    site = str(folder / "site")
    yield "overview", measure_alternating({NOW: mesh}, lambda each: _measure(each, "overview", site), runs)


OPERATIONS: dict[str, Callable[[Projects, int, Path, int], Iterator[Row]]] = {
    each.__name__: each for each in (startup, check, deploy, hub, servers, overview)
}


def _run_in_turn(
    scenario: Callable[[HubMesh], Iterator[Figure]], projects: Projects, folder: Path, *labels: str
) -> Iterator[Row]:
    """Run `scenario` for one version after the other, because their servers use the same ports."""
    rows: dict[str, dict[str, Figure | str]] = {label: {} for label in labels}
    for name, project in projects.items():
        try:
            for label, figure in zip(labels, scenario(HubMesh(project, folder / project.name)), strict=True):
                rows[label][name] = figure
        except BenchmarkError as error:  # a failure of one version must not lose the other's figures
            for row in rows.values():
                row.setdefault(name, str(error))
    yield from rows.items()


def _measure_idle_pull(mesh: HubMesh, nodes: int, runs: int) -> Figure:
    """Before each pull, one node in sixty resends its documents, as happens every minute in a real mesh."""
    return measure(
        [*_GITMESH, "pull", "--root", str(mesh.root(HUB))],
        mesh.folder,
        runs,
        before=lambda: mesh.simulate_others(round(nodes / 60)),
        environment=environment_of(mesh.project),
    )


def _deployed_meshes(projects: Projects, nodes: int, folder: Path) -> dict[str, HubMesh]:
    """Create each version's mesh from its own template, so that it uses its own formats."""
    meshes = {name: HubMesh(each, folder / each.name) for name, each in projects.items()}
    for mesh in meshes.values():
        mesh.create(nodes)
    return meshes


def _measure_deploys(
    meshes: Mapping[str, HubMesh], edit: Callable[[HubMesh, int], None], runs: int
) -> dict[str, Figure]:
    numbers = itertools.count(1)

    def run(mesh: HubMesh) -> tuple[float, float, float]:
        edit(mesh, next(numbers))
        mesh.push()
        return _measure(mesh, "deploy", "--root", str(mesh.root(HUB)))

    # After a large deploy, the next one repacks the controller's cache. A slow warm-up would be the result.
    for mesh in meshes.values():
        run(mesh)
    return measure_alternating(meshes, run, runs)


def _measure(mesh: HubMesh, *arguments: str) -> tuple[float, float, float]:
    environment = environment_of(mesh.project, mesh.folder / "cache")
    return measure_once([*_GITMESH, *arguments], mesh.mesh, environment)


def _rename_route(mesh: HubMesh, number: int) -> None:
    file = mesh.mesh / f"assignments/{PAGES}/page0.yaml"
    file.write_text(f"values: {{web.name: new{number}.example.org}}\n")


def _move_endpoint(mesh: HubMesh, number: int) -> None:
    replace_in(mesh.mesh / f"nodes/{PAGES}.yaml", r"endpoint: '\w+", f"endpoint: 'new{number}")


def _join_wireguard(file: Path, number: int) -> None:
    key, address = base64.b64encode((number + 1).to_bytes(32)).decode(), IPv4Address("10.213.0.1") + number
    replace_in(
        file, "address: .*", f"address: {address}\nwireguard: {{endpoint: 'n{number}.example.org:51830'}}"
    )
    replace_in(file, "epoch: 1", f"epoch: 1, wireguard: '{key}'")
