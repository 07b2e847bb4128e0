"""Prompts of editing commands on a real terminal."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.small_mesh import FILES, SECOND_POSTGRES, write_mesh
from tests.cli.terminal import run_on_terminal

GITEA = "assignments/athens/gitea.yaml"


@pytest.fixture
def mesh(tmp_path: Path) -> Path:
    return write_mesh(tmp_path, FILES | SECOND_POSTGRES)


@pytest.mark.rule("B4")
def test_provider_is_chosen_by_number(mesh: Path) -> None:
    code, said = run_on_terminal(mesh, "assign", "gitea", "athens", question=b"Number", given=b"2\n")
    assert code == 0, said
    assert "database: postgres@delphi" in (mesh / GITEA).read_text()
