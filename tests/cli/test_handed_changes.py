"""`check` and `plan` predict how the vault treats supplied secrets."""

import json
import shutil

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from tests.cli import test_adopt_imported
from tests.cli.begun import gitmesh
from tests.cli.test_adopt_imported import container, imported
from tests.cli.test_earlier_names import deploy
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

mesh = test_adopt_imported.mesh


def hand(world, value):
    CliRunner().invoke(cli, ["hand", "wiki@athens.smtp-password", "--repo", str(world.mesh)], input=value)


def said(world, command):
    return gitmesh(command, "--repo", world.mesh).output


@pytest.fixture
def world(tmp_path, mesh):
    (tmp_path / "wiki").mkdir()
    world = World.begin(tmp_path)
    imported(world.mesh, "web: {image: a/b:1, environment: {SMTP_PASSWORD: tulip4242}}")
    hand(world, "tulip4242")
    deploy(world)
    return world


def test_a_revert_is_not_said_to_bring_a_value_back(world):
    hand(world, "roses4242")
    assert "take-secret" in said(world, "plan") and "earlier deploy" not in said(world, "check")
    deploy(world)
    git(world.mesh, "revert", "--no-edit", "HEAD")
    assert "take-secret" not in said(world, "plan")
    assert all("never imported twice" in said(world, each) for each in ("check", "plan"))


def test_a_renamed_key_is_asked_for_its_earlier_name(world):
    file = world.mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("smtp-password", "key"))
    assert "set `was: smtp-password`" in said(world, "check")
    file.write_text(file.read_text().replace(", source: operator", ""))
    assert "existing data may need this secret" in said(world, "plan")
    assert all(
        "the module has no requirement `smtp-password`" in said(world, each) for each in ("check", "plan")
    )
    deploy(world)
    assert "the module has no requirement" not in said(world, "plan"), "it is not new any more"


def test_a_file_that_a_commit_left_out_is_named(world):
    gitmesh("move", "wiki@athens", "sparta", "--repo", world.mesh)
    git(world.mesh, "commit", "-qam", "Move")
    for each in ("check", "plan"):
        assert "assignments/sparta/wiki.yaml: this file is part of the mesh but is untracked" in said(
            world, each
        )
    (world.mesh / "modules/wiki/copy.env").write_text("")
    assert "git add assignments/sparta/wiki.yaml\n" in said(world, "check")
    git(world.mesh, "add", "assignments")
    assert "is untracked" not in said(world, "check")


def test_a_moved_assignment_is_offered_its_key(world):
    gitmesh("move", "wiki@athens", "sparta", "--repo", world.mesh)
    gitmesh("set", "wiki@sparta", "smtp-password", "--unset", "--repo", world.mesh)
    assert "gitmesh set wiki@sparta smtp-password wiki@athens.smtp-password" in said(world, "check")


def test_each_answer_to_a_spare_copy_keeps_its_own_command(world):
    shutil.copytree(world.mesh / "modules/wiki", world.mesh / "modules/wiki.bak")
    answers = said(world, "check")
    assert "out of the repository\n" in answers and "rename it to modules/wiki-bak: mv " in answers


def test_the_next_step_stages_nothing_that_only_lies_there(world):
    (world.mesh / "key.txt").write_text("tulip4242")
    moved = gitmesh("move", "wiki@athens", "sparta", "--repo", world.mesh).output
    assert "next: git add -u && git add assignments/sparta/wiki.yaml, " in moved


def test_the_next_step_stages_all_that_an_import_wrote_of_a_module_without_digests(world, monkeypatch):
    monkeypatch.setattr("gitmesh.app.compose_import.drafting.inspect_images", lambda *_: ({}, {}))
    (world.mesh / "key.txt").write_text("tulip4242")
    (world.folder / "wiki/a.conf").write_text("a = 1\n")
    (world.folder / "wiki/compose.yaml").write_text(
        "services: {a: {image: c/d, volumes: ['./a.conf:/a.conf']}}"
    )
    done = gitmesh("import", "compose", world.folder / "wiki", "--name", "two", "--repo", world.mesh).output
    assert "git add modules/two/a.conf modules/two/imported.yaml modules/two/module.yaml, " in done


def test_the_containers_of_a_deployed_import_are_not_adopted_elsewhere_unremarked(world):
    running = world.folder / "running.json"
    running.write_text(json.dumps([container("web", "a/b:1", [], [])]))
    done = gitmesh("node", "adopt", "sparta", "--from", running, "--repo", world.mesh).output
    assert "wiki@athens is already deployed; if these containers run on athens" in done
