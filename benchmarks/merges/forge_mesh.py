"""Three nodes on a real Gitea, with the services that the cases change."""

from __future__ import annotations

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from benchmarks.measure import BenchmarkError
from benchmarks.releases.application import Application
from benchmarks.releases.latency import network_file
from benchmarks.releases.meshes import BenchmarkMesh, serve_dns
from benchmarks.releases.timing import PolledSite
from tests.forge.gitea_server import GiteaServer
from tests.lab.forge_mesh import WITH_TOKEN, move_to_forge
from tests.lab.lab import OUTSIDE, Lab
from tests.lab.machine import Machine
from tests.lab.quick_start import LAPTOP, SECOND, SERVER, run_on_laptop

THIRD = "corinth"
NODES = (SERVER, SECOND, THIRD)
"""The first has the controller, the vault and Caddy, the second the services, and the third PostgreSQL."""
SINGLE, NEW, REPLICATED, ROTATED = (
    Application(name, 1, names_its_copy=True) for name in ("shop", "blog", "api", "wiki")
)
DATABASE = f"--pin database=postgres@{THIRD}"
_DOMAIN, _SETTLE_SECONDS = "example.org", 180


@dataclass
class ForgeMesh:
    """A lab whose laptop and nodes run the gitmesh of `revision`, or else of this checkout."""

    lab: Lab
    gitea: GiteaServer
    revision: str | None
    settled: float = 0
    """The Unix time at which the mesh last had no work left."""

    @property
    def label(self) -> str:
        return self.revision or "checkout"

    @property
    def nodes(self) -> list[Machine]:
        return [self.lab[each] for each in NODES]

    @property
    def _mesh(self) -> BenchmarkMesh:
        return BenchmarkMesh(self.lab, _DOMAIN, NODES, self.revision)

    def run(self, line: str) -> str:
        """Run a line in the laptop's clone, and return its output."""
        return run_on_laptop(self.lab, self._mesh.line(f"{WITH_TOKEN} && {line}")).said

    def site(self, service: str) -> PolledSite:
        network = network_file(self.lab.network.enclosure, OUTSIDE)
        authority = self.lab[LAPTOP].home / "authority.crt"
        return PolledSite(f"{service}.{_DOMAIN}", (self._mesh.address, 443), authority, network)

    def poll_interval(self) -> int:
        """Return the seconds between an idle node's polls."""
        found = re.search(r"(?m)^poll-interval: (\d+)s", (self._mesh.clone / "mesh.yaml").read_text())
        return int(found[1]) if found else 5

    def rest(self, seconds: float) -> None:
        """Wait until the mesh has had no work for `seconds`."""
        time.sleep(max(0, self.settled + seconds - time.time()))

    def set_up(self) -> None:
        """Start the mesh, deploy its services and move it to Gitea. Then end the laptop's SSH access."""
        serve_dns(self.lab, [self._mesh])
        self._mesh.start()
        for application in (SINGLE, NEW, REPLICATED, ROTATED):
            self._mesh.write_module(application, application.publish(self.lab, 1, ()))
        self.run(f"gitmesh assign postgres@{THIRD}")
        for application in (SINGLE, ROTATED):
            self.run(f"gitmesh assign {application.name}@{SECOND} {DATABASE}")
        self.run(f"gitmesh assign {REPLICATED.name}@{SECOND} {DATABASE} --replicas {SERVER},{THIRD}")
        self.run("gitmesh sync --commit")
        move_to_forge(self.gitea, self.run)
        for node in self.nodes:
            node.shell("rm ~/.ssh/authorized_keys")

    def settle(self) -> None:
        """Start pulls until no work is left, so that the next merge finds an idle mesh."""
        deadline = time.monotonic() + _SETTLE_SECONDS
        self.run("git pull -q")
        while True:
            with ThreadPoolExecutor() as together:
                list(together.map(_pull, self.nodes))
            status = json.loads(self.run("gitmesh status --format json 2>/dev/null || true"))
            if status["settled"] and not status["rotations"]:
                self.settled = time.time()
                return
            if time.monotonic() > deadline:
                raise BenchmarkError(f"the mesh does not settle:\n{self.run('gitmesh status || true')}")


def _pull(node: Machine) -> None:
    node.shell("systemctl reset-failed gitmesh.service; systemctl start gitmesh.service", check=False)
