"""A neighbour that asked for a container's name once goes on reaching it."""

import time

import pytest

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.host.fill.holes import Values
from tests.runtimes.benches import IMAGE, PodmanBench
from tests.runtimes.everything import box, declaration

APP = "hellas.front.app"
FORMAT = "--format={{.Id}} {{range .NetworkSettings.Networks}}{{.IPAddress}} {{.MacAddress}}{{end}}"


@pytest.mark.real
@pytest.mark.parametrize("runtime", ["podman", "quadlet"])
def test_it_keeps_its_address_unless_that_is_taken(request, runtime):
    bench, seen = PodmanBench(request, runtime), set()

    def apply(level, *neighbours):
        containers = {"app": box(bench.image, env={"LEVEL": level})} | dict.fromkeys(
            neighbours, box(bench.image)
        )
        done = bench.apply(declaration({"front@athens": AssignmentSpec("front", {}, containers)}), Values())
        assert not done["front@athens"].failed

    def address_of_the_next():
        for _ in range(120):
            found = bench.booted.run("podman", "container", "inspect", FORMAT, APP, check=False).said.split()
            if len(found) == 3 and found[0] not in seen:
                seen.add(found[0])
                return found[1:]
            time.sleep(0.5)
        pytest.fail("it was not made anew")

    apply("1")
    first = address_of_the_next()
    apply("1", "nginx")
    apply("2", "nginx")
    assert address_of_the_next() == first
    bench.machine("podman", "kill", APP)
    assert address_of_the_next() == first

    bench.machine("systemctl", "stop", APP)
    stranger = ("--name=stranger", "--network=hellas.front", f"--ip={first[0]}", IMAGE, "sleep", "inf")
    bench.machine("podman", "run", "--detach", *stranger)
    bench.machine("systemctl", "start", "--no-block", APP)
    assert address_of_the_next()[0] != first[0]

    bench.machine("systemctl", "stop", APP, "hellas.front.nginx")
    bench.machine("podman", "network", "rm", "--force", "--time=0", "hellas.front")
    bench.machine("podman", "network", "create", "with-its-subnet")
    bench.machine("systemctl", "start", APP)
