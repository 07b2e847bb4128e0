"""Release jobs under real systemd and podman."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration, DirectorySpec, JobSpec, MountSpec
from tests.host.runtimes.booted.benches import PodmanBench
from tests.host.runtimes.booted.settling import Machine, declared

pytestmark = [pytest.mark.system, pytest.mark.real]

DATA, LOG = "/var/lib/mesh/web/data", "/var/lib/mesh/web/log"


def release(machine: Machine, version: str, script: str) -> Declaration:
    """Return a web server whose job logs `version` in a directory of its own, and then runs `script`."""
    declaration = declared(machine, env={"VERSION": version}, mounts={"/data": MountSpec(DATA)})
    spec = declaration.assignments["web@athens"]
    job = replace(
        spec.containers["web"],
        command=("sh", "-c", f"echo {version} >> /log/runs; {script}"),
        mounts={"/data": MountSpec(DATA), "/log": MountSpec(LOG)},
    )
    directories = {"data": DirectorySpec(DATA, "0:0", "0755"), "log": DirectorySpec(LOG, "0:0", "0755")}
    spec = replace(spec, directories=directories, jobs={"migrate": JobSpec("release", "like", "web", job)})
    return replace(declaration, assignments={"web@athens": spec})


def test_old_version_serves_until_the_job_succeeds(request: pytest.FixtureRequest) -> None:
    machine = Machine(PodmanBench(request, "podman"), {}, 1000)
    run = machine.bench.machine

    def server() -> str:
        return run("podman", "inspect", "--format={{.Id}} {{.Config.Env}}", "hellas.web.web")

    first = release(machine, "1", "true")
    machine.until("works", first)
    original = server()

    found = machine.until("conditions", release(machine, "2", "echo > /data/x"), who="release-job-failed")
    assert "Read-only file system" in found["output"][-1]
    assert machine.settle()["works"] == ["web@athens"] and server() == original

    slow = release(machine, "3", "until test -e /log/go; do sleep 1; done")
    assert list(machine.settle(slow)["conditions"]) == ["awaits-release-job"]
    assert list(machine.settle()["conditions"]) == ["awaits-release-job"] and server() == original
    machine.bench.reboot()
    machine.until("conditions", who="awaits-release-job")
    assert "VERSION=1" in server()
    run("touch", f"{LOG}/go")
    run("sh", "-c", "while systemctl list-jobs | grep -q release-job; do sleep 0.2; done")
    machine.until("works")
    assert "VERSION=3" in server()

    machine.until("works", first)
    assert "VERSION=1" in server()
    assert run("cat", f"{LOG}/runs").split() == ["1", "2", "3", "3"]

    machine.settle(release(machine, "4", "sleep inf"))
    assert machine.settle(replace(first, assignments={}))["failed"] == {}
    assert run("podman", "ps", "--all", "--quiet", "--filter=name=hellas") == ""
    assert run("find", "/run/systemd/system", "/var/lib/gitmesh", "-name", "*.release-job*") == ""
