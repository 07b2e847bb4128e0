"""An editing command loads each file once, however often it inspects its edit."""

from collections import Counter

import pytest

from gitmesh.repo.yaml import document
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import commit, write_mesh


@pytest.mark.parametrize(
    "command",
    [
        "set gitea@athens title Forge",
        "pin gitea@athens database postgres@sparta",
        "move gitea@athens delphi",
        "remove gitea@athens",
    ],
)
def test_unchanged_files_are_parsed_once(command, tmp_path, monkeypatch) -> None:
    commit(write_mesh(tmp_path))
    parsed, read = Counter(), document.read

    def counting(file, blob):
        parsed[file] += 1
        return read(file, blob)

    monkeypatch.setenv("GITMESH_CACHE", "off")
    monkeypatch.setattr(document, "read", counting)
    result = gitmesh(*command.split(), "--repo", tmp_path)
    assert result.exit_code == 0, result.output
    assert {count for file, count in parsed.items() if file.startswith(("nodes/", "modules/"))} == {1}
