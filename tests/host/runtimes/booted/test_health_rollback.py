"""Health checks, rollback and job failures with real containers."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Any

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import ContainerSpec, JobSpec
from gitmesh.host.fill.holes import Values
from gitmesh.host.runtimes.last_run import journal_matches
from tests.host.runtimes.booted.benches import PodmanBench
from tests.host.runtimes.booted.settling import Machine, declared

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def machine(request: pytest.FixtureRequest) -> Machine:
    return Machine(PodmanBench(request, "podman"), {}, 1000)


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
def test_unrequested_restarts_are_counted_with_their_cause(machine: Machine) -> None:
    run, unit = machine.bench.machine, "hellas.web.web"
    # More lines than the first look at the journal reads, as from a Go program with many goroutines.
    trace = "echo panic: nil map; for n in $(seq 300); do printf 'main.f()\\n\\tmain.go:1 +0x1\\n'; done"
    traps = "trap 'exit 3' USR1; trap 'exit 0' USR2"
    script = f"{traps}; {trace}; httpd -p 8080 -h /srv; while sleep 0.2; do :; done"
    machine.now = int(time.time())
    machine.until("works", declared(machine, command=("sh", "-c", script)))

    def end_with(signal: str) -> Any:
        before = run("systemctl", "show", "--value", "--property=NRestarts", unit)
        run("podman", "kill", f"--signal={signal}", unit)
        counted = f"test $(systemctl show --value --property=NRestarts {unit}) -gt {before.strip()}"
        run(
            "timeout",
            "60",
            "sh",
            "-c",
            f"until {counted} && systemctl -q is-active {unit}; do sleep 0.3; done",
        )
        machine.now = int(time.time())
        return machine.settle()

    seen = machine.settle()["seen"]
    assert not end_with("USR1")["restarts"]["web@athens"].get("is-loop") and not machine.still(seen)
    for signal in ("USR2", "KILL", "KILL"):
        end_with(signal)
    machine.until("works")
    end_with("KILL")
    machine.now += 121  # the version may still be rolled back until then
    found = machine.until("conditions", who="SIGKILL")["restarts"]["web@athens"]
    assert [each["ending"] for each in found["restarts"]] == [{"status": s} for s in (3, 0, 137, 137, 137)]
    assert found["is-loop"] and found["output"]["lines"] == ["panic: nil map"]
    counts = "from gitmesh.host.runtimes.podman import state, restart_log as log; "
    counts += "print(log.restart_counts(state.known_units('hellas')))"
    assert "'hellas.web.web': 5" in machine.python("-c", counts)
    assert "137 (SIGKILL)" in run("journalctl", "--output=cat", *journal_matches([unit]))

    run("systemctl", "restart", unit)
    assert "web@athens" not in machine.settle()["restarts"]
    # systemd keeps its count if the service is stopped between two restarts.
    end_with("KILL")
    run("podman", "kill", unit)
    run("sh", "-c", f"sleep 2; systemctl stop {unit}; systemctl start {unit}")
    assert "web@athens" not in machine.settle()["restarts"]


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


@pytest.mark.real
def test_version_that_ends_a_crash_loop_does_not_inherit_its_failure(machine: Machine) -> None:
    run, unit = machine.bench.machine, "hellas.web.web"
    machine.until("works", declared(machine))
    run("podman", "kill", unit)
    restarts = f"systemctl show --value --property=NRestarts {unit}"
    run("timeout", "60", "sh", "-c", f"until test $({restarts}) -gt 0; do sleep 0.3; done")
    # Keep the service between two restarts, where a crash loop spends most of its time.
    folder = f"/run/systemd/system/{unit}.service.d"
    run("sh", "-c", f"mkdir -p {folder}; printf '[Service]\\nRestartSec=1h\\n' > {folder}/pause.conf")
    run("systemctl", "daemon-reload")
    run("timeout", "60", "sh", "-c", f"until podman kill {unit}; do sleep 0.3; done")
    run(
        "timeout",
        "60",
        "sh",
        "-c",
        f"until systemctl show {unit} | grep -q =auto-restart; do sleep 0.3; done",
    )
    run("rm", "-r", folder)

    found = machine.settle(declared(machine, command=("sh", "-c", "sleep 600; httpd -f -p 8080")))
    assert "web@athens" in found["starting"] and "web@athens" not in [each[0] for each in found["failing"]]
    assert run("sh", "-c", restarts).strip() == "0"
