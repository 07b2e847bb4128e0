"""What the table of runtimes runs on: each runtime with a machine of its own."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Protocol

import pytest

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.apply.phases import ApplyResult, apply
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.runtimes.create import runtime_of
from tests.lab.lab import lab
from tests.lab.machine import Machine
from tests.real import PROJECT
from tests.runtimes.image import image_root
from tests.runtimes.registry import with_registry

IMAGE = "registry.example.org/tools/box:1"
NOW = 1_800_000_000


class NothingRuns(Exception):
    """What a runtime that starts nothing can't show."""


class Bench(Protocol):
    """A runtime, and what one sees of its containers from outside and from within."""

    starts_containers: bool
    """as its runtime says; where False, `inside`, `first` and `machine` raise `NothingRuns`"""
    root: Path
    image: str
    """an image that is there, with its digest"""
    hub: str
    """one that has to be pulled"""
    health: Mapping[str, str]
    """by assignment/container, as the last apply left it"""

    def apply(self, declaration: Declaration, values: Values) -> dict[str, ApplyResult]:
        """One apply; outcomes by assignment."""

    def inside(self, assignment: str, container: str, *command: str) -> str:
        """What a program in a container prints, run there as root."""

    def first(self, assignment: str, container: str) -> str:
        """The first process of a container, by its number on the machine."""

    def machine(self, *command: str) -> str:
        """What a program beside the containers prints."""

    def reboot(self) -> None:
        """Switch the machine off and on again."""


class FolderBench:
    """Any runtime that starts nothing, with a folder for its machine. `request.param` is its name."""

    starts_containers = False

    def __init__(self, request: pytest.FixtureRequest) -> None:
        self.runtime = request.param
        self.root = request.getfixturevalue("tmp_path_factory").mktemp(self.runtime)
        self.health: Mapping[str, str] = {}
        self.image = self.hub = f"{IMAGE}@sha256:{'0' * 64}"

    def apply(self, declaration: Declaration, values: Values) -> dict[str, ApplyResult]:
        with RootDir(self.root) as root:
            runtime = runtime_of(root, declaration, values, self.runtime)
            outcomes = apply(root, fill(declaration, values), runtime, now=NOW)
        return {each.assignment: each for each in outcomes}

    def inside(self, assignment: str, container: str, *command: str) -> str:
        raise NothingRuns

    def first(self, assignment: str, container: str) -> str:
        raise NothingRuns

    def machine(self, *command: str) -> str:
        raise NothingRuns

    def reboot(self) -> None:
        """Nothing of it lies in memory."""


class PodmanBench:
    """Podman on a booted machine, by Quadlet's files or by services that run podman."""

    starts_containers = True

    def __init__(self, request: pytest.FixtureRequest, runtime: str) -> None:
        self.runtime = runtime
        self._first: dict[str, str] = {}
        self.health: Mapping[str, str] = {}
        folder = request.getfixturevalue("tmp_path_factory").mktemp(runtime) / "lab"
        booting = lab(folder, {"athens": 11}, quadlet=["athens"] if runtime == "quadlet" else ())
        self.booted = booting.__enter__()["athens"]
        request.addfinalizer(lambda: booting.__exit__(None, None, None))
        self.root = self.booted.files
        self.image = with_image(self.booted)
        self.hub = with_registry(self.booted, self.image)

    def apply(
        self, declaration: Declaration, values: Values, ending: Sequence[str] = (), looks: bool = False
    ) -> dict[str, ApplyResult]:
        """`ending`: what runs here and may be taken over. `looks`: for `obstacles` too."""
        self._first = {}
        secrets = {id_: (each.version, each.value.text()) for id_, each in values.secrets.items()}
        said = {"declaration": codec.encode(declaration), "secrets": secrets, "now": NOW, "ending": ending}
        given = json.dumps({**said, "looks": looks})
        program = ("env", f"PYTHONPATH={PROJECT}", sys.executable, "-m", "tests.runtimes.inside")
        done = self.booted.run(*program, self.runtime, given=given)
        said = json.loads(done.said)
        self.health, self.obstacles = said["health"], said["obstacles"]
        outcomes = [codec.decode(ApplyResult, each) for each in said["outcomes"]]
        return {each.assignment: each for each in outcomes}

    def inside(self, assignment: str, container: str, *command: str) -> str:
        # As `podman exec` does, in a twentieth of its time.
        number = self.first(assignment, container)
        spaces = ("--mount", "--net", "--pid", "--uts", "--ipc", "--root", "--wd")
        try:
            return self.booted.run("nsenter", "--target", number, *spaces, "--", *command).said
        except pytest.fail.Exception:
            # Its process may be another by now.
            self._first = {}
            raise

    def first(self, assignment: str, container: str) -> str:
        if not self._first:
            said = self.booted.run("podman", "ps", "--format={{.Names}} {{.Pid}}").said
            self._first = dict(line.split() for line in said.splitlines())
        name = f"hellas.{assignment.partition('@')[0]}.{container}"
        if name not in self._first:
            self._first = {}
            pytest.fail(f"{name} does not run")
        return self._first[name]

    def machine(self, *command: str) -> str:
        self._first = {}
        return self.booted.run(*command).said

    def reboot(self) -> None:
        self._first = {}
        self.booted.cut_power()
        self.booted.boot()


def with_image(machine: Machine) -> str:
    """Import the small image on a machine; answers its name with the digest."""
    machine.run("podman", "import", "--quiet", "-", IMAGE, given=image_root())
    digest = machine.run("podman", "image", "inspect", "--format={{.Digest}}", IMAGE).said.strip()
    return f"{IMAGE}@{digest}"


BENCHES: Mapping[str, Callable[[pytest.FixtureRequest], Bench]] = {
    "files": FolderBench,
    "quadlet": lambda request: PodmanBench(request, "quadlet"),
    "podman": lambda request: PodmanBench(request, "podman"),
}


def bench_of(runtime: str) -> Callable[[pytest.FixtureRequest], Bench]:
    """What makes the bench of a runtime of the table; fails, saying what to write, where it has none."""
    if runtime not in BENCHES:
        pytest.fail(
            f"the runtime `{runtime}` has no bench. In tests/runtimes/benches.py add its line to BENCHES: "
            "with `FolderBench` if it starts nothing, else with a class that has the methods of `Bench`.",
            pytrace=False,
        )
    return BENCHES[runtime]
