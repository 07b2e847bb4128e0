"""Fake nodes that judge health, roll back and update start-first."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from gitmesh.core.model.condition import Reason
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Declaration
from gitmesh.core.model.failed_run import RunOutput
from gitmesh.core.model.health import Health, HealthState
from gitmesh.host.apply.converge import converge
from gitmesh.host.apply.summary import ApplySummary
from gitmesh.host.data.provider_moves import stop_moving_consumers
from gitmesh.host.fill.holes import Values, fill
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.state import StateStore
from gitmesh.host.pull.reporting.conditions import apply_conditions
from tests.host.fake_node import FakeRuntime, Node
from tests.host.sample_declaration import APP, DECLARATION, VALUES

ID = "app@athens"
BAD = Health(HealthState.UNHEALTHY, "HTTP 503 at /up")


class HealthRuntime(FakeRuntime):
    """A runtime whose containers are unhealthy if they are missing or their command is in `ill`."""

    ill: frozenset[tuple[str, ...]] = frozenset()
    symptom = BAD
    restarts: tuple[int, ...] = ()
    jobs: Mapping[str, str] = {}
    """The app's failed jobs, with the reason."""

    def failed_jobs(self, filled: FilledAssignment) -> Mapping[str, str]:
        return self.jobs if filled.id == "app@athens" else {}

    def health(self, filled: FilledAssignment, container: str) -> Health:
        works = filled.containers[container].command not in self.ill
        if container not in self.running.get(filled.id, {}):
            return Health(HealthState.UNHEALTHY, "it is not there")
        return Health(HealthState.HEALTHY) if works else self.symptom

    def restart_times(self, filled: FilledAssignment, container: str) -> tuple[int, ...]:
        return self.restarts

    def running_output(self, filled: FilledAssignment, container: str) -> RunOutput:
        return RunOutput(tuple(map(str, filled.containers[container].command)))


class RollbackNode(Node):
    """A node that keeps each bundle's declaration, so that it can roll back."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.runtime: HealthRuntime = HealthRuntime(self.root)
        self.declared: dict[str, Declaration] = {}
        self.refusal = ""

    def settle(
        self,
        seq: int,
        declaration: Declaration,
        now: int,
        values: Values = VALUES,
        held: tuple[str, ...] = (),
        took: int = 0,
        reachable: bool = True,
    ) -> ApplySummary:
        self.declared[f"{seq}-x"] = declaration

        def earlier(bundle: str, id_: str) -> FilledAssignment | None:
            return fill(self.declared[bundle], values).assignments.get(id_)

        filled = stop_moving_consumers(declaration, values, fill(declaration, values))
        name, clock = f"{seq}-x", lambda: now + took
        return converge(
            self.root,
            self.runtime,
            filled,
            earlier,
            now=now,
            bundle=name,
            on_hold=held,
            clock=clock,
            reaches_providers=lambda _: reachable,
            provider_problem=lambda _: self.refusal,
        )

    def bundle(self) -> str:
        """Return the name of the bundle that the app runs from."""
        return StateStore(self.root).applied().assignments["app@athens"].bundle


class SwitchingRuntime(HealthRuntime):
    """A runtime that tracks the slot with the traffic. Replaced slots have clients while it is `busy`."""

    starts_containers = True
    serving = "web_a"
    busy = False
    broken_slot = ""

    def health(self, filled: FilledAssignment, container: str) -> Health:
        if container == self.broken_slot:
            return Health(HealthState.UNHEALTHY, "HTTP 500", Reason.UNHEALTHY)
        return super().health(filled, container)

    def runs(self, assignment: str, container: str) -> bool:
        return container in self.running.get(assignment, {})

    def stop(self, assignment: str, container: str) -> None:
        if self.runs(assignment, container):
            super().stop(assignment, container)

    def start_candidate(self, filled: FilledAssignment, slot: str) -> None:
        self.start(filled, slot)

    def restart(self, filled: FilledAssignment, container: str) -> None:
        self.asked.append(f"restart {container}")

    def switch(self, assignment: str, slot: str) -> None:
        self.asked.append(f"switch {slot}")
        self.serving = slot

    def has_connections(self, assignment: str, slot: str) -> bool:
        return self.busy


class SwitchingNode(RollbackNode):
    """A node that serves version 1."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.runtime: SwitchingRuntime = SwitchingRuntime(self.root)
        self.values = VALUES
        self.steps: list[tuple[str, list[str]]] = []
        """Each step that a restart announced, with the runtime's actions until then."""
        self.pull(1, 0)

    def pull(self, number: int, now: int) -> list[str]:
        self.summary = self.settle(number, version(number), now)
        return self.runtime.take()

    def make_unhealthy(self, *numbers: int) -> None:
        self.runtime.ill = frozenset(("serve", str(each)) for each in numbers)


def version(number: int, update: str = "start-first") -> Declaration:
    web = ContainerSpec(
        "docker.io/app:1@sha256:2",
        command=("serve", str(number)),
        files={"/password": APP.containers["web"].files["/run/secrets/password"]},
        health={"tcp": 80, "within": "60s"},
        plain={"update": update},
    )
    worker = ContainerSpec(web.image, command=("work", str(number)))
    return replace(
        DECLARATION, assignments={ID: AssignmentSpec("app", containers={"web": web, "worker": worker})}
    )


def reasons(summary: ApplySummary) -> list[Reason]:
    return [each.condition.reason for each in apply_conditions(version(1), summary)]
