"""Adoption of existing podman and Docker containers (E6, G12, G13).

The plan is empty, containers run until an operator allows the takeover, and data stays in place.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.declaration import AssignmentSpec, Declaration, DirectorySpec, MountSpec
from gitmesh.host.fill.holes import Values
from gitmesh.repo.yaml.document import read
from tests.cli.mesh_setup import gitmesh
from tests.host.runtimes.booted.benches import IMAGE, PodmanBench
from tests.host.runtimes.booted.full_declaration import ADDRESS, box, declaration
from tests.host.runtimes.booted.image import image_root
from tests.real import require
from tests.template import TEMPLATE

pytestmark = pytest.mark.system

FORGE = "forge@athens"
DATA = "/srv/forge/data"
MODULE = """\
module: forge
requires:
  data: {host: directory, owner: '1000:1000', mode: '0750'}
  http: {host: port, listens: 3000}
containers:
  forge:
    image: %s
    command: [sleep, inf]
    env: {FORGE_DATA: /data}
    mounts: {/data: data}
    publish: [http]
    stop: {signal: KILL}
"""


def mesh_on(bench: PodmanBench, folder: Path) -> Path:
    """Create a mesh whose module matches the existing container and whose athens is the bench."""
    shutil.copytree(TEMPLATE, folder)
    shutil.rmtree(folder / "assignments/athens")
    node = folder / "nodes/athens.yaml"
    address = open_mesh(folder).mesh.nodes["athens"].address
    node.write_text(node.read_text().replace(address, ADDRESS))
    (folder / "modules/forge").mkdir()
    (folder / "modules/forge/module.yaml").write_text(MODULE % bench.image)
    return folder


def podman(bench: PodmanBench) -> None:
    """Do nothing, because podman and the image are already set up."""


def docker(bench: PodmanBench) -> None:
    """Start the Docker engine and import the image."""
    require(shutil.which("dockerd", path="/usr/sbin:/usr/bin"), "no Docker here (Debian: docker.io)")
    layers = ("--storage-driver=vfs", "--data-root=/var/lib/containers/docker")
    bench.machine("systemd-run", "--quiet", "--unit=engine", "dockerd", *layers)
    for _ in range(300):
        if bench.booted.run("docker", "version", check=False).status == 0:
            break
        time.sleep(0.1)
    bench.booted.run("docker", "import", "-", IMAGE, given=image_root())


ENGINES: Mapping[str, Callable[[PodmanBench], None]] = {"podman": podman, "docker": docker}


@pytest.mark.real
@pytest.mark.rule("E6", "G12", "G13")
@pytest.mark.parametrize("engine", ENGINES)
def test_unmanaged_container_is_taken_over_on_request(
    request: pytest.FixtureRequest, tmp_path: Path, engine: str
) -> None:
    bench = PodmanBench(request, "podman")
    ENGINES[engine](bench)
    data = bench.root / DATA.lstrip("/")
    data.mkdir(parents=True)
    (data / "kept").write_text("a repository")
    options = (f"--volume={DATA}:/data", f"--publish={ADDRESS}:3000:3000", "--env=FORGE_DATA=/data")
    run = (engine, "run", "--detach", "--init", "--restart=always")
    id_ = bench.machine(*run, "--name=forge", *options, IMAGE, "sleep", "inf").strip()
    worker, other = (
        bench.machine(*run, f"--name={name}", "--volume=/spool", IMAGE, "sleep", "inf").strip()
        for name in ("worker", "other")
    )

    declared = adopted(bench, tmp_path, engine)
    before = data.stat()
    held = bench.apply(declared, Values(), looks=True)[FORGE]
    assert (held.result, held.changed, held.started) == ("failed", (), ())
    assert running(bench, engine) == {id_, worker, other}, "it runs on, and alone"
    assert not [each for each in bench.obstacles if DATA in each], "so it is no second one"
    assert data.stat() == before, "nothing changes under a container that runs"
    why = held.failed["container forge"]
    assert f"unmanaged {engine} container forge uses {DATA}" in why
    assert why.endswith("gitmesh pull --take-over forge")

    taken = bench.apply(declared, Values(), ending=["forge", "worker"])[FORGE]
    assert (taken.result, taken.started) == ("applied", ("forge",)), taken
    assert bench.inside(FORGE, "forge", "cat", "/data/kept") == "a repository"
    assert data.stat().st_ino == before.st_ino, "its data was not moved"
    left = bench.machine(engine, "ps", "--all", "--quiet", "--no-trunc")
    assert id_ not in left, "no boot brings it back"
    assert (worker in left) == (engine == "docker"), "it alone knows its anonymous volume"
    if worker in left:
        state = "--format={{.State.Running}} {{.HostConfig.RestartPolicy.Name}}"
        assert bench.machine(engine, "inspect", state, worker).split() == ["false", "no"]
    assert other in running(bench, engine), "what nobody named is left alone"
    again = bench.apply(declared, Values(), looks=True)[FORGE]
    assert (again.changed, again.started, again.stopped) == ((), (), ())
    assert not [each for each in bench.obstacles if DATA in each]

    bench.machine(*run, "--name=forge", options[0], IMAGE, "sleep", "inf")  # as `compose up` does
    assert bench.apply(declared, Values(), looks=True)[FORGE].result == "applied"
    (output,) = (each for each in bench.obstacles if DATA in each)
    assert output.startswith(f"shares {DATA} with the {engine} container forge")
    bench.machine("systemctl", "stop", "hellas.forge.forge")
    assert bench.apply(declared, Values(), looks=True)[FORGE].failed == {
        "container forge": f"the service {output}"
    }
    assert output in bench.obstacles, "its own is not started beside the other, which is still named"
    bench.machine("sh", "-c", output.partition("node: ")[2].removesuffix(f" && gitmesh restart {FORGE}"))
    assert bench.apply(declared, Values(), looks=True)[FORGE].started == ("forge",)
    assert not [each for each in bench.obstacles if DATA in each]


@pytest.mark.real
@pytest.mark.rule("E6", "G8")
def test_takeover_is_refused_for_incompatible_data(request: pytest.FixtureRequest) -> None:
    bench = PodmanBench(request, "podman")
    data = bench.root / DATA.lstrip("/")
    data.mkdir(parents=True)
    (data / "PG_VERSION").write_text("17\n")
    changes = ("--change=ENV PG_MAJOR=18", "--change=ENV PGDATA=/data")
    bench.booted.run("podman", "import", "--quiet", *changes, "-", f"{IMAGE}8", given=image_root())
    digest = bench.machine("podman", "image", "inspect", "--format={{.Digest}}", f"{IMAGE}8").strip()
    run = ("podman", "run", "--detach", "--init", "--name=db", f"--volume={DATA}:/data", IMAGE)
    id_ = bench.machine(*run, "sleep", "inf").strip()

    server = box(f"{IMAGE}8@{digest}", mounts={"/data": MountSpec(DATA)})
    spec = AssignmentSpec("db_athens", {"data": DirectorySpec(DATA, "0:0", "0755")}, {"db": server})
    declared = declaration({"db@athens": spec})
    held = bench.apply(declared, Values(), ending=["db"])["db@athens"]
    assert "is from PostgreSQL 17, which version 18 cannot read" in held.failed["container db"], held
    assert running(bench, "podman") == {id_}, "it runs on"
    (data / "PG_VERSION").write_text("18\n")
    taken = bench.apply(declared, Values())["db@athens"]
    assert (taken.result, taken.started) == ("applied", ("db",)), taken
    assert id_ not in running(bench, "podman")


def adopted(bench: PodmanBench, folder: Path, engine: str) -> Declaration:
    """Run `gitmesh node adopt` on and off the node, compare the results and return the declaration."""
    there, here = bench.root / "srv/mesh", mesh_on(bench, folder / "mesh")
    shutil.copytree(here, there)
    on_it = bench.machine("gitmesh", "node", "adopt", "athens", "--repo", "/srv/mesh")
    (folder / "inspected").write_text(bench.machine(engine, "inspect", "forge"))
    done = gitmesh("node", "adopt", "athens", "--repo", here, "--from", folder / "inspected")
    assert done.exit_code == 0, done.output
    for output in (on_it, done.output):
        assert "nothing changes" in output and "changes: " not in output, output
    wrote = [(each / "assignments/athens/forge.yaml").read_bytes() for each in (there, here)]
    assert wrote[0] == wrote[1]
    assert read("x", wrote[0])[0] == {"place": {"data": DATA, "http": 3000}}
    resolution, refused = open_mesh(here).resolve()
    assert refused == ()
    return build_declarations(resolution)["athens"]


def running(bench: PodmanBench, engine: str) -> set[str]:
    """Return the ids of the engine's running containers."""
    return set(bench.machine(engine, "ps", "--quiet", "--no-trunc").split())
