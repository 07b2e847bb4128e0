"""A working tree is read with the line endings that git would commit."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.repo.git.tree import open_tree
from tests.cli.small_mesh import commit, git, write_mesh


@pytest.mark.parametrize(
    ("autocrlf", "attribute"),
    [
        ("true", ""),
        ("input", ""),
        ("false", ""),
        ("true", "-text"),
        ("false", "text=auto"),
        ("false", "eol=crlf"),
    ],
)
def test_files_beside_a_module_are_read_as_git_commits_them(
    tmp_path: Path, autocrlf: str, attribute: str
) -> None:
    commit(write_mesh(tmp_path, {"modules/app/was-lf": "a\n", "modules/app/was-crlf": "a\r\n"}))
    git(tmp_path, "config", "core.autocrlf", autocrlf)
    write_mesh(tmp_path, {f"modules/app/{name}": "a\r\nb\r\n" for name in ("was-lf", "was-crlf", "new")})
    write_mesh(tmp_path, {"modules/app/binary": "\0\r\n", ".gitattributes": f"* {attribute}\n"})
    lying = open_tree(tmp_path).files
    assert lying == open_tree(tmp_path, commit(tmp_path)).files
