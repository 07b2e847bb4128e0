"""Run the programs of earlier releases, taken from this repository's history."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from tests.real import PROJECT, require

REVISIONS = {"0.1.0": "29ae010", "0.2.0": "6998c264", "0.3.0": "dae95ed7"}


@dataclass(frozen=True)
class ReleasedProgram:
    """The source tree of a release, which runs with the installed dependencies."""

    folder: Path

    @classmethod
    def extract(cls, release: str, folder: Path) -> ReleasedProgram:
        require(find_spec("ryaml"), "releases before 0.4.0 need ryaml")
        command = ["git", "archive", REVISIONS[release], "gitmesh", "schemas", "mesh-repo-template"]
        archive = subprocess.run(command, cwd=PROJECT, capture_output=True)
        require(archive.returncode == 0, f"this clone lacks release {release} (git fetch --unshallow)")
        subprocess.run(["tar", "-x"], cwd=folder, input=archive.stdout, check=True)
        program = cls(folder)
        assert program.run("--version").stdout.split() == ["gitmesh", release]
        return program

    def run(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-P", "-m", "gitmesh", *arguments]
        environment = {**os.environ, "PYTHONPATH": str(self.folder)}
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True)
