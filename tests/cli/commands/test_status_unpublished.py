"""`status` names the edits that only this clone has."""

import json

import pytest

from gitmesh.app.status.local_edits import find_local_edits
from tests.cli.mesh_setup import gitmesh
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]
GITEA = "assignments/athens/gitea.yaml"


def edits(world):
    found = find_local_edits(world.mesh, "1" * 40)
    return found and (found.edits, len(found.commits))


def test_edits_are_named_until_they_are_pushed(world, monkeypatch):
    def status(*words):
        return gitmesh("status", "--repo", world.mesh, *words)

    monkeypatch.setattr("time.time", lambda: world.now)
    world.deploy()
    for stray in (f"{GITEA}~", "modules/gitea/module.yaml.bak", "modules/gitea/.env", "notes/nodes.yaml"):
        world.write(stray, "a: 1\n")
    clean = status("--format=json")
    assert "unpublished" not in json.loads(clean.stdout)

    world.edit(GITEA, ["stopped"], True)
    git(world.mesh, "commit", "-qam", "Work in progress")
    (world.mesh / "assignments/delphi/caddy.yaml").unlink()
    world.write("assignments/sparta/caddy.yaml", "")
    world.edit("nodes/sparta.yaml", ["state"], "revoked")
    expected = ["stop gitea@athens", "remove caddy@delphi", "add caddy@sparta", "revoke the node sparta"]
    done, text = status("--format=json"), status().stdout
    found = json.loads(done.stdout)["unpublished"]
    assert (found["edits"], len(found["commits"]), done.exit_code) == (expected, 1, clean.exit_code)
    assert expected[0] in text and found["command"] in text and found["command"].endswith("sync --commit")
    world.commit_push()
    assert edits(world) is None


def test_only_unpublished_mesh_files_count(world):
    world.write("README.md", "notes\n")
    git(world.mesh, "commit", "-qam", "Notes")
    assert edits(world) is None
    git(world.mesh, "switch", "-qc", "topic")
    world.edit(GITEA, ["values", "env.A"], "1")
    git(world.mesh, "commit", "-qam", "Configure")
    assert edits(world) == (["change gitea@athens"], 2)
    git(world.mesh, "switch", "-q", "main")
    git(world.mesh, "merge", "--squash", "topic")
    world.commit_push()
    git(world.mesh, "switch", "-q", "topic")
    assert edits(world) is None
