"""Health checks, rollback and job failures with real containers."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model import codec
from gitmesh.core.model.declaration import AssignmentSpec, ContainerSpec, Declaration, JobSpec
from gitmesh.core.model.mesh import Json
from gitmesh.host.fill.holes import Values
from gitmesh.host.node.runtime_table import RUNTIMES
from tests.host.runtimes.booted.benches import PodmanBench
from tests.host.runtimes.booted.full_declaration import ADDRESS, HOSTS, MESH, box, text
from tests.real import PROJECT

pytestmark = pytest.mark.system

HEALTH: Json = {"http": {"port": 8080, "path": "/"}, "within": "60s"}
SERVE = ("httpd", "-f", "-p", "8080", "-h", "/srv")


@dataclass
class Machine:
    """A booted machine, its declarations (newest last) and the simulated time of its pulls."""

    bench: PodmanBench
    declared: dict[str, Json]
    now: int

    def settle(self, declaration: Declaration | None = None) -> Any:
        """Apply a new declaration, or reapply the latest, and return the summary."""
        if declaration is not None:
            self.declared[f"{len(self.declared) + 1}-x"] = codec.encode(declaration)
        given = json.dumps({"declared": self.declared, "now": self.now})
        return json.loads(
            self.python("-m", "tests.host.runtimes.booted.rollback_program", self.bench.runtime, given=given)
        )

    def python(self, *arguments: str, given: str = "") -> str:
        """Run this Python interpreter on the machine and return its output."""
        return self.bench.booted.run(
            "env", f"PYTHONPATH={PROJECT}", sys.executable, *arguments, given=given
        ).said

    def still(self, seen: Json) -> bool:
        """Return whether the runtime snapshot `seen` is still current."""
        program = "import json, sys; print(codec.decode(Snapshot, json.load(sys.stdin)).still())"
        imports = (
            "from gitmesh.core.model import codec; "
            "from gitmesh.host.node.runtime_table import import_entry as imported; "
            f"Snapshot = imported({RUNTIMES[self.bench.runtime].snapshot!r})"
        )
        return self.python("-c", f"{imports}; {program}", given=json.dumps(seen)).strip() == "True"

    def until(self, what: str, declaration: Declaration | None = None, who: str = "web@athens") -> Any:
        """Reapply until the summary field `what` mentions `who`, for at most 90 seconds."""
        found = self.settle(declaration)
        end = time.monotonic() + 90
        while time.monotonic() < end:
            if who in str(found[what]):
                return found
            time.sleep(1)
            found = self.settle()
        raise AssertionError(found)


@pytest.fixture(scope="module")
def machine(request: pytest.FixtureRequest) -> Machine:
    return Machine(PodmanBench(request, "podman"), {}, 1000)


def declared(machine: Machine, **web: Any) -> Declaration:
    """Return a declaration with an HTTP server and an unrelated assignment."""
    image = machine.bench.image
    files = {"/srv/index.html": text("hello\n")}
    container = ContainerSpec(
        image, command=SERVE, files=files, health=HEALTH, plain={"stop": {"signal": "KILL"}}
    )
    assignments: Mapping[str, AssignmentSpec] = {
        "web@athens": AssignmentSpec("web_athens", containers={"web": replace(container, **web)}),
        "other@athens": AssignmentSpec("other_athens", containers={"other": box(image)}),
    }
    return Declaration(MESH, "hellas", "athens", ADDRESS, "/var/lib/mesh", HOSTS, assignments)


def command(machine: Machine) -> str:
    """Return the container's command line, retrying because a rollback may still be starting it."""
    for _ in range(20):
        with suppress(pytest.fail.Exception):
            return machine.bench.inside("web@athens", "web", "cat", "/proc/1/cmdline")
        time.sleep(0.5)
    return ""


@pytest.mark.rule("E4", "G6", "G9")
@pytest.mark.real
def test_unhealthy_container_is_rolled_back(machine: Machine) -> None:
    machine.until("works", declared(machine))
    # The clock jumps below, so a container that is still starting would miss its deadline.
    machine.until("works", who="other@athens")
    deaf = declared(machine, command=("sleep", "inf"))
    machine.now = 2000
    assert machine.settle(deaf)["starting"] == ["web@athens"]
    machine.now = 2060
    (failing,) = machine.settle()["failing"]
    assert failing == ["web@athens", "container web: port 8080: Connection refused", True, ""]
    assert command(machine).startswith("httpd\0")
    found = machine.until("failing")
    assert "other@athens" in found["works"] and not found["failed"]
    machine.now = 9000
    assert machine.settle()["failing"] == [failing] and command(machine).startswith("httpd\0")


@pytest.mark.rule("E4")
@pytest.mark.real
def test_crash_loop_is_rolled_back_without_a_health_check(machine: Machine) -> None:
    machine.now = 10_000
    machine.until("works", declared(machine, health=None))
    ends = declared(machine, health=None, command=("sh", "-c", "sleep 0.3; exit 3"))
    machine.now = 11_000
    machine.until("starting", ends)
    machine.now = 11_500
    (failing,) = machine.until("failing")["failing"]
    assert failing[2] is True, failing
    assert command(machine).startswith("httpd\0")


@pytest.mark.rule("G10", "E4")
@pytest.mark.real
def test_failed_job_is_reported_until_it_succeeds(machine: Machine) -> None:
    calm = declared(machine, health=None)
    look = ContainerSpec(machine.bench.image, command=("test", "-e", "/tmp/backup"))
    jobs = {"backup": JobSpec("every 1s", "in", "other", look)}
    other = replace(calm.assignments["other@athens"], jobs=jobs)
    machine.until("works", calm)  # a container that is still starting would time out when the clock jumps
    machine.now = 20_000
    found = machine.until(
        "jobs", replace(calm, assignments={**calm.assignments, "other@athens": other}), "backup"
    )
    why = "the job failed; see `journalctl --unit=hellas.other.backup.job.service`"
    assert found["jobs"] == {"other@athens": {"backup": why}}
    assert not found["failing"], "the containers are none the worse for it"
    machine.bench.inside("other@athens", "other", "touch", "/tmp/backup")
    for _ in range(60):
        if not machine.settle()["jobs"]:
            break
        time.sleep(1)
    assert machine.settle()["jobs"] == {}


@pytest.mark.rule("E1", "E3")
@pytest.mark.real
def test_snapshot_detects_frozen_and_killed_containers(machine: Machine) -> None:
    machine.until("works", declared(machine))
    seen = machine.settle()["seen"]
    assert machine.still(seen)
    machine.bench.machine("podman", "kill", "--signal=STOP", "hellas.web.web")
    assert not machine.still(seen)  # still running, but unresponsive
    machine.bench.machine("podman", "kill", "--signal=CONT", "hellas.web.web")
    assert machine.still(seen)
    machine.bench.machine("podman", "kill", "hellas.other.other")
    assert not machine.still(seen)


@pytest.mark.real
def test_init_job_inside_a_running_container_is_awaited(machine: Machine) -> None:
    calm, bench, unit = declared(machine, health=None), machine.bench, "hellas.other.admin.job.service"
    wait = ContainerSpec(bench.image, command=("sh", "-c", "until test -e /tmp/done; do sleep 1; done"))
    other = replace(calm.assignments["other@athens"], jobs={"admin": JobSpec("init", "in", "other", wait)})
    declaration = replace(calm, assignments={"other@athens": other})
    bench.apply(replace(calm, assignments={}), Values())
    bench.apply(declaration, Values(), looks=True)
    assert unit in str(bench.obstacles)
    bench.inside("other@athens", "other", "touch", "/tmp/done")
    bench.booted.run("systemctl", "start", unit)  # returns when the job has finished
    bench.apply(declaration, Values(), looks=True)
    assert unit not in str(bench.obstacles)
