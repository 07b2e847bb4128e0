"""Benches for the runtime conformance tests, each with its own machine."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Protocol

import pytest

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import Declaration
from gitmesh.fsops import RootDir
from gitmesh.host.apply.result import ApplyResult
from gitmesh.host.apply.update import apply
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.runtimes.create import create_runtime
from tests.host.runtimes.booted.image import image_root
from tests.host.runtimes.booted.registry import with_registry
from tests.lab.lab import lab
from tests.lab.machine import Machine
from tests.real import PROJECT

IMAGE = "registry.example.org/tools/box:1"
NOW = 1_800_000_000


class Bench(Protocol):
    """A runtime, with methods to inspect its containers from inside and outside."""

    root: Path
    image: str
    """A locally available image, with its digest."""
    hub: str
    """An image that must be pulled."""
    health: Mapping[str, str]
    """The health states after the last apply, by `assignment/container`."""

    def apply(self, declaration: Declaration, values: Values) -> dict[str, ApplyResult]:
        """Apply the declaration and return the results by assignment."""

    def inside(self, assignment: str, container: str, *command: str) -> str:
        """Run a command as root in a container and return its output."""

    def first(self, assignment: str, container: str) -> str:
        """Return the host PID of the container's first process."""

    def machine(self, *command: str) -> str:
        """Run a command on the machine and return its output."""

    def reboot(self) -> None:
        """Switch the machine off and on again."""


class FolderBench:
    """A directory-based bench for runtimes that start nothing. `request.param` names the runtime."""

    def __init__(self, request: pytest.FixtureRequest) -> None:
        self.runtime = request.param
        self.root = request.getfixturevalue("tmp_path_factory").mktemp(self.runtime)
        self.health: Mapping[str, str] = {}
        self.image = self.hub = f"{IMAGE}@sha256:{'0' * 64}"

    def apply(self, declaration: Declaration, values: Values) -> dict[str, ApplyResult]:
        with RootDir(self.root) as root:
            runtime = create_runtime(root, declaration, values, self.runtime)
            outcomes = apply(root, fill(declaration, values), runtime, now=NOW)
        return {each.assignment: each for each in outcomes}

    def inside(self, assignment: str, container: str, *command: str) -> str:
        raise NotImplementedError

    def first(self, assignment: str, container: str) -> str:
        raise NotImplementedError

    def machine(self, *command: str) -> str:
        raise NotImplementedError

    def reboot(self) -> None:
        """Do nothing, because this bench has no volatile state."""


class PodmanBench:
    """Podman on a booted machine, using Quadlet files or plain systemd services."""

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

    @cached_property
    def hub(self) -> str:
        return with_registry(self.booted, self.image)

    def apply(
        self, declaration: Declaration, values: Values, ending: Sequence[str] = (), looks: bool = False
    ) -> dict[str, ApplyResult]:
        """Apply, allowing takeover of the containers in `ending`. If `looks`, also collect `obstacles`."""
        self._first = {}
        secrets = {id_: (each.version, each.value.text()) for id_, each in values.secrets.items()}
        output = {"declaration": codec.encode(declaration), "secrets": secrets, "now": NOW, "ending": ending}
        given = json.dumps({**output, "looks": looks})
        program = (
            "env",
            f"PYTHONPATH={PROJECT}",
            sys.executable,
            "-m",
            "tests.host.runtimes.booted.apply_program",
        )
        done = self.booted.run(*program, self.runtime, given=given)
        output = json.loads(done.said)
        self.health, self.obstacles = output["health"], output["obstacles"]
        outcomes = [codec.decode(ApplyResult, each) for each in output["outcomes"]]
        return {each.assignment: each for each in outcomes}

    def inside(self, assignment: str, container: str, *command: str) -> str:
        # nsenter is equivalent to `podman exec` here and twenty times faster.
        number = self.first(assignment, container)
        spaces = ("--mount", "--net", "--pid", "--uts", "--ipc", "--root", "--wd")
        try:
            return self.booted.run("nsenter", "--target", number, *spaces, "--", *command).said
        except pytest.fail.Exception:
            # The cached PID may be outdated.
            self._first = {}
            raise

    def first(self, assignment: str, container: str) -> str:
        if not self._first:
            output = self.booted.run("podman", "ps", "--format={{.Names}} {{.Pid}}").said
            self._first = dict(line.split() for line in output.splitlines())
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
    """Import the test image and return its name with the digest."""
    machine.run("podman", "import", "--quiet", "-", IMAGE, given=image_root())
    digest = machine.run("podman", "image", "inspect", "--format={{.Digest}}", IMAGE).said.strip()
    return f"{IMAGE}@{digest}"


BENCHES: Mapping[str, Callable[[pytest.FixtureRequest], Bench]] = {
    "files": FolderBench,
    "quadlet": lambda request: PodmanBench(request, "quadlet"),
    "podman": lambda request: PodmanBench(request, "podman"),
}


def bench_of(runtime: str) -> Callable[[pytest.FixtureRequest], Bench]:
    """Return the runtime's bench factory, or fail with instructions for adding one."""
    if runtime not in BENCHES:
        pytest.fail(
            f"the runtime `{runtime}` has no bench. In tests/host/runtimes/booted/benches.py add its line "
            "to BENCHES: "
            "with `FolderBench` if it starts nothing, else with a class that has the methods of `Bench`.",
            pytrace=False,
        )
    return BENCHES[runtime]
