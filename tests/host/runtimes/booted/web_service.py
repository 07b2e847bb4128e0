"""A web server on a booted machine, and the checks that run on it with both runtimes."""

from __future__ import annotations

import json
import time

from msgspec.structs import replace

from gitmesh.core.model.declaration import (
    AssignmentSpec,
    ContainerSpec,
    Declaration,
    JobSpec,
    PublishSpec,
)
from tests.host.runtimes.booted.full_declaration import ADDRESS, HOSTS, MESH, box, text
from tests.host.runtimes.booted.settling import SERVE, Machine

WEB, UNIT = "web@athens", "hellas.web.web.service"
PUBLIC = (PublishSpec("0.0.0.0", 8080, 8080, "tcp", "public"),)


def declared(machine: Machine, jobs=None, hosts=HOSTS, **more) -> Declaration:
    settings = {
        "command": SERVE,
        "files": {"/srv/index.html": text("hello\n")},
        "health": {"tcp": 8080},
        **more,
    }
    web = AssignmentSpec(
        "web_athens", containers={"web": box(machine.bench.image, **settings)}, jobs=jobs or {}
    )
    return Declaration(MESH, "hellas", "athens", ADDRESS, "/var/lib/mesh", hosts, {WEB: web})


def sh(machine: Machine, script: str, check: bool = True) -> str:
    return machine.bench.booted.shell(script, check=check).strip()


def container(machine: Machine) -> str:
    return sh(machine, "podman ps --quiet --filter=name=^hellas.web.web$")


def until(holds) -> None:
    end = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < end
        time.sleep(0.5)


def doctor(machine: Machine, check: str) -> dict:
    """Return one doctor finding. The declaration is passed in because the node has no bundle."""
    program = f"""
import json, sys
from gitmesh.core.model import codec
from gitmesh.core.model.declaration import Declaration
from gitmesh.host.doctor.machine_checks import CHECKS
class Patient:
    declaration = lambda _: codec.decode(Declaration, json.loads(sys.argv[1]))
(found,) = CHECKS[{check!r}](Patient())
print(json.dumps(codec.encode(found)))
"""
    return json.loads(machine.python("-c", program, json.dumps(list(machine.declared.values())[-1])))


def from_outside(machine: Machine, address: str = ADDRESS) -> bool:
    asked = ("curl", "--silent", "--max-time", "2", f"http://{address}:8080/")
    return machine.bench.booted.enclosure.run(*asked, check=False).said == "hello\n"


def check_manual_change_pauses(machine: Machine, word: str) -> None:
    machine.until("works", declared(machine))
    sh(machine, word)
    before = container(machine)
    machine.settle(declared(machine, env={"NEW": "1"}))
    machine.now += 1000
    found = machine.settle()
    assert container(machine) == before and not found["failing"] and not found["failed"]
    assert list(found["conditions"]) == ["assignment-paused"]
    sh(machine, found["paused"][WEB].rpartition(": ")[2])
    found = machine.until("works")
    assert not found["paused"] and sh(machine, "podman exec hellas.web.web sh -c 'echo $NEW'") == "1"


def check_init_jobs_rerun(machine: Machine) -> None:
    def job(name: str, **plain: list[str]) -> JobSpec:
        script = f"echo {name} >> /tmp/ran; test ! -e /tmp/broken"
        return JobSpec("init", "host", None, ContainerSpec("", command=("sh", "-c", script), plain=plain))

    def ran() -> list[str]:
        return sh(machine, "cat /tmp/ran; : > /tmp/ran").split()

    def crash() -> None:
        sh(machine, f"podman kill hellas.web.web; until {state} | grep -q auto-restart; do sleep 0.1; done")

    state, db = f"systemctl show --value -pSubState {UNIT}", "podman ps -q --filter=name=hellas.web.db"
    jobs = {"early": job("early"), "late": job("late", after=["db"])}
    both = declared(machine, jobs, env={"MADE": "anew, whatever ran before"})
    its = both.assignments[WEB]
    its = replace(its, containers={**its.containers, "db": its.containers["web"]})
    machine.until("works", replace(both, assignments={WEB: its}))
    assert ran() == ["early", "late"], "once for all that a pull starts"
    sibling = sh(machine, db)
    sh(machine, f"systemctl restart {UNIT}")
    assert ran() == ["early", "late"]
    crash()
    until(lambda: sh(machine, state) == "running")
    assert ran() == []
    crash()
    sh(machine, f"systemctl stop {UNIT} && systemctl daemon-reload")
    assert WEB in machine.settle()["paused"]
    sh(machine, f"systemctl start {UNIT}")
    assert ran() == ["early", "late"] and sh(machine, db) == sibling
    sh(machine, f"systemctl restart {UNIT} hellas.web.db")
    assert ran() == ["early", "late"], "once for all that are restarted together"
    sh(machine, f"touch /tmp/broken && ! systemctl restart {UNIT}")
    assert not container(machine) and sh(machine, db)
    sh(machine, "rm /tmp/broken")
    until(lambda: sh(machine, state) == "running")
    assert not machine.until("works")["jobs"]
