"""Wrappers that let pip, shells and git hooks run the gitmesh under test."""

from __future__ import annotations

import sys
import zipfile
from pathlib import Path

from gitmesh.app.keys.first_keys import CONTROLLER_KEY
from tests.real import NO_SITES, PROJECT
from tests.world import World, git

_RUN = f"""\
import os, sys
def main():
    path = os.pathsep.join(each for each in ({str(PROJECT)!r}, os.environ.get("PYTHONPATH")) if each)
    os.environ["PYTHONPATH"] = path
    os.execv({sys.executable!r}, [{sys.executable!r}, "-m", "gitmesh", *sys.argv[1:]])
"""


def write_wheel(folder: Path) -> Path:
    """Write a wheel without dependencies that runs this checkout, and return its path."""
    made = folder / "gitmesh-0-py3-none-any.whl"
    inside = {
        "run_gitmesh.py": _RUN,
        "gitmesh-0.dist-info/METADATA": "Metadata-Version: 2.1\nName: gitmesh\nVersion: 0\n",
        "gitmesh-0.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "gitmesh-0.dist-info/entry_points.txt": "[console_scripts]\ngitmesh = run_gitmesh:main\n",
    }
    inside["gitmesh-0.dist-info/RECORD"] = "".join(f"{name},,\n" for name in inside)
    with zipfile.ZipFile(made, "w") as archive:
        for name, text in inside.items():
            archive.writestr(name, text)
    return made


def write_launcher(folder: Path) -> Path:
    """Write a `gitmesh` script that runs this checkout, and return its path."""
    made = folder / "gitmesh"
    made.write_text(
        f"#!/bin/sh\nPYTHONPATH='{PROJECT}:{NO_SITES}' exec '{sys.executable}' -m gitmesh \"$@\"\n"
    )
    made.chmod(0o755)
    return made


def install_hooks(world: World, folder: Path) -> None:
    """Make origin check and deploy pushes, using a launcher in `folder`."""
    for key, value in {
        "core.hooksPath": str(PROJECT / "hooks"),
        "gitmesh.program": str(write_launcher(folder)),
        "gitmesh.key": str(world.root("delphi") / CONTROLLER_KEY),
    }.items():
        git(world.bare, "config", key, value)
