"""`gitmesh node add --yes` pushes the node's file and none of the operator's other work."""

import pytest

from gitmesh.cli.commands import node
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = pytest.mark.integration


def test_yes_pushes_unless_the_clone_has_other_commits(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        node, "_enrol_machine", lambda _, file, host, yes: world.write(file.path, "address: 10.7.0.99\n")
    )
    git(world.mesh, "config", "user.name", "Operator")
    git(world.mesh, "config", "user.email", "operator@example.org")
    git(world.mesh, "push", "-qu", "origin", "main")
    for name, address, is_pushed in (("thebes", "10.7.0.99", True), ("argos", "10.7.0.98", False)):
        done = gitmesh("node", "add", name, "--address", address, "--on", ".", "--yes", "--repo", world.mesh)
        assert done.exit_code == (0 if is_pushed else 1), done.output
        assert (f"nodes/{name}.yaml" in git(world.mesh, "ls-tree", "-r", "origin/main")) == is_pushed
        git(world.mesh, "commit", "--allow-empty", "-qm", "Other work")
