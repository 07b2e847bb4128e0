"""Commands that contact origin use `--credentials` or the user's git credential helpers."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.repo.git import transport
from gitmesh.repo.git.run import Access
from tests.cli.mesh_setup import MeshSetup, gitmesh

COMMANDS = {
    "deploy": ("deploy", "--root", "ROOT"),
    "status": ("status", "--repo", "MESH"),
    "audit": ("audit", "--repo", "MESH"),
    "approve": ("approve", "--repo", "MESH", "--key", "KEY"),
    "accept": ("node", "accept", "athens", "--repo", "MESH", "--fingerprint", "x"),
    "reveal": ("reveal", "gitea@athens.database", "--open", "--key", "KEY", "--stdout", "--repo", "MESH"),
}


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> MeshSetup:
    return MeshSetup.enrolled(tmp_path_factory.mktemp("begun"))


@pytest.mark.integration
@pytest.mark.rule("C10")
@pytest.mark.parametrize("command", COMMANDS)
def test_credentials_are_passed_to_git(
    command: str, mesh: MeshSetup, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen: list[Access] = []

    def run(*given: object) -> subprocess.CompletedProcess[str]:
        seen.extend(each for each in given if isinstance(each, Access))
        return subprocess.CompletedProcess([], 128, "", "fatal: Authentication failed")

    monkeypatch.setattr(transport, "run_git", run)
    credentials = mesh.folder / "credentials"
    credentials.write_text("")
    key = mesh.root("delphi") / ROOT_KEY
    places = {"ROOT": mesh.root("delphi"), "MESH": mesh.mesh, "KEY": key}
    words: Sequence[str | Path] = [places.get(each, each) for each in COMMANDS[command]]
    for more in ([], ["--credentials", credentials]):
        seen.clear()
        done = gitmesh(*words, *more)
        assert "Authentication failed" in f"{done.output}{done.exception}", done.output
        assert {(each.credentials, each.helpers is not None) for each in seen} == {
            (credentials if more else None, True)
        }
