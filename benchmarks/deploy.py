"""Measure deployments of a large mesh to a local origin, and one node's pull."""

from __future__ import annotations

import itertools
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

from benchmarks.measure import ENVIRONMENT, Figure, describe_target, measure, measure_once, show
from benchmarks.synthetic import PAGES
from gitmesh.app.keys.first_keys import CONTROLLER_KEY, install_node_identity, run_genesis
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.mesh import Keys
from gitmesh.deploy import publish
from gitmesh.deploy.remote_state import newest_root
from gitmesh.deploy.run import Controller
from gitmesh.repo.git.transport import push
from gitmesh.repo.yaml.edit import put
from gitmesh.trust.documents import Root
from gitmesh.trust.keys import SealingKey, SigningKey, read_key
from gitmesh.trust.root import open_root

ALL_NEW = {(1000, 10): 2.0}
"""Target seconds by mesh size, excluding the push."""
ONE_CHANGE = {(1000, 10): 0.5}
PULL = 0.15
VAULT = "n0"


def benchmark_deploys(size: tuple[int, int], mesh: Path, folder: Path, runs: int) -> None:
    """Print timings for an initial, a one-change and a no-change deployment, and an idle pull."""
    label = "deploy, {} nodes x {}".format(*size)
    fixture = BenchmarkMesh(mesh, folder)
    done = fixture.measure_deploys(runs, fixture.reset_deployments)
    show(f"{label}, initial", done, _describe_push_and_target(fixture, done, ALL_NEW.get(size)))
    numbers = itertools.count()
    done = fixture.measure_deploys(runs, lambda: fixture.change(next(numbers)))
    show(f"{label}, one file changed", done, _describe_push_and_target(fixture, done, ONE_CHANGE.get(size)))
    done = fixture.measure_deploys(runs, lambda: None)
    show(f"{label}, no changes", done)
    pull = [sys.executable, "-m", "gitmesh", "pull", "--root", str(fixture.root(PAGES))]
    for _ in range(3):  # settle the node first
        measure_once(pull, folder)
    done = measure(pull, folder, runs)
    show("pull, mesh of {} nodes, no changes".format(*size), done, describe_target(done, PULL))


def _describe_push_and_target(fixture: BenchmarkMesh, done: Figure, target: float | None) -> str:
    pushed = sorted(fixture.pushed)[len(fixture.pushed) // 2]
    return f"push: {pushed:.2f} s  " + describe_target(done, target, pushed)


class BenchmarkMesh:
    """A fully enrolled mesh: a clone, an origin, and two nodes with installed keys."""

    def __init__(self, mesh: Path, folder: Path, pulling: str = PAGES) -> None:
        self.pulling = pulling
        self.folder, self.mesh, self.origin = folder, folder / "mesh", folder / "origin.git"
        self.pushed: list[float] = []
        self.keys: dict[str, SigningKey] = {}
        shutil.copytree(mesh, self.mesh)
        for key in ("origin", "mailbox"):
            self._set_yaml_value("mesh.yaml", [key], self.origin.as_uri())
        run_genesis(open_mesh(self.mesh), self.root(VAULT), None, int(time.time()))
        first = (self.mesh / "trust/1.root.json").read_bytes()
        digest = newest_root({"trust/1.root.json": first}).digest
        for file in sorted((self.mesh / "nodes").iterdir()):
            node = file.stem
            if node in (VAULT, pulling):
                keys = install_node_identity(
                    node, self.root(node), self.origin.as_uri(), self.origin.as_uri(), digest
                )
            else:
                self.keys[node] = made = SigningKey.generate()
                keys = Keys(made.public_text, SealingKey.generate().public_text, 1)
            self._set_yaml_value(
                f"nodes/{node}.yaml", ["keys"], {"sign": keys.sign, "seal": keys.seal, "epoch": 1}
            )
        _git(folder, "init", "-q", "--bare", "-b", "main", str(self.origin))
        _git(self.mesh, "init", "-q", "-b", "main")
        _git(self.mesh, "remote", "add", "origin", self.origin.as_uri())
        self._push("all")

    def trust_root(self) -> Root:
        """Return the trust root that genesis created."""
        return open_root((self.mesh / "trust/1.root.json").read_bytes()).root

    def root(self, node: str) -> Path:
        """Return the directory that serves as the node's `/`."""
        return self.folder / "nodes" / node

    def _set_yaml_value(self, path: str, keys: list[str], value: object) -> None:
        file = self.mesh / path
        file.write_bytes(put(file.read_bytes(), keys, value))

    def _push(self, message: str) -> None:
        _git(self.mesh, "add", "-A")
        _git(self.mesh, "-c", "user.name=Ada", "-c", "user.email=ada@example.org", "commit", "-qm", message)
        _git(self.mesh, "push", "-q", "origin", "main")

    def reset_deployments(self) -> None:
        """Delete the controller's state and all refs except main."""
        shutil.rmtree(self.folder / "controller.git", ignore_errors=True)
        (self.folder / "controller.counters.json").unlink(missing_ok=True)
        for ref in _git(self.origin, "for-each-ref", "--format=%(refname)").splitlines():
            if ref != "refs/heads/main":
                _git(self.origin, "update-ref", "-d", ref)

    def change(self, number: int) -> None:
        """Push a commit that changes one route name on the pulling node."""
        file = next((self.mesh / f"assignments/{self.pulling}").iterdir())
        self._set_yaml_value(
            str(file.relative_to(self.mesh)), ["values", "web.name"], f"new{number}.example.org"
        )
        self._push(f"change {number}")

    def measure_deploys(self, runs: int, before: Callable[[], object]) -> Figure:
        """Measure deployments in separate processes, and store their push times in `pushed`."""
        log = self.folder / "pushed.json"
        log.write_text("")
        command = [sys.executable, "-m", "benchmarks.deploy", str(self.folder), str(log)]
        done = measure(command, self.folder, runs, before=before, environment=ENVIRONMENT)
        self.pushed = [json.loads(line) for line in log.read_text().splitlines()][1:]
        return done


def deploy_once(folder: Path, log: Path) -> None:
    """Deploy as the command does, and append the push time in seconds to `log`."""
    key = read_key(folder / "nodes" / VAULT / CONTROLLER_KEY, SigningKey)
    took = [0.0]

    def timed(*given: Any, **named: Any) -> None:
        began = time.perf_counter()
        push(*given, **named)
        took.append(time.perf_counter() - began)

    origin = (folder / "origin.git").as_uri()
    with mock.patch.object(publish, "push", timed):
        done = Controller(folder / "controller.git", origin, key, int(time.time())).deploy()
    if done.refusals:
        raise SystemExit("the mesh is refused")
    if done.held:
        raise SystemExit(done.held.message)
    with log.open("a") as file:
        file.write(json.dumps(sum(took)) + "\n")


def _git(where: Path, *arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=where, check=True, capture_output=True, text=True)
    return done.stdout


if __name__ == "__main__":
    import gc

    gc.disable()  # as the command does
    deploy_once(Path(sys.argv[1]), Path(sys.argv[2]))
