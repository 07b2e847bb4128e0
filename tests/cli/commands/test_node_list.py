"""`gitmesh node list`, and the tables in a real terminal."""

from __future__ import annotations

import os
import pty
import subprocess
import sys
import termios
from contextlib import suppress

import click
import pytest

from gitmesh.app.remote.access import ssh_prefix_lookup
from gitmesh.app.workspace.demo_clone import DEMO_MARKER
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import MeshSetup, gitmesh

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> MeshSetup:
    """A mesh in which only delphi has reported."""
    mesh = MeshSetup.enrolled(tmp_path_factory.mktemp("nodes"))
    mesh.deploy()
    mesh.pull("delphi")
    return mesh


def run_in_terminal(mesh: MeshSetup, command: str, no_colour: str) -> str:
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, 80))
    environment = os.environ | {"TERM": "xterm", "COLUMNS": "", "NO_COLOR": no_colour}
    arguments = [sys.executable, "-m", "gitmesh", *command.split(), "--repo", mesh.mesh]
    output = b""
    with subprocess.Popen(arguments, stdout=theirs, env=environment) as process:
        os.close(theirs)
        with suppress(OSError):  # Linux reports a closed terminal as EIO
            while chunk := os.read(ours, 4096):
                output += chunk
    os.close(ours)
    assert process.returncode == 0
    return output.decode()


def test_json_has_figures_only_for_nodes_that_reported(mesh: MeshSetup) -> None:
    listed = validated_json("node-list", gitmesh("node", "list", "--repo", mesh.mesh, "--format=json"))
    athens, delphi, _ = listed["nodes"]
    assert (athens["state"], athens["age"], athens["capacity"]) == ("waiting", None, None)
    assert (delphi["state"], delphi["capacity"]["cpus"]) == ("healthy", os.cpu_count())


def test_status_notes_that_backups_are_off(mesh: MeshSetup) -> None:
    done = mesh.status()
    assert done.exit_code == 0 and "gitmesh backup enable" in done.stdout


@pytest.mark.parametrize(
    ("command", "no_colour"), [("node list", ""), ("list", ""), ("status", ""), ("list", "1"), ("add", "1")]
)
@pytest.mark.system(except_for=["node list-"])
def test_output_fits_the_terminal(mesh: MeshSetup, command: str, no_colour: str) -> None:
    output = run_in_terminal(mesh, command, no_colour)
    assert max(map(len, click.unstyle(output).splitlines())) <= 80
    assert (click.style("healthy", fg="green") in output) == (not no_colour)


def test_pipe_gets_one_line_per_row(mesh: MeshSetup, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "20")
    lines = gitmesh("node", "list", "--repo", mesh.mesh).stdout.splitlines()
    assert [line.split()[0] for line in lines] == ["NODE", "athens", "delphi", "sparta"]


def test_the_demo_suggests_no_backups_alerts_or_ssh(mesh: MeshSetup) -> None:
    hints = ("backup enable", "add alerts", "ssh ")

    def suggested() -> list[str]:
        text = gitmesh("status", "--repo", mesh.mesh).stdout + ssh_prefix_lookup(mesh.mesh)("athens")
        return [each for each in hints if each in text]

    assert suggested() == list(hints)
    (mesh.mesh / DEMO_MARKER).touch()
    assert suggested() == []
