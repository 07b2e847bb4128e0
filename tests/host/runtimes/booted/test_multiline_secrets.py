"""A secret variable with several lines, under systemd and Quadlet."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration, JobSpec, SecretHole, SecretSpec, TextWithHoles
from tests.host.runtimes.booted.benches import PodmanBench
from tests.host.runtimes.booted.settling import SERVE, Machine, declared
from tests.host.runtimes.booted.web_service import WEB, sh, until

pytestmark = [pytest.mark.system, pytest.mark.real]

SECRET = f"{WEB}.key"
KEY = '-----BEGIN KEY-----\nKEYBODY "$a" \\n\t%n\nB=c\n-----END KEY-----\n'
CHECK = 'test "$(printf %s "$KEY" | wc -l)" = 4'
WAIT = "trap 'exit 0' TERM; sleep inf & wait"
JOB = "hellas.web.nightly.job"


def release(
    machine: Machine, *, has_key: bool = True, command: tuple[str, ...] = SERVE, migration: str = CHECK
) -> Declaration:
    """Return a start-first server with two jobs that need the key. `nightly` then keeps running."""
    declaration = declared(
        machine,
        command=command,
        env_file={"KEY": TextWithHoles((SecretHole(SECRET),))} if has_key else {},
        plain={"update": "start-first", "stop": {"signal": "KILL"}},
    )
    spec = declaration.assignments[WEB]
    like = replace(spec.containers["web"], plain={"stop": {"signal": "KILL"}})
    jobs = {
        "migrate": JobSpec("release", "like", "web", replace(like, command=("sh", "-c", migration))),
        "nightly": JobSpec("every 24h", "like", "web", replace(like, command=("sh", "-c", WAIT))),
    }
    secret = SecretSpec(WEB, "value", {"type": "string", "lines": "many"}, "own", "start")
    spec = replace(spec, jobs=jobs if has_key else {})
    return replace(declaration, assignments={WEB: spec}, secrets={SECRET: secret})


def keys(machine: Machine) -> dict[str, str]:
    """Return the key of each running container, which its first process and `exec` must agree on."""
    found = {}
    for line in sh(machine, "podman ps --format='{{.Names}} {{.Pid}}'").splitlines():
        name, pid = line.split()
        found[name] = machine.bench.machine("podman", "exec", name, "sh", "-c", 'printf %s "$KEY"')
        assert found[name] in machine.bench.machine("cat", f"/proc/{pid}/environ")
    return found


def copies(machine: Machine) -> int:
    return len(sh(machine, "podman secret ls --quiet").split())


def serves_from(machine: Machine, slot: str, key: str) -> None:
    def has_settled() -> bool:
        found = machine.settle()
        assert not found["failed"]
        return WEB in found["works"] and "updating" not in found["conditions"]

    until(has_settled)
    assert keys(machine) == {f"hellas.web.web_{slot}": key}
    assert copies(machine) == bool(key)


def start_job(machine: Machine) -> None:
    sh(machine, f"systemctl start --no-block {JOB}")
    until(lambda: JOB in sh(machine, "podman ps --format={{.Names}}"))


@pytest.mark.parametrize("runtime", ["podman", "quadlet"])
def test_key_follows_its_readers_and_leaves_no_copy(request: pytest.FixtureRequest, runtime: str) -> None:
    machine = Machine(PodmanBench(request, runtime), {}, 1000, {SECRET: (1, KEY)})
    machine.settle(release(machine))
    serves_from(machine, "a", KEY)

    changed = KEY.replace("B=c", "B=d")
    machine.secrets[SECRET] = (2, changed)
    machine.settle(release(machine))
    serves_from(machine, "b", changed)

    start_job(machine)
    assert keys(machine)[JOB] == changed
    units = "/etc/systemd /etc/containers /run/systemd /usr/local/lib/systemd"
    assert not sh(machine, f"grep -rlsD skip 'KEY[B]ODY' {units} /proc/[0-9]*/cmdline", check=False)
    assert "KEYBODY" not in sh(machine, "journalctl --all --output=export | tr -cd '[:print:]'")

    sh(machine, f"systemctl stop {JOB}; systemctl reset-failed")
    assert copies(machine) == 1

    machine.settle(release(machine, command=("true",), migration=WAIT))
    until(lambda: "release-job" in sh(machine, "podman ps --format={{.Names}}"))
    sh(machine, "sync")
    machine.bench.reboot()  # a power cut, so the release job cannot remove its copy
    assert copies(machine)
    machine.settle(release(machine))
    serves_from(machine, "b", changed)

    machine.settle(release(machine, has_key=False, command=("false",)))
    machine.now += 1000  # past the candidate's deadline
    machine.until("conditions", who="rolled-back")
    until(lambda: copies(machine) == 1)
    assert keys(machine) == {"hellas.web.web_b": changed}

    machine.settle(release(machine, has_key=False))
    serves_from(machine, "a", "")

    machine.settle(release(machine))
    serves_from(machine, "b", changed)
    start_job(machine)
    machine.settle(replace(release(machine), assignments={}))
    assert not copies(machine) and JOB not in sh(machine, "podman ps --all --format={{.Names}}")

    sh(machine, f"echo x | podman secret create gitmesh-{'0' * 32} -; echo x | podman secret create other -")
    machine.python(
        "-c", "from gitmesh.host.runtimes.podman.leftover_secrets import *; remove_podman_secrets()"
    )
    assert sh(machine, "podman secret ls --format={{.Name}}") == "other"
