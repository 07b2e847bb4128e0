"""Measure groups of commands for one or more versions of gitmesh."""

from __future__ import annotations

import base64
import itertools
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path

from benchmarks.hub import measure_hub
from benchmarks.hub_mesh import HUB, HubMesh
from benchmarks.measure import Figure, environment_of, measure_alternating, measure_once
from benchmarks.synthetic import PAGES
from gitmesh.repo.yaml.edit import put

Projects = Mapping[str, Path]
"""The source directory of each version, oldest first."""
Row = tuple[str, Mapping[str, Figure | str]]
"""An operation, and each version's figure or the reason why it failed."""
NOW = "now"
CHECK = "check, cold"
_GITMESH = (sys.executable, "-m", "gitmesh")
_WIREGUARD_NODES = 250
"""The synthetic nodes that fit into one WireGuard network."""


def check(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure `check` with an empty and a filled cache. All versions read the oldest one's mesh."""
    mesh, oldest = folder / "mesh", next(iter(projects.values()))
    generate = [sys.executable, "-m", "benchmarks.synthetic", str(mesh), "--nodes", str(nodes)]
    measure_once(generate, folder, environment_of(oldest))

    def run(project: Path, cold: bool) -> tuple[float, float, float]:
        cache = folder / f"cache-{project.name}"
        if cold:
            shutil.rmtree(cache, ignore_errors=True)
        return measure_once([*_GITMESH, "check"], mesh, environment_of(project, cache))

    for label, cold in ((CHECK, True), ("check, cached", False)):
        yield label, measure_alternating(projects, partial(run, cold=cold), runs)


def deploy(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure `plan` and `deploy` of one changed host name."""
    meshes = _deployed_meshes(projects, nodes, folder)
    yield "deploy, one change", _measure_deploys(meshes, _rename_route, runs)
    for mesh in meshes.values():
        _rename_route(mesh, 0)
    yield "plan, one change", measure_alternating(meshes, lambda mesh: _measure(mesh, "plan"), runs)


def wireguard(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure the deployment of a changed WireGuard endpoint, which every node needs."""
    count = min(nodes, _WIREGUARD_NODES)
    meshes = _deployed_meshes(projects, count, folder)
    for mesh in meshes.values():
        for number in range(count):
            _join_wireguard(mesh.mesh / f"nodes/n{number}.yaml", number)
        mesh.deploy()
    yield f"deploy, {count} WireGuard peers", _measure_deploys(meshes, _move_endpoint, runs)


def hub(projects: Projects, nodes: int, folder: Path, runs: int) -> Iterator[Row]:
    """Measure the hub's idle pulls and `status`. The versions run one after the other."""
    found = {name: measure_hub(each, nodes, folder / each.name, runs) for name, each in projects.items()}
    for label in next(iter(found.values())):
        yield label, {name: figures[label] for name, figures in found.items()}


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
    each.__name__: each for each in (check, deploy, wireguard, hub, overview)
}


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

    return measure_alternating(meshes, run, runs)


def _measure(mesh: HubMesh, *arguments: str) -> tuple[float, float, float]:
    environment = environment_of(mesh.project, mesh.folder / "cache")
    return measure_once([*_GITMESH, *arguments], mesh.mesh, environment)


def _rename_route(mesh: HubMesh, number: int) -> None:
    file = mesh.mesh / f"assignments/{PAGES}/page0.yaml"
    file.write_text(f"values: {{web.name: new{number}.example.org}}\n")


def _move_endpoint(mesh: HubMesh, number: int) -> None:
    _put(mesh.mesh / f"nodes/{PAGES}.yaml", ["wireguard", "endpoint"], f"new{number}.example.org:51830")


def _join_wireguard(file: Path, number: int) -> None:
    _put(file, ["address"], f"10.213.0.{number + 1}")
    _put(file, ["keys", "wireguard"], base64.b64encode(bytes([number + 1]) * 32).decode())
    _put(file, ["wireguard"], {"endpoint": f"n{number}.example.org:51830"})


def _put(file: Path, keys: list[str], value: object) -> None:
    file.write_bytes(put(file.read_bytes(), keys, value))
