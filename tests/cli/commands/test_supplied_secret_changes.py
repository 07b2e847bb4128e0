"""`check` and `plan` predict how the vault treats supplied secrets."""

import json
import shutil

import pytest
from click.testing import CliRunner

from gitmesh.cli.main import cli
from tests.cli.commands import test_adopt_imported
from tests.cli.commands.test_adopt_imported import container, import_services
from tests.cli.commands.test_edits_after_rename import deploy
from tests.cli.mesh_setup import gitmesh
from tests.world import World, git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

mesh = test_adopt_imported.mesh


def hand(world, value):
    CliRunner().invoke(cli, ["hand", "wiki@athens.smtp-password", "--repo", str(world.mesh)], input=value)


def output_of(world, command):
    return gitmesh(command, "--repo", world.mesh).output


@pytest.fixture
def world(tmp_path, mesh):
    (tmp_path / "wiki").mkdir()
    world = World.begin(tmp_path)
    import_services(world.mesh, "web: {image: a/b:1, environment: {SMTP_PASSWORD: tulip4242}}")
    hand(world, "tulip4242")
    deploy(world)
    return world


def test_revert_does_not_restore_supplied_value(world):
    hand(world, "roses4242")
    assert "new value" in output_of(world, "plan") and "earlier deploy" not in output_of(world, "check")
    deploy(world)
    git(world.mesh, "revert", "--no-edit", "HEAD")
    assert "new value" not in output_of(world, "plan")
    assert all("never imported twice" in output_of(world, each) for each in ("check", "plan"))


def test_renamed_secret_suggests_was_key(world):
    file = world.mesh / "modules/wiki/module.yaml"
    file.write_text(file.read_text().replace("smtp-password", "key"))
    assert "set `was: smtp-password`" in output_of(world, "check")
    file.write_text(file.read_text().replace(", source: operator", ""))
    assert "existing data may need this secret" in output_of(world, "plan")
    assert all(
        "the module has no requirement `smtp-password`" in output_of(world, each)
        for each in ("check", "plan")
    )
    deploy(world)
    assert "the module has no requirement" not in output_of(world, "plan"), "it is not new any more"


def test_untracked_mesh_file_is_reported(world):
    gitmesh("move", "wiki@athens", "sparta", "--repo", world.mesh)
    git(world.mesh, "commit", "-qam", "Move")
    for each in ("check", "plan"):
        assert "assignments/sparta/wiki.yaml: this file is part of the mesh but is untracked" in output_of(
            world, each
        )
    (world.mesh / "modules/wiki/copy.env").write_text("")
    assert "git add assignments/sparta/wiki.yaml\n" in output_of(world, "check")
    git(world.mesh, "add", "assignments")
    assert "is untracked" not in output_of(world, "check")


def test_a_moved_assignment_is_offered_its_key(world):
    gitmesh("move", "wiki@athens", "sparta", "--repo", world.mesh)
    gitmesh("set", "wiki@sparta", "smtp-password", "--unset", "--repo", world.mesh)
    assert "gitmesh set wiki@sparta smtp-password=wiki@athens.smtp-password" in output_of(world, "check")


def test_fixes_for_module_copy_keep_their_commands(world):
    shutil.copytree(world.mesh / "modules/wiki", world.mesh / "modules/wiki.bak")
    answers = output_of(world, "check")
    assert "out of the repository\n" in answers and "rename it to modules/wiki-bak: mv " in answers


def test_suggested_git_add_skips_unrelated_files(world):
    git(world.mesh, "switch", "-qc", "topic")
    (world.mesh / "key.txt").write_text("tulip4242")
    moved = gitmesh("move", "wiki@athens", "sparta", "--repo", world.mesh).output
    assert "git add -u && git add assignments/sparta/wiki.yaml && " in moved


@pytest.mark.parametrize("digest", ["", f"@sha256:{'1' * 64}"], ids=["unpinned", "pinned"])
def test_git_add_of_an_import_is_suggested_once_it_resolves(world, monkeypatch, digest):
    git(world.mesh, "switch", "-qc", "topic")
    monkeypatch.setattr("gitmesh.app.compose_import.drafting.inspect_images", lambda *_: ({}, {}))
    (world.mesh / "key.txt").write_text("tulip4242")
    (world.folder / "wiki/a.conf").write_text("a = 1\n")
    (world.folder / "wiki/compose.yaml").write_text(
        f"services: {{a: {{image: 'c/d:1{digest}', volumes: ['./a.conf:/a.conf']}}}}"
    )
    done = gitmesh("import", "compose", world.folder / "wiki", "--name", "two", "--repo", world.mesh).output
    assert ("modules/two/a.conf modules/two/imported.yaml modules/two/module.yaml && " in done) == bool(
        digest
    )


def test_warns_when_adopting_deployed_import_on_other_node(world):
    running = world.folder / "running.json"
    running.write_text(json.dumps([container("web", "a/b:1", [], [])]))
    done = gitmesh("node", "adopt", "sparta", "--from", running, "--repo", world.mesh).output
    assert "wiki@athens is already deployed; if these containers run on athens" in done


def test_reverted_value_is_reported_until_the_vault_and_the_file_agree(world):
    def is_reported():
        checked = json.loads(gitmesh("check", "--repo", world.mesh, "--format", "json").stdout)
        return "handed-missing" in [each["code"] for each in checked.get("warnings", ())]

    def plan():
        return gitmesh("plan", "HEAD~1", "--verbose", "--repo", world.mesh).output

    hand(world, "roses4242")
    world.commit_push()
    world.deploy()  # which the clone has not fetched
    assert "take-secret" in plan()
    git(world.mesh, "revert", "--no-edit", "HEAD")
    for _ in ("before the revert is deployed", "afterwards"):
        output = plan()
        assert "take-secret" not in output and "gitmesh hand wiki@athens.smtp-password" in output
        assert is_reported()
        git(world.mesh, "push", "-q", "origin", "main")
        world.deploy()
    git(world.mesh, "revert", "--no-edit", "HEAD")
    assert not is_reported() and "take-secret" not in plan()


def test_reverting_a_value_that_was_never_deployed_needs_no_fix(world):
    hand(world, "roses4242")
    world.commit_push()
    git(world.mesh, "revert", "--no-edit", "HEAD")
    assert "handed-missing" not in output_of(world, "check")
