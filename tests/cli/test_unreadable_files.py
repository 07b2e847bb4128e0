"""Commands report a mesh file that cannot be loaded with the same refusal as `check`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = pytest.mark.integration

COMMANDS = [
    "plan",
    "graph",
    "graph forge@athens",
    "explain gitea@athens.database",
    "schema gitea@athens",
    "purge",
    "status",
    "what-if sparta",
    "trust show",
    "rotate gitea@athens.database",
    "assign redis athens",
]


def damage(file: Path) -> None:
    file.parent.mkdir(exist_ok=True)
    with file.open("a") as stream:
        stream.write("\tx: 1\n")


@pytest.mark.parametrize("path", ["mesh.yaml", "nodes/sparta.yaml"])
def test_commands_print_the_refusal_once(world: World, path: str) -> None:
    damage(world.mesh / path)
    refusal = gitmesh("check", "--repo", world.mesh).stdout.partition("\n\n")[0]
    assert refusal.startswith("refused[yaml-syntax]")
    for command in ("check", *COMMANDS):
        assert gitmesh(*command.split(), "--repo", world.mesh).output.count(refusal) == 1, command


@pytest.mark.parametrize(
    "path",
    [
        "mesh.yaml",
        "nodes/sparta.yaml",
        "modules/postgres/module.yaml",
        "assignments/sparta/postgres.yaml",
        "values/gitea.yaml",
        "choose.d/postgres-database.yaml",
        "rotations.yaml",
    ],
)
def test_explain_prints_no_values(world: World, path: str) -> None:
    damage(world.mesh / path)
    explain, repo = ("explain", "gitea@athens.database"), ("--repo", world.mesh)
    text = gitmesh(*explain, *repo)
    assert (text.exit_code, text.stdout) == (3, "")
    explained, checked = (
        json.loads(gitmesh(*command, *repo, "--format", "json").stdout) for command in (explain, ["check"])
    )
    assert explained["refusals"][0]["message"] == checked["refusals"][0]["message"]


def test_nothing_is_edited_without_the_mesh_settings(world: World) -> None:
    """The defaults would select the file layout of 0.1.0."""
    damage(world.mesh / "mesh.yaml")
    assert gitmesh("rotate", "gitea@athens.database", "--repo", world.mesh).exit_code == 1
    assert git(world.mesh, "status", "--porcelain").split() == ["M", "mesh.yaml"]


def test_an_unreadable_assignment_can_be_removed(world: World) -> None:
    damage(world.mesh / "assignments/athens/redis.yaml")
    assert gitmesh("remove", "redis@athens", "--repo", world.mesh).exit_code == 0
    assert gitmesh("check", "--repo", world.mesh).exit_code == 0
