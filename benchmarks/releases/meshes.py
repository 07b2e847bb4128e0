"""Install a version of gitmesh on the lab's laptop, and start a mesh with it."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from benchmarks.measure import PROJECT, checkout
from benchmarks.releases.application import Application
from tests.lab.lab import Lab
from tests.lab.quick_start import LAPTOP, run_on_laptop, use_lab_modules

BYTECODE = "PYTHONPYCACHEPREFIX=/root/bytecode"
"""The laptop cannot write to the checkout or its dependencies, so Python caches their bytecode here."""
_LOG_PULLS = """\
mkdir -p /run/systemd/system/gitmesh.service.d
printf '[Service]\\nLogLevelMax=info\\n' > /run/systemd/system/gitmesh.service.d/benchmark.conf
systemctl daemon-reload
"""
"""The shipped unit keeps each pull's start and end out of the journal, but the timeline needs them."""


@dataclass(frozen=True)
class BenchmarkMesh:
    """A mesh whose laptop and nodes run the gitmesh of `revision`, or else of this checkout."""

    lab: Lab
    domain: str
    nodes: tuple[str, ...]
    revision: str | None = None

    @property
    def name(self) -> str:
        return self.domain.partition(".")[0]

    @property
    def address(self) -> str:
        """The address of the first node, which runs Caddy."""
        return self.lab.addresses[self.nodes[0]]

    @property
    def clone(self) -> Path:
        """The host path of the laptop's clone."""
        return self.lab[LAPTOP].home / self.name

    def line(self, command: str) -> str:
        """Return the line that runs `command` on the laptop, in the clone and with this mesh's gitmesh."""
        return f". ./{self.name}.env && cd {self.name} && {command}"

    def run(self, command: str) -> None:
        run_on_laptop(self.lab, self.line(command))

    def start(self) -> None:
        """Follow the quick start. gitmesh installs its own wheel on the nodes, where pip compiles it."""
        self.install(self.name, self.revision)
        start = f"gitmesh start {self.domain} root@{self.address} --isolation enforce --yes"
        start += " $(gitmesh start --help | grep -o -m1 -e --no-alerts)"  # earlier releases lack the option
        run_on_laptop(self.lab, f". ./{self.name}.env && {start}")
        self.run("git config user.name operator && git config user.email operator@example.org")
        for node in self.nodes[1:]:
            self.run(f"gitmesh node add {node} --on root@{self.lab.addresses[node]} --yes && gitmesh sync")
        for node in self.nodes:
            self.lab[node].shell(_LOG_PULLS)

    def write_module(self, application: Application, reference: str) -> None:
        folder = self.clone / "modules" / application.name
        folder.mkdir()
        (folder / "module.yaml").write_text(application.module(reference))

    def install(self, name: str, revision: str | None) -> None:
        """Install a gitmesh on the laptop, which `. ~/NAME.env` selects."""
        laptop, folder = self.lab[LAPTOP], f"{name}-program"
        source = checkout(revision, self.lab.folder / folder) if revision else PROJECT
        install_wheel(source, laptop.home / folder)
        use_lab_modules(laptop, laptop.home / folder)
        (laptop.home / f"{name}.env").write_text(f"export PYTHONPATH=/root/{folder} {BYTECODE}\n")
        laptop.run("env", BYTECODE, sys.executable, "-m", "compileall", "-q", f"/root/{folder}/gitmesh")


def install_wheel(source: Path, target: Path) -> None:
    """Build a source tree's wheel, and install it without dependencies in a folder for PYTHONPATH."""
    options = ("--quiet", "--offline", "--no-cache", "--no-deps", "--no-build-isolation")
    install = (sys.executable, "-m", "uv", "pip", "install", "--python", sys.executable, *options)
    subprocess.run([*install, "--target", target, source], check=True)


def serve_dns(lab: Lab, meshes: Iterable[BenchmarkMesh]) -> None:
    """Let the laptop and its certificate authorities resolve every name below the meshes' domains."""
    zones = " ".join(f"--local=/{each.domain}/ --address=/{each.domain}/{each.address}" for each in meshes)
    lab[LAPTOP].shell(
        "systemd-run --unit=dns --service-type=forking dnsmasq "
        f"--conf-file=/dev/null --user=root --no-resolv --no-hosts --local=/#/ {zones}"
    )
