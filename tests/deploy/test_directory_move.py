"""A directory move within a node is confirmed once the assignment runs there (G8)."""

import re

import pytest

from gitmesh.core.model.record import DataOrigin
from gitmesh.repo.load.last_record import last_record
from tests.cli.commands.test_edits_after_rename import deploy, run
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

NOTES = f"""\
module: notes
requires: {{data: {{host: directory}}}}
containers: {{app: {{image: 'a/b:1@sha256:{"0" * 64}', mounts: {{/data: data}}}}}}
"""
FIRST, SECOND = "var/lib/mesh/notes/data", "var/lib/mesh/elsewhere"


@pytest.mark.rule("G8")
@pytest.mark.parametrize("lies_at", [FIRST, SECOND])
def test_next_move_names_the_actual_location(tmp_path, lies_at):
    world = World.begin(tmp_path)
    athens = world.root("athens")
    world.write("modules/notes/module.yaml", NOTES)
    world.use_manual_moves("notes")
    run(world, "assign", "notes", "athens")
    deploy(world)
    world.pull("athens")
    (athens / FIRST / "a note").touch()
    run(world, "place", "notes@athens", "data", f"/{SECOND}")
    deploy(world)
    (athens / FIRST).rename(athens / lies_at)
    world.pull("athens")

    run(world, "move", "notes@athens", "sparta")
    deploy(world)
    entry = last_record(world.mesh)[0].of("notes@sparta")
    assert entry.moving == {"data": DataOrigin("athens", f"/{SECOND}")}
    # Until athens confirms the move, the data may still be in its first location.
    doubted = {"data": (DataOrigin("athens", f"/{FIRST}"),)} if lies_at == FIRST else {}
    assert entry.unconfirmed == doubted
    world.pull("athens")
    (wait,) = world.pull("sparta").failed
    assert re.findall(r" athens:/(\S+)/ ", wait.message) == list(dict.fromkeys([lies_at, SECOND]))


def test_trailing_slash_is_not_a_move(tmp_path):
    world = World.begin(tmp_path)
    world.write("modules/notes/module.yaml", NOTES)
    run(world, "assign", "notes", "athens", "--place", f"data=/{SECOND}", "--fresh", "data")
    deploy(world)
    file = world.mesh / "assignments/athens/notes.yaml"
    before = file.read_text()
    run(world, "place", "notes@athens", "data", f"/{SECOND}/")
    assert "fresh: " in before and file.read_text() == before
