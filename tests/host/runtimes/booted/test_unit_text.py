"""Arguments and variables pass unchanged through real systemd and the Quadlet generator."""

from __future__ import annotations

import os
import subprocess
from base64 import b64decode
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from gitmesh.core.model.file_formats import has_line_break_or_control
from gitmesh.host.runtimes.run_options import PodmanOptions
from gitmesh.host.runtimes.unit_text import quote_command
from gitmesh.host.runtimes.units import Unit, UnitKind, render_quadlet
from tests.lab.lab import lab
from tests.lab.machine import Machine
from tests.lab.quadlet import quadlet as generator

# systemd refuses a unit that contains a Unicode noncharacter, such as U+FFFE. Those are in category Cn.
_ANY = st.characters(exclude_characters="\0", exclude_categories=["Cs", "Cn"])
_WORDS = st.text(st.sampled_from("%$\\\"' \t\n;#{}()=~*`h") | _ANY, max_size=12)
_COMMANDS = st.lists(st.lists(_WORDS, min_size=1, max_size=8), min_size=15, max_size=25)
_FEW = settings(
    max_examples=5,
    deadline=None,
    phases=[Phase.explicit, Phase.generate],
    suppress_health_check=list(HealthCheck),
)
"""Few examples with many commands each, because every example reloads systemd."""
_DUMP = """\
#!/bin/sh
name=$1
shift
printf '%s\\0' "$@" > "/run/said/$name"
"""


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    with lab(tmp_path_factory.mktemp("text") / "lab", {"athens": 11}) as booted:
        booted["athens"].write("usr/local/bin/dump", _DUMP)
        booted["athens"].run("chmod", "755", "/usr/local/bin/dump")
        yield booted["athens"]


def received_arguments(machine: Machine, services: list[str]) -> list[list[str]]:
    """Start the services and return the arguments that the program DUMP receives from each."""
    names = [f"said{number:03}" for number in range(len(services))]
    for name, lines in zip(names, services, strict=True):
        text = lines.replace("DUMP", "/usr/local/bin/dump %N")
        machine.write(f"etc/systemd/system/{name}.service", f"[Service]\nType=oneshot\n{text}\n")
    started = " ".join(f"{each}.service" for each in names)
    machine.shell(f"rm -rf /run/said; mkdir /run/said; systemctl daemon-reload; systemctl start {started}")
    output = machine.shell("cd /run/said; for each in *; do base64 --wrap=0 $each; echo; done")
    return [b64decode(line).decode().split("\0")[:-1] for line in output.splitlines()]


@pytest.mark.real
def test_c119_every_argument_arrives_through_systemd(machine: Machine) -> None:
    @_FEW
    @given(_COMMANDS)
    def holds(commands: list[list[str]]) -> None:
        assert (
            received_arguments(machine, [f"ExecStart=DUMP {quote_command(each)}" for each in commands])
            == commands
        )

    holds()


@pytest.mark.real
def test_c119_every_argument_and_variable_arrives_through_quadlet(machine: Machine, tmp_path: Path) -> None:
    @_FEW
    @given(_COMMANDS)
    def holds(commands: list[list[str]]) -> None:
        # `fill` guarantees that environment variables contain no line breaks.
        variables = ["X=" if has_line_break_or_control(each[0]) else f"X={each[0]}" for each in commands]
        made = [
            PodmanOptions((("env", variable),), "a.b/c:1", tuple(command))
            for variable, command in zip(variables, commands, strict=True)
        ]
        said_of = zip(
            received_arguments(machine, generated(tmp_path, made)), variables, commands, strict=True
        )
        for said, variable, command in said_of:
            assert said[said.index("--env") + 1] == variable
            assert said[said.index("a.b/c:1") + 1 :] == command

    holds()


def generated(folder: Path, made: list[PodmanOptions]) -> list[str]:
    """Run the Quadlet generator and return each service's command lines, with DUMP for podman."""
    for number, options in enumerate(made):
        unit = Unit(
            UnitKind.CONTAINER,
            f"x{number:03}",
            "x",
            root_only=False,
            unit=(),
            service=(),
            podman_options=options,
        )
        path, text = render_quadlet(unit)
        (folder / Path(path).name).write_text(text)
    environment = {**os.environ, "QUADLET_UNIT_DIRS": str(folder)}
    done = subprocess.run([generator(), "-dryrun"], env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    for each in folder.iterdir():
        each.unlink()
    found = []
    for unit_text in done.stdout.split("---x")[1:]:
        lines = unit_text.split("\n")
        kept = [
            line for line in lines if line.startswith(("ExecStart=", "Environment=ARG", 'Environment="ARG'))
        ]
        found.append("\n".join(kept).replace("/usr/bin/podman", "DUMP"))
    return found
