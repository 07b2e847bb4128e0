"""Describe this build of gitmesh: its source commit and its locked dependencies.

The build hook runs this file before gitmesh is installed, so it imports only the standard library.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

IMPORT_ROOT = Path(__file__).resolve().parent.parent
"""The checkout or site-packages directory. The paths below are relative to it, as in a wheel."""
LOCK_FILE = "gitmesh/requirements.lock"
COMMIT_FILE = "gitmesh/COMMIT"


def read_commit() -> str:
    """Return the source commit, followed by `-dirty` if files were edited, or `unknown`."""
    recorded = IMPORT_ROOT / COMMIT_FILE
    if recorded.is_file():
        return recorded.read_text("ascii").strip()
    if not (IMPORT_ROOT / ".git").exists():
        return "unknown"

    # In a git hook, these variables would select the hook's repository.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    describe = ["git", "describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"]
    try:
        described = subprocess.run(
            describe, cwd=IMPORT_ROOT, env=environment, capture_output=True, text=True, check=True
        )
    except (OSError, subprocess.CalledProcessError):
        return "unknown"
    return described.stdout.strip()
