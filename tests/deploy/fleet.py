"""A mesh of labelled folder nodes whose services, health checks and jobs run as local processes.

It has no providers, so its nodes open no network connections.
"""

from __future__ import annotations

import os
import select
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.health import CommandCheck, Health, HealthState, health_check_of
from gitmesh.host.runtimes.files import FilesRuntime
from tests.world import NOW, World

MODULE = """\
module: %s
requires:
  workers: {operator: {type: integer}, default: 2}
containers:
  main:
    image: docker.io/library/busybox:1@sha256:%s
    command: [sh, -c, 'test "$WORKERS" -gt 0 && echo ready && exec sleep 7200']
    env: {GREETING: hello, WORKERS: '${workers:value}'}
    health: {command: [sh, -c, 'test -n "$GREETING"'], within: 20s}
jobs:
  tidy: {at: every 10s, in: main, command: ['true']}
"""


def add_module(world: World, name: str, where: str = "every: true") -> None:
    world.write(f"modules/{name}/module.yaml", MODULE % (name, "a" * 64))
    world.write(f"spreads/{name}.yaml", f"module: {name}\n{where}\n")


def create_fleet(folder: Path, labels: Mapping[str, str], now: int = NOW) -> World:
    """Create delphi and the nodes in `labels`. All run `web`, and those labelled `prod` run `batch`."""
    world = World.begin(folder, now, enrolled=("delphi",))
    for node in ("athens", "sparta"):
        shutil.rmtree(world.mesh / "assignments" / node)
        (world.mesh / f"nodes/{node}.yaml").unlink()
    (world.mesh / "assignments/delphi/caddy.yaml").unlink()
    for number, (node, label) in enumerate(labels.items(), 1):
        world.write(f"nodes/{node}.yaml", f"address: 127.0.1.{number}\nlabels: [{label}]\n")
        world.enrol(node)
    add_module(world, "web")
    add_module(world, "batch", "label: prod")
    return world


class ProcessRuntime(FilesRuntime):
    """Runs each container's command without its image, and every job once per pull."""

    def __init__(self, root, processes):
        super().__init__(root)
        self._processes = processes

    def not_run(self, filled):
        return ()

    def start(self, filled, container):
        self.stop(filled.id, container)
        each = filled.containers[container]
        process = self._processes[filled.id, container] = self._spawn(each.command, each.env)
        # A service prints a line when it is ready, or closes its output by exiting.
        if select.select([process.stdout], [], [], 5)[0] and not process.stdout.readline():
            process.wait()

    restart = start

    def stop(self, assignment, container):
        if process := self._processes.pop((assignment, container), None):
            with process:
                process.kill()

    def health(self, filled, container):
        each = filled.containers[container]
        if (filled.id, container) not in self._processes:
            self.start(filled, container)
        if (code := self._processes[filled.id, container].poll()) is not None:
            return Health(HealthState.UNHEALTHY, f"it exited with status {code}", Reason.CONTAINER_ENDED)
        check = health_check_of(each.spec)
        if isinstance(check, CommandCheck) and self._run(check.command, each.env):
            return Health(HealthState.UNHEALTHY, "the health command failed", Reason.UNHEALTHY)
        return Health(HealthState.HEALTHY)

    def failed_jobs(self, filled):
        codes = {
            name: self._run(job.container.command, job.container.env) for name, job in filled.jobs.items()
        }
        return {name: f"the job exited with status {code}" for name, code in codes.items() if code}

    def _run(self, command, env):
        process = self._spawn(command, env)
        process.communicate(timeout=30)
        return process.returncode

    def _spawn(self, command, env):
        return subprocess.Popen(
            ["env", *command],  # a missing program becomes an exit status, as in a container
            env={"PATH": os.defpath, **env},
            cwd=self._root.path,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )


@contextmanager
def running_processes() -> Iterator[dict[tuple[str, str], subprocess.Popen]]:
    """Make folder nodes run their services. Yield the processes by (assignment, container)."""
    processes = {}
    try:
        with patch("gitmesh.host.runtimes.files.create", lambda root, *_: ProcessRuntime(root, processes)):
            yield processes
    finally:
        for process in processes.values():
            with process:
                process.kill()
