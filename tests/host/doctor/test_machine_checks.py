"""Doctor's machine checks, against output recorded from systemd 252 and podman 4.3."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from gitmesh.cli.output import pull_output
from gitmesh.host.doctor import machine_checks
from gitmesh.host.doctor.examine import DoctorContext, Verdict, examine, problem_finding
from gitmesh.host.doctor.machine_checks import CHECKS, with_usable_command
from gitmesh.host.node.enrolment import install_units
from gitmesh.host.node.home import SERVICE, TIMER, UNITS
from gitmesh.host.pull.pull_result import PullResult
from gitmesh.host.runtimes.podman import state as podman_state
from tests.host.settled_mesh import copy_of
from tests.world import World

pytestmark = pytest.mark.integration

WHEN = "Thu 2026-12-17 06:45:48 UTC"
TIMER_PROPERTIES = f"LastTriggerUSec={WHEN}\nLoadState=loaded\nActiveState=active\nUnitFileState=enabled"
SERVICE_PROPERTIES = f"Result=success\nExecMainExitTimestamp={WHEN}\nExecMainStatus=0"
NO_TIMER = "LastTriggerUSec=\nLoadState=not-found\nActiveState=inactive\nUnitFileState="


class Machine:
    """The node athens, with fake system programs."""

    def __init__(self, world: World, programs: Path) -> None:
        self.patient = DoctorContext(world.root("athens"), world.now)
        self.programs = programs
        self.says("timedatectl", "yes")
        self.says("podman", "4.3.1")
        self.says("journalctl", "gitea@athens: failed: why")
        self.systemd()

    def says(self, program: str, *answers: str, code: int = 0) -> None:
        """Install a fake program with fixed output and exit code."""
        path = self.programs / program
        path.write_text(f"#!/bin/sh\ncat <<'END'\n{''.join(answers)}\nEND\nexit {code}\n")
        path.chmod(0o755)

    def systemd(
        self, timer: str = TIMER_PROPERTIES, service: str = SERVICE_PROPERTIES, failed: str = ""
    ) -> None:
        """Set systemctl's output for the timer, the service and the list of failed units."""
        answers = {f"show\\ {TIMER}*": timer, f"show\\ {SERVICE}*": service, "list-units*": failed}
        cases = "".join(f"{key}) cat <<'END'\n{text}\nEND\n;;\n" for key, text in answers.items())
        (self.programs / "systemctl").write_text(f'#!/bin/sh\ncase "$*" in\n{cases}esac\n')
        (self.programs / "systemctl").chmod(0o755)

    def found(self, *subjects: str) -> dict[str, tuple[str, str, str]]:
        """Return the verdict, message and fix command of each problem, by subject."""
        return {
            each.subject: (str(each.verdict), each.message, each.command)
            for each in examine(self.patient, {name: CHECKS[name] for name in subjects or CHECKS})
            if each.verdict is not Verdict.OK
        }


@pytest.fixture
def machine(settled: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    world = copy_of(settled, tmp_path / "world")
    install_units(world.root("athens"))
    programs = tmp_path / "bin"
    programs.mkdir()
    monkeypatch.setattr(podman_state, "list_containers", lambda mesh: ())
    monkeypatch.setattr(podman_state, "has_name_server", lambda: True)
    monkeypatch.setenv("PATH", f"{programs}:/usr/bin:/bin")
    return Machine(world, programs)


def test_healthy_machine_has_no_findings(machine: Machine) -> None:
    assert machine.found("time", "timer", "units", "podman") == {}


@pytest.mark.parametrize(
    ("timer", "said", "command"),
    [
        (
            NO_TIMER,
            "gitmesh.timer is not installed, so pulls do not run automatically",
            "sudo gitmesh enrol --timer",
        ),
        (
            TIMER_PROPERTIES.replace("=active", "=inactive").replace("enabled", "disabled"),
            "gitmesh.timer is inactive and disabled",
            "sudo systemctl enable --now gitmesh.timer",
        ),
    ],
)
def test_missing_or_inactive_timer_is_reported(machine: Machine, timer: str, said: str, command: str) -> None:
    machine.systemd(timer=timer)
    assert machine.found("timer") == {"timer": ("wrong", said, command)}


def test_missing_systemd_is_reported(machine: Machine) -> None:
    machine.says("systemctl", code=1)
    machine.says("timedatectl", code=1)
    found = machine.found("time", "timer", "units")
    assert {subject: each[0] for subject, each in found.items()} == {"time": "doubtful", "timer": "wrong"}


@pytest.mark.parametrize(
    ("result", "status", "verdict"), [("exit-code", "1", "wrong"), ("success", "75", "doubtful")]
)
def test_last_pull_exit_status_is_reported(machine: Machine, result: str, status: str, verdict: str) -> None:
    output = SERVICE_PROPERTIES.replace("success", result).replace("Status=0", f"Status={status}")
    machine.systemd(service=output)
    found = machine.found("timer")["last pull"]
    assert found[0] == verdict and f"exit code {status}" in found[1]
    assert found[2] == "journalctl -t gitmesh -n 20"
    assert found[1].endswith(": gitea@athens: failed: why") == (verdict == "wrong")


def test_enforcing_selinux_is_reported(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine_checks, "SELINUX", tmp_path / "enforce")
    assert machine.found("SELinux") == {}
    (tmp_path / "enforce").write_text("1")
    assert "designed for Debian" in machine.found("SELinux")["SELinux"][1]


@pytest.mark.parametrize(("version", "isolates"), [("1.14.0", False), ("2.0.1", True), ("2.1.0", False)])
def test_netavark_that_isolates_published_ports_is_reported(
    machine: Machine, version: str, isolates: bool
) -> None:
    script = f'#!/bin/sh\ntest "$1" = info && echo netavark {version} || echo 6.0.0\n'
    (machine.programs / "podman").write_text(script)
    assert ("netavark" in machine.found("podman")) == isolates


def test_missing_openssl_is_reported(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(machine.programs))
    verdict, message, command = machine.found("boot")["boot"]
    assert verdict == "doubtful" and "secrets" in message and command == "sudo apt-get install openssl"
    machine.says("openssl")
    assert machine.found("boot") == {}


def test_only_failed_mesh_units_are_reported(machine: Machine) -> None:
    machine.systemd(
        failed="hellas.gitea.web.service loaded failed failed gitea\n"
        "run-u15.service          loaded failed failed /usr/bin/date -s 2020-01-01"
    )
    unit = "hellas.gitea.web.service"
    assert machine.found("units") == {"units": ("wrong", f"{unit} failed", f"journalctl -u {unit} -n 20")}


def test_units_from_another_gitmesh_version_are_reported(machine: Machine) -> None:
    path = machine.patient.root / UNITS / SERVICE
    text = path.read_text()
    path.write_text(text.replace("SuccessExitStatus=75\n", ""))
    assert machine.found("timer")["timer"][2] == "sudo gitmesh enrol --timer"
    program = text.split("ExecStart=")[1].split(" pull ")[0]
    path.write_text(text.replace(program, "/opt/gitmesh/9.0.0/bin/gitmesh"))
    assert machine.found("timer")["timer"][2] == "/opt/gitmesh/9.0.0/bin/gitmesh doctor"


def test_old_broken_or_missing_podman_is_reported(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    machine.says("podman", "3.0.1")
    assert machine.found("podman")["podman"][1] == "3.0.1 is too old; 4.3 or later is required"
    machine.says("podman", code=125)
    assert machine.found("podman")["podman"][2] == "podman version"
    (machine.programs / "podman").unlink()
    monkeypatch.setenv("PATH", str(machine.programs))
    assert machine.found("podman")["podman"][2] == "apt-get install podman"


def test_missing_cgroup_controller_is_reported(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine_checks, "CGROUP", tmp_path)
    (tmp_path / "cgroup.controllers").write_text("cpuset cpu io pids\n")
    assert "no cgroup controller for memory" in machine.found("limits")["limits"][1]
    monkeypatch.setattr(machine_checks, "PI_CMDLINE", tmp_path / "cmdline.txt")
    machine_checks.PI_CMDLINE.touch()
    assert str(machine_checks.PI_CMDLINE) in machine.found("limits")["limits"][2]
    (tmp_path / "cgroup.controllers").write_text("cpuset cpu io memory pids\n")
    assert machine.found("limits") == {}


def test_wrong_address_and_host_names_are_reported(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    declaration = machine.patient.declaration()
    assert declaration is not None
    mine = replace(
        declaration, address="127.0.0.1", hosts={"localhost": "127.0.0.1", "no.invalid": "10.7.0.9"}
    )
    monkeypatch.setattr(DoctorContext, "declaration", lambda _: mine)
    assert machine.found("address") == {}
    other = replace(mine, address="192.0.2.1", hosts={"localhost": "192.0.2.9"})
    monkeypatch.setattr(DoctorContext, "declaration", lambda _: other)
    found = machine.found("address")
    assert found["address"][0] == "wrong" and found["address"][1].startswith("192.0.2.1 is not an address")
    assert found["names"][0] == "doubtful" and found["names"][2] == "getent hosts localhost"


def test_manual_pull_supersedes_only_earlier_failures(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_timed_pull() -> None:
        failed = SERVICE_PROPERTIES.replace("success", "exit-code")
        machine.systemd(service=f"{failed}\nExecMainExitTimestampMonotonic={time.monotonic_ns() // 1000}")

    monkeypatch.setattr("gitmesh.host.pull.manual_pull.has_systemd", lambda _: True)
    fail_timed_pull()
    pull_output.print_pull(machine.patient.root, PullResult("athens"), "text", 0)
    assert machine.found("timer") == {}
    fail_timed_pull()
    assert machine.found("timer")["last pull"][0] == "wrong"


def test_fixes_omit_sudo_if_it_is_not_installed(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    finding = problem_finding("firewall", "blocks", "sudo ufw allow 53 && echo x | sudo tee /etc/sudo x")
    monkeypatch.setenv("PATH", str(machine.programs))
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert with_usable_command(finding).command == "ufw allow 53 && echo x | tee /etc/sudo x"
    machine.says("sudo")
    assert with_usable_command(finding) == finding
