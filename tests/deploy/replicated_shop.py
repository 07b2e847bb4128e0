"""Folder nodes that run `shop` as local processes, with its lead on athens and replicas on delphi and sparta.

A shared folder stands for the database. A version exits at once unless its migration has run.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.ids import node_of
from gitmesh.host.apply.converge import converge
from gitmesh.host.apply.release_jobs import ReleaseJobs
from gitmesh.host.runtimes.base import FILES
from gitmesh.host.runtimes.podman.release_runner import JobState
from tests.deploy.fleet import ProcessRuntime, running_processes
from tests.real import PROJECT
from tests.world import NODES, World

LEAD, REPLICAS = "athens", ("delphi", "sparta")
MODULE = """\
module: shop
requires: {token: {module: secret}, %(secret)s: {module: secret}}
containers:
  web:
    image: docker.io/library/shop:%(version)s@sha256:%(digest)s
    command: [sh, -c, 'cd "$DB" && test -e schema-$V -a ! -e crashes-$V && echo ready && exec sleep 7200']
    env: {V: '%(version)s', DB: '%(database)s'}
    files: {/token: {text: '${token:value}'}, /key: {text: '${%(secret)s:value}'}}
    health: {command: ['true'], within: 20s}
    image-paths: ['%(database)s']
    rollback: always
jobs:
  migrate: {at: release, like: web, command: [sh, -c, 'cd "$DB" && test ! -e fails-$V && touch schema-$V']}
  tidy: {at: daily, like: web, command: [sh, -c, 'test ! -e "$DB/untidy"']}
"""


class Shop:
    """`events` lists each start and release job as (name, node, version). `silent` nodes do not pull."""

    def __init__(self, folder: Path, processes: dict, now: int) -> None:
        self.world, self.database, self._processes = World.begin(folder, now), folder / "database", processes
        self.events: list[tuple[str, str, str]] = []
        self.silent: set[str] = set()
        self.database.mkdir()
        for path in ("athens/gitea.yaml", "sparta/postgres.yaml", "delphi/caddy.yaml"):
            (self.world.mesh / "assignments" / path).unlink()
        controller = "assignments/delphi/gitmesh-controller.yaml"
        shutil.copy(PROJECT / "mesh-repo-template" / controller, self.world.mesh / controller)
        self.place(*REPLICAS)

    def place(self, *replicas: str, lead: str = LEAD) -> None:
        for path in self.world.mesh.glob("assignments/*/shop.yaml"):
            path.unlink()
        self.world.write(f"assignments/{lead}/shop.yaml", json.dumps({"as": "shop", "replicas": replicas}))

    def push(self, version: int, secret: str = "key") -> None:
        values = {"version": version, "digest": str(version) * 64, "database": self.database}
        self.world.write("modules/shop/module.yaml", MODULE % {**values, "secret": secret})
        self.world.commit_push()

    def step(self):
        """Deploy, and let every node that is not silent pull. The replicas go first."""
        result = self.world.deploy()
        assert not result.refusals, result.refusals
        self.world.pass_time(30)
        for node in (*REPLICAS, LEAD):
            if node not in self.silent:
                self.world.pull(node)
                assert len(self.nodes_with_jobs()) <= 1
        return result

    def take_events(self) -> list[tuple[str, str, str]]:
        events, self.events = self.events, []
        return events

    def serving(self) -> dict[str, str]:
        """Return the version of each running copy, by node."""
        running = ((id_, each) for (id_, _), each in self._processes.items() if each.poll() is None)
        return {node_of(id_): each.version for id_, each in running}

    def token(self, node: str) -> bytes:
        return next(self.world.root(node).rglob(f"shop@{node}/web/token")).read_bytes()

    def nodes_with_jobs(self) -> list[str]:
        return [node for node in NODES if any(self.world.root(node).glob(f"{FILES}/shop@*/*.job.json"))]


class _ShopRuntime(ProcessRuntime):
    def __init__(self, root, processes, shop):
        super().__init__(root, processes)
        self._shop = shop

    def start(self, filled, container):
        version = filled.containers[container].env["V"]
        self._shop.events.append(("start", node_of(filled.id), version))
        super().start(filled, container)
        self._processes[filled.id, container].version = version

    def failed_jobs(self, filled):
        job = filled.jobs.get("tidy")
        return {"tidy": "it failed"} if job and self._run(job.container.command, job.container.env) else {}


class _Runner:
    """Runs a release job to its end."""

    def __init__(self, shop):
        self._shop, self._result = shop, JobState.INTERRUPTED

    def start(self, version, attempt, job):
        self._shop.events.append((attempt.job, node_of(version.id), job.env["V"]))
        code = subprocess.run(job.command, env=dict(job.env), check=False, timeout=30).returncode
        self._result = JobState.FAILED if code else JobState.SUCCEEDED

    def state(self, attempt):
        return self._result

    def output(self, attempt):
        return RunOutput(())

    def remove(self, attempt):
        self._result = JobState.INTERRUPTED


@contextmanager
def running_shop(folder: Path, now: int) -> Iterator[Shop]:
    """Yield a mesh that has not been deployed. Unlike other folder nodes, its nodes run release jobs."""

    def with_release_jobs(root, runtime, *arguments, **options):
        releases = ReleaseJobs(root, runtime, _Runner(shop), lambda _: "", options["now"])
        return converge(root, runtime, *arguments, **{**options, "releases": releases})

    with running_processes() as processes:
        shop = Shop(folder, processes, now)
        with (
            patch("gitmesh.host.runtimes.files.create", lambda root, *_: _ShopRuntime(root, processes, shop)),
            patch("gitmesh.host.pull.steps.apply.converge", with_release_jobs),
        ):
            yield shop
