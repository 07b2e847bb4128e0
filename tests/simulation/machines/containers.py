"""A node's container engine and release jobs, which write to the `Truth` instead of starting processes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from urllib.parse import urlsplit

import pytest

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.front_page import PageResponse
from gitmesh.core.model.health import Health, HealthState
from gitmesh.host.runtimes.files import FilesRuntime
from gitmesh.host.runtimes.podman.release_runner import JobState
from tests.simulation.machines.clock import Clock
from tests.simulation.oracle.truth import BAD_JOB, SLOW_JOB, SLOW_START, Container, Settings, Truth

_SLOW_JOB_SECONDS, _SLOW_START_SECONDS = 30, 12
_CRASH = RunOutput(("Error: this configuration is invalid",))


@dataclass(frozen=True)
class _Job:
    container: Container
    ends: int


class Engine:
    """The containers of all nodes. `may_die` is called wherever a killed pull would leave a trace."""

    def __init__(self, truth: Truth, clock: Clock) -> None:
        self.truth, self.clock = truth, clock
        self.identities: dict[tuple[str, str], str] = {}
        self.jobs: dict[tuple[str, str], _Job] = {}
        self._ready_at: dict[tuple[str, str], int] = {}
        self.may_die: Callable[[], None] = lambda: None

    def start(self, filled, name: str, *, with_traffic: bool) -> None:
        self.may_die()
        container = filled.containers[name]
        self.identities[filled.id, name] = container.identity
        started = _as_started(filled.id, container)
        is_slow = SLOW_START in started.settings.version
        self.truth.containers[filled.id, name] = replace(started, is_starting=is_slow)
        self._ready_at[filled.id, name] = self.clock.now + _SLOW_START_SECONDS
        if with_traffic:
            self.truth.with_traffic[filled.id] = name
        self.truth.record()
        self.may_die()

    def stop(self, copy: str, name: str) -> None:
        if self.truth.containers.pop((copy, name), None):
            del self.identities[copy, name]
            if self.truth.with_traffic.get(copy) == name:
                del self.truth.with_traffic[copy]
            self.truth.record()
            self.may_die()

    def finish_starts(self) -> None:
        for key, container in self.truth.containers.items():
            if container.is_starting and self._ready_at[key] <= self.clock.now:
                self.truth.containers[key] = replace(container, is_starting=False)
                self.truth.record()

    def interrupt_jobs(self, node: str) -> None:
        for key, job in list(self.jobs.items()):
            if job.container.node == node and job.ends > self.clock.now:
                del self.jobs[key]


class _Runtime(FilesRuntime):
    starts_containers = True

    def __init__(self, root, engine: Engine) -> None:
        super().__init__(root)
        self._engine = engine

    def not_run(self, filled):
        return ()

    def observe(self, assignment):
        return {name: each for (copy, name), each in self._engine.identities.items() if copy == assignment}

    def start(self, filled, container):
        self._engine.start(filled, container, with_traffic=True)

    restart = start

    def start_candidate(self, filled, slot):
        self._engine.start(filled, slot, with_traffic=False)

    def switch(self, assignment, slot):
        self._engine.truth.with_traffic[assignment] = slot
        self._engine.truth.record()
        self._engine.may_die()

    def stop(self, assignment, container):
        self._engine.stop(assignment, container)

    def runs(self, assignment, container):
        started = self._engine.truth.containers.get((assignment, container))
        return started is not None and not started.settings.crashes_on(started.node)

    def runs_on(self, filled, location):
        return any(self.runs(filled.id, each) for each in filled.containers)

    def health(self, filled, container):
        if self.runs(filled.id, container):
            is_starting = self._engine.truth.containers[filled.id, container].is_starting
            return Health(HealthState.STARTING if is_starting else HealthState.HEALTHY)
        return Health(HealthState.UNHEALTHY, "it exited with status 1", Reason.CONTAINER_ENDED).quoting(
            _CRASH
        )

    def request_site(self, filled, site, limit):
        container = self._engine.truth.containers.get((filled.id, site.container))
        if container is None or not container.is_alive:
            return PageResponse(problem=f"port {site.port}: Connection refused")
        is_broken = filled.id in self._engine.truth.present.broken_calls
        return PageResponse(200 if container.answers and not is_broken else 500)


class _ReleaseRunner:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine

    def start(self, version, attempt, container):
        engine, started = self._engine, _as_started(version.id, container)
        seconds = _SLOW_JOB_SECONDS if SLOW_JOB in started.settings.version else 0
        engine.jobs[attempt.assignment, attempt.job] = _Job(started, engine.clock.now + seconds)
        if BAD_JOB in started.settings.version:
            engine.truth.failed_jobs.append(started)
        engine.may_die()

    def state(self, attempt):
        job = self._engine.jobs.get((attempt.assignment, attempt.job))
        if job is None:
            return JobState.INTERRUPTED
        if job.ends > self._engine.clock.now:
            return JobState.RUNNING
        return JobState.FAILED if BAD_JOB in job.container.settings.version else JobState.SUCCEEDED

    def output(self, attempt):
        return RunOutput(("Error: the migration failed",))

    def remove(self, attempt):
        self._engine.jobs.pop((attempt.assignment, attempt.job), None)


def install_engine(patch: pytest.MonkeyPatch, engine: Callable[[], Engine]) -> None:
    """Make pulls use the current `engine()`, and skip the firewall, interfaces and disks of this host."""
    steps, network = "gitmesh.host.pull.steps", "gitmesh.host.pull.node_network"
    surroundings = "gitmesh.host.pull.reporting.surroundings"
    replacements = {
        "gitmesh.host.runtimes.files.create": lambda root, *_: _Runtime(root, engine()),
        f"{steps}.apply.SystemdReleaseRunner": lambda *_: _ReleaseRunner(engine()),
        f"{network}.install_guard": lambda *_, **__: [],
        f"{network}.install_relay": lambda *_: None,
        f"{network}.release_forwarding": lambda *_: None,
        f"{network}.address_drift": lambda *_: None,
        f"{steps}.apply.reaches_providers": lambda *_: True,
        f"{steps}.provide.list_local_containers": lambda **_: (),
        f"{surroundings}.data_folders": lambda *_: (),
        f"{surroundings}.maintain_git_reserve": lambda *_: (),
    }
    for target, replacement in replacements.items():
        patch.setattr(target, replacement)


def _as_started(copy: str, container) -> Container:
    """Return what the application would find in its image, environment and files."""
    variables = dict(container.env)
    if container.env_file is not None:
        variables.update(line.split("=", 1) for line in container.env_file.blob().decode().splitlines())
    files = {path: each.blob().decode() for path, each in container.files.items()}
    settings = Settings(
        version=container.spec.image.partition("@")[0].rpartition(":")[2],
        title=variables.get("TITLE", ""),
        api=variables.get("API", ""),
        secret=variables.get("LICENCE") or files.get("/licence", ""),
        template=next((text for path, text in files.items() if path.startswith("/etc/watch/")), ""),
    )
    port = next((each.port for each in container.spec.publish), 0)
    url = urlsplit(variables.get("BACKEND", ""))
    backend = (url.hostname.partition(".")[0], url.port) if url.hostname else None
    return Container(copy, settings, files.get("/token", ""), port, backend=backend)
