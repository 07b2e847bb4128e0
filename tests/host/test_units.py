"""The pull service and timer, checked with systemd-analyze."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from gitmesh.host.node.enrolment import SERVICE, TIMER, UNITS, enable_units, install_units
from tests.real import require

MOST = 79
"""systemd's exposure score, in tenths. The unit explains each remaining exposure."""


@pytest.fixture
def units(tmp_path: Path) -> Path:
    """Install both units and return their directory."""
    require(shutil.which("systemd-analyze"), "systemd-analyze is not here")
    assert [each.name for each in install_units(tmp_path)] == [SERVICE, TIMER]
    return tmp_path / UNITS


def said_of_ours(done: subprocess.CompletedProcess[str]) -> list[str]:
    """Return the warnings about gitmesh units, ignoring the host's other units."""
    return [line for line in done.stderr.splitlines() if "gitmesh" in line]


def analyze(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["systemd-analyze", *arguments, *["--man=no"] * (arguments[0] == "verify")],
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.real
def test_systemd_finds_nothing_to_say_of_them(units: Path) -> None:
    done = analyze("verify", units / SERVICE, units / TIMER)
    assert (done.returncode, said_of_ours(done)) == (0, [])


@pytest.mark.real
def test_it_is_closed_as_far_as_it_is_said_to_be(units: Path) -> None:
    def exposed(most: int) -> int:
        return analyze("security", "--offline=yes", f"--threshold={most}", units / SERVICE).returncode

    assert exposed(MOST) == 0
    assert exposed(MOST - 1) == 1, "it is closed further than the test says"


@pytest.mark.real
def test_a_second_time_writes_nothing(units: Path) -> None:
    assert install_units(units.parents[2]) == []


@pytest.mark.real
@pytest.mark.parametrize("name", ["gitmesh", "100% sure", "a$b"])
def test_it_runs_the_gitmesh_that_wrote_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    require(shutil.which("systemd-analyze"), "systemd-analyze is not here")
    folder = tmp_path / name / "bin"
    folder.mkdir(parents=True)
    for program in ("python", "gitmesh"):
        (folder / program).write_text("#!/bin/sh\n")
        (folder / program).chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(folder / "python"))
    install_units(tmp_path)
    # The error for a non-executable program shows how systemd parsed the path.
    assert said_of_ours(analyze("verify", tmp_path / UNITS / SERVICE)) == []
    (folder / "gitmesh").chmod(0o644)
    assert f"{folder}/gitmesh is not executable" in analyze("verify", tmp_path / UNITS / SERVICE).stderr


def test_below_another_root_nothing_is_started(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Path, "is_dir", lambda _: True)  # as if systemd ran here
    assert not enable_units(tmp_path)
