"""Renaming the node that runs the vault and the controller."""

from __future__ import annotations

import json
import re
import shutil

import pytest

from gitmesh.app.keys.first_keys import ROOT_KEY
from tests.world import git
from tests.years.test_full_restore import secrets, status
from tests.years.year import Year

pytestmark = [pytest.mark.system, pytest.mark.real, pytest.mark.rule("G8")]


def run_with_root_key(lived: Year, *words: str, expect: int = 0) -> str:
    return lived.house.run(*words, "--key", str(lived.world.root("delphi") / ROOT_KEY), expect=[expect])


def own_secrets(lived: Year) -> set[int]:
    """Return hashes of all secrets except the login at the renamed server, which is rotated."""
    found = {str(path): value for node in lived.house.nodes for path, value in secrets(lived, node).items()}
    return {hash(value) for path, value in found.items() if not re.search("tasks@.*passwd", path)}


def enrol_renamed(lived: Year, old: str, name: str) -> None:
    lived.house._shut_down(old)
    lived.house.nodes[lived.house.nodes.index(old)] = name
    lived.house.run("enrol", name, "--renamed", "--root", str(lived.world.root("delphi")))
    lived.house.settle()
    assert "all services are healthy" in status(lived) and f"gitmesh-vault@{name}" in status(lived), status(
        lived
    )


def test_vault_node_can_be_renamed_and_renamed_back(lived: Year) -> None:
    house, before = lived.house, own_secrets(lived)
    assert len(before) == 5
    output = run_with_root_key(lived, "node", "rename", "delphi", "pythia")
    assert "will be  on pythia, epoch 1" in output and "warning:" not in output and "refused" not in output, (
        output
    )
    lived.world.commit_push("delphi is called pythia")
    house.deploy()

    # Services survive a boot before `enrol --renamed`. The node has the new root but no deploy under it.
    assert not lived.world.pull("athens").failed
    assert "--renamed" in " ".join(lived.world.pull("delphi").remarks)
    for node in ("athens", "delphi"):
        had = secrets(lived, node)
        shutil.rmtree(lived.world.root(node) / "run")
        house.run("boot", "--root", str(lived.world.root(node)))
        assert secrets(lived, node) == had
    lived.world.root("pythia").symlink_to("delphi")
    enrol_renamed(lived, "delphi", "pythia")
    assert own_secrets(lived) == before

    git(lived.world.mesh, "revert", "--no-edit", "HEAD")
    house.run("node", "rename", "pythia", "delphi")
    house.type("git checkout HEAD^ -- trust/2.root.json")
    (refusal,) = json.loads(house.run("check", "--format", "json", expect=[3]))["refusals"]
    (answer,) = refusal["answers"]
    house.type(answer["command"])
    run_with_root_key(lived, "trust", "sign")
    lived.world.commit_push("it is delphi again")
    house.deploy()
    enrol_renamed(lived, "pythia", "delphi")
    assert own_secrets(lived) == before
    lived.holds()
