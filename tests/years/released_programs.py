"""Run the program of the previous release, taken from this repository's history."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.real import PROJECT, require
from tests.wheel import uv

REVISIONS = {
    "0.7.0": "e445845a2",
}
PREVIOUS = list(REVISIONS)[-1]
_NAMING_THE_CANARY = ("tests", "docs/development", "CONTRIBUTING.md")


def install_release(release: str, target: Path) -> None:
    """Install a release into a folder for PYTHONPATH, with the metadata that it needs to set up nodes."""
    with TemporaryDirectory() as source:
        _extract_source(release, Path(source))
        options = ("--offline", "--no-cache", "--no-deps", "--no-build-isolation", "--python", sys.executable)
        uv("pip", "install", *options, "--target", target, source)


def _extract_source(release: str, folder: Path, *paths: str) -> None:
    archive = subprocess.run(["git", "archive", REVISIONS[release], *paths], cwd=PROJECT, capture_output=True)
    require(archive.returncode == 0, f"this clone lacks release {release} (git fetch --unshallow)")
    subprocess.run(["tar", "-x"], cwd=folder, input=archive.stdout, check=True)


@dataclass(frozen=True)
class ReleasedProgram:
    """The source tree of a release, which runs with the installed dependencies."""

    folder: Path

    @classmethod
    def extract(cls, release: str, folder: Path) -> ReleasedProgram:
        _extract_source(release, folder, *(f":(exclude){each}" for each in _NAMING_THE_CANARY))
        program = cls(folder)
        assert program.run("--version").stdout.split() == ["gitmesh", release]
        return program

    def run(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-P", "-m", "gitmesh", *arguments]
        environment = {**os.environ, "PYTHONPATH": str(self.folder)}
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True)
