"""Prompts of editing commands on a real terminal."""

from __future__ import annotations

import os
import pty
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.cli.small_mesh import FILES, SECOND_POSTGRES, write_mesh
from tests.real import PROJECT

GITEA = "assignments/athens/gitea.yaml"
SOURCE = str(PROJECT)


def run_on_terminal(folder: Path, *arguments: str, question: bytes, given: bytes) -> tuple[int, str]:
    """Run gitmesh on a pseudo-terminal, answer `question` with `given`, and return (code, output)."""
    ours, theirs = pty.openpty()
    running = subprocess.Popen(
        [sys.executable, "-m", "gitmesh", *arguments], cwd=folder, env={**os.environ, "PYTHONPATH": SOURCE},
        stdin=theirs, stdout=theirs, stderr=theirs, start_new_session=True,
    )  # fmt: skip
    os.close(theirs)
    said, typed = b"", False
    with suppress(OSError):  # the child closed the terminal
        while part := os.read(ours, 4096):
            said += part
            if question in said and not typed:
                typed = os.write(ours, given) > 0
    os.close(ours)
    assert typed, said.decode()
    return running.wait(timeout=30), said.decode()


@pytest.fixture
def mesh(tmp_path: Path) -> Path:
    return write_mesh(tmp_path, FILES | SECOND_POSTGRES)


@pytest.mark.rule("B4")
def test_provider_is_chosen_by_number(mesh: Path) -> None:
    code, said = run_on_terminal(mesh, "assign", "gitea", "athens", question=b"Number", given=b"2\n")
    assert code == 0, said
    assert "database: postgres@delphi" in (mesh / GITEA).read_text()
