"""Docker behaviour that images rely on: a stable address, a terminal and a custom /etc/hosts."""

import time

import pytest

from gitmesh.core.model.declaration import AssignmentSpec
from gitmesh.host.fill.holes import Values
from tests.host.runtimes.booted.benches import IMAGE, PodmanBench
from tests.host.runtimes.booted.full_declaration import box, declaration, text

pytestmark = pytest.mark.system

APP = "hellas.front.app"
FORMAT = "--format={{.Id}} {{range .NetworkSettings.Networks}}{{.IPAddress}} {{.MacAddress}}{{end}}"


@pytest.mark.real
@pytest.mark.parametrize("runtime", ["podman", "quadlet"])
def test_container_keeps_its_address_unless_taken(request, runtime):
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


@pytest.mark.real
@pytest.mark.parametrize("runtime", ["podman", "quadlet"])
def test_the_bridge_keeps_its_address_whichever_container_stops(request, runtime):
    bench = PodmanBench(request, runtime)
    containers = dict.fromkeys(("app", "db"), box(bench.image))
    bench.apply(declaration({"front@athens": AssignmentSpec("front", {}, containers)}), Values())
    bridge = bench.booted.run("podman", "network", "inspect", "-f", "{{.NetworkInterface}}", "hellas.front")
    seen = set()
    for name in containers:
        bench.machine("systemctl", "stop", f"hellas.front.{name}")
        seen.add(bench.booted.run("cat", f"/sys/class/net/{bridge.said.strip()}/address").said)
        bench.machine("systemctl", "start", f"hellas.front.{name}")
    assert len(seen) == 1


@pytest.mark.real
def test_tty_and_custom_hosts_file_work(request):
    bench = PodmanBench(request, "podman")
    files = {"/etc/hosts": text("10.1.1.1 theirs\n"), "/.dockerenv": text("")}
    console = box(bench.image, command=("sh",), files=files, plain={"tty": True})
    bench.apply(declaration({"front@athens": AssignmentSpec("front", {}, {"app": console})}), Values())
    assert bench.inside("front@athens", "app", "busybox", "readlink", "/proc/1/fd/0") == "/dev/pts/0\n"
    assert bench.inside("front@athens", "app", "cat", *files) == "10.1.1.1 theirs\n"
