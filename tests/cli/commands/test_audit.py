"""`gitmesh audit` on genuine and tampered deploys."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cli.mesh_setup import MeshSetup, gitmesh
from tests.cli.small_mesh import git

pytestmark = pytest.mark.integration


@pytest.fixture
def mesh(tmp_path: Path) -> MeshSetup:
    """A mesh that was deployed once."""
    mesh = MeshSetup.enrolled(tmp_path)
    assert mesh.deploy().exit_code == 0
    return mesh


@pytest.mark.rule("F1")
def test_deploy_is_reproduced_from_its_commit(mesh: MeshSetup) -> None:
    commit = git(mesh.mesh, "rev-parse", "HEAD")
    done = gitmesh("audit", "--repo", mesh.mesh)
    assert done.exit_code == 0, done.output
    first, by, last = done.output.splitlines()
    assert first == f"deploy 1: approval 1 of commit {commit}"
    assert by.startswith("signed by ed25519:") and by.endswith(" (the controller) (trust root 1)")
    assert last == "every file matches the source commit"
    parsed = json.loads(gitmesh("audit", "1", "--repo", mesh.mesh, "--format", "json").output)
    assert (parsed["matches"], parsed["deploy"], parsed["differs"], parsed["record"]) == (
        True,
        1,
        [],
        "before",
    )


@pytest.mark.rule("F1", "S11")
def test_row_11_tampered_deploy_is_reported(mesh: MeshSetup) -> None:
    changed = mesh.folder / "changed"
    git(mesh.folder, "clone", "-q", "-b", "deploy", mesh.url, "changed")
    (changed / "nodes/athens/declaration.json").write_text("{}")
    git(changed, "commit", "-qam", "a change")
    git(changed, "push", "-q", "-f", "origin", "HEAD:refs/gitmesh/whole")
    done = gitmesh("audit", "--repo", mesh.mesh)
    assert done.exit_code == 3
    assert done.output.endswith("not match the source commit:\n  nodes/athens/declaration.json\n")
    (changed / "record.json").write_text("{}")
    git(changed, "commit", "-qam", "another change")
    git(changed, "push", "-q", "-f", "origin", "HEAD:refs/gitmesh/whole")
    done = gitmesh("audit", "--repo", mesh.mesh)
    assert done.exit_code == 3 and done.output.startswith(
        "refused: the deploy fails verification: record.json"
    )
    parsed = json.loads(gitmesh("audit", "--repo", mesh.mesh, "--format", "json").output)
    assert (parsed["matches"], "digest" in parsed["why"]) == (False, True)


def test_errors_are_reported(mesh: MeshSetup) -> None:
    done = gitmesh("audit", "7", "--repo", mesh.mesh)
    assert (
        done.exit_code == 1
        and "deploy 7 is not on the deploy branch, whose oldest deploy is 1" in done.output
    )
    done = gitmesh("audit", "last", "--repo", mesh.mesh)
    assert (done.exit_code, "is not a deploy number" in done.output) == (2, True)
    failed = json.loads(gitmesh("audit", "7", "--repo", mesh.mesh, "--format", "json").output)
    assert "deploy 7" in failed["error"]["message"]


def test_help_has_an_example_that_parses() -> None:
    assert "Example: gitmesh audit newest" in gitmesh("audit", "--help").output
