"""Run upstream sops with an age key, independently of gitmesh."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from tests.real import PROJECT, require


def plain_sops(
    *arguments: str, key: Path, said: bytes | None = None, folder: Path | None = None, **environment: str
) -> subprocess.CompletedProcess[bytes]:
    """Run sops in `folder`, with `said` as standard input."""
    path = f"{os.environ.get('PATH', os.defpath)}:{PROJECT}/.venv/forge/bin"
    program = shutil.which("sops", path=path)
    require(program, "there is no sops: conda-forge has it as go-sops")
    return subprocess.run(
        [str(program), *arguments],
        input=said,
        cwd=folder,
        env={"SOPS_AGE_KEY_FILE": str(key), **environment},
        capture_output=True,
        check=False,
    )
