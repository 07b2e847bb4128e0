"""A first deploy replays main only if its history may show that services already have data."""

from pathlib import Path
from unittest import mock

import pytest

from gitmesh.deploy import restore
from gitmesh.repo.git.transport import RepoError
from tests.cli.commands.test_edits_after_rename import deploy, run
from tests.deploy.test_directory_move import NOTES
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]


def test_history_without_renames_or_moves_is_not_replayed(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.commit_push()
    with mock.patch.object(restore, "replay_record", side_effect=AssertionError):
        assert world.deploy().seq == 1


def test_a_move_in_an_earlier_commit_blocks_a_first_deploy(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    world.write("modules/notes/module.yaml", NOTES)
    world.use_manual_moves("notes")
    run(world, "assign", "notes", "athens")
    deploy(world)
    run(world, "move", "notes@athens", "sparta")
    world.commit_push()
    path = "assignments/sparta/notes.yaml"
    moving = (world.mesh / path).read_text()
    for text in (f'{moving}"moved": [data]\n', moving):
        world.write(path, text)
        world.commit_push()
    for ref in world.refs().keys() - {"refs/heads/main"}:
        world.send(ref, None)
    with pytest.raises(RepoError) as blocked:
        world.deploy(cache=tmp_path / "new.git")
    assert blocked.value.command == "gitmesh deploy --restored"
    assert "notes@sparta" in blocked.value.message
