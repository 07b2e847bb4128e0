"""On a real terminal, `gitmesh deploy` publishes a workstation's edits. Elsewhere it runs the controller."""

import json
import os

import pytest
from click.testing import CliRunner

from gitmesh.app.workspace.deploy_hints import COMMIT_AND_SYNC, is_workstation
from gitmesh.cli.main import cli
from gitmesh.deploy.standby import ROLE_VARIABLE, STANDBY
from gitmesh.host.node.home import CONTROLLER_CACHE
from gitmesh.host.node.installation import CONTROLLER_KEY
from tests.app.publish.commands import ASSIGNMENT
from tests.app.publish.conditions import protect_main, pushed_branches
from tests.cli.terminal import run_on_terminal
from tests.world import git

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

QUESTION, WAITED = b"? [y/N]", "the wait has run"
NO_WAIT = f"""\
from gitmesh.cli.output import sync
sync.sync_with_progress = lambda *_, **__: sync.SyncOutput({WAITED!r}, dict(), 0)
"""
"""This mesh has no timers."""


@pytest.fixture
def world(attempt):
    """A mesh without `ask-to-deploy`, and an uncommitted edit."""
    git(attempt.world.mesh, "tag", "start")
    attempt.world.edit(ASSIGNMENT, ["values", "env.GREETING"], "welcome")
    return attempt.world


def on_machine(root):
    """Return the patches with which `root` stands for /."""
    return f"""\
from pathlib import Path
from gitmesh.app.workspace.deploy_hints import is_workstation
from gitmesh.cli.commands.deploy import deploy
is_workstation.__defaults__ = (Path({str(root)!r}),)
next(each for each in deploy.params if each.name == "root").default = {str(root)!r}
"""


def typed(world, line, answer=b"", patches="", folder=None):
    question = QUESTION if answer else b""
    return run_on_terminal(
        folder or world.mesh, *line.split(), question=question, given=answer, patches=NO_WAIT + patches
    )


def pushed(world):
    return git(world.bare, "diff", "--name-only", git(world.mesh, "rev-parse", "start"), "main").split()


def is_edit_kept(world):
    return not pushed(world) and git(world.mesh, "diff", "--name-only").split() == [ASSIGNMENT]


def test_yes_publishes_after_the_plan_and_waits(world):
    code, said = typed(world, "deploy", b"y\n")
    assert (code, pushed(world)) == (0, [ASSIGNMENT]), said
    assert said.index("hello → welcome") < said.index(QUESTION.decode()) < said.index(WAITED)


@pytest.mark.parametrize(("answer", "expected"), [(b"n\n", 1), (b"\n", 1), (b"\x03", 130)])
@pytest.mark.system(except_for=["n*"])
def test_any_other_answer_keeps_the_edit(world, answer, expected):
    code, said = typed(world, "deploy", answer)
    assert code == expected and WAITED not in said and is_edit_kept(world), said


def test_without_edits_it_only_waits(world):
    git(world.mesh, "checkout", "-q", ".")
    code, said = typed(world, "deploy")
    assert code == 0 and WAITED in said and QUESTION.decode() not in said, said


def test_a_refused_edit_is_not_offered(world):
    world.edit(ASSIGNMENT, ["unknown-key"], True)
    code, said = typed(world, "deploy")
    assert code == 3 and QUESTION.decode() not in said and is_edit_kept(world), said


def test_a_protected_main_gets_a_pull_request(world):
    protect_main(world)
    code, said = typed(world, "deploy", b"y\n")
    assert (code, pushed(world), len(pushed_branches(world))) == (75, [], 2), said


@pytest.mark.parametrize("option", ["--wait 5", "--if-changed", "--restored", "--format text", "--root /"])
@pytest.mark.system(except_for=["--if-changed"])
def test_an_option_selects_the_controller(world, option):
    code, said = typed(world, f"deploy {option}")
    assert code == 1 and COMMIT_AND_SYNC in said and is_edit_kept(world), said


def test_a_standby_job_still_leaves_deploying_to_ci(world, monkeypatch):
    monkeypatch.setenv(ROLE_VARIABLE, STANDBY)
    code, said = typed(world, "deploy")
    assert code == 0 and WAITED not in said and is_edit_kept(world), said


def test_a_clone_on_the_controller_runs_the_controller_and_is_told_to_sync(world):
    delphi = on_machine(world.root("delphi"))
    code, said = typed(world, "deploy", patches=delphi)
    assert code == 0 and "is current" in said and is_edit_kept(world), said
    assert f"next: {COMMIT_AND_SYNC}" in typed(world, "set notes env.A=b", patches=delphi)[1]


@pytest.mark.parametrize("trace", [CONTROLLER_KEY, CONTROLLER_CACHE])
def test_the_key_or_the_cache_marks_a_controller(tmp_path, trace):
    assert is_workstation(tmp_path)
    (tmp_path / trace).parent.mkdir(parents=True)
    (tmp_path / trace).touch()
    assert not is_workstation(tmp_path)


def test_a_user_who_cannot_look_for_the_key_may_be_on_the_controller(tmp_path, monkeypatch):
    def deny(*_, **__):
        raise PermissionError

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", deny)
        patch.setattr(os, "lstat", deny)
        assert not is_workstation(tmp_path)


def test_a_pipe_fails_and_is_told_the_command_for_scripts(world, monkeypatch):
    monkeypatch.chdir(world.mesh)
    done = CliRunner().invoke(cli, "deploy", "y\n")
    assert done.exit_code == 1 and COMMIT_AND_SYNC in done.stderr and is_edit_kept(world)
    assert f"next: {COMMIT_AND_SYNC}" in CliRunner().invoke(cli, "set notes env.A=b").stdout


@pytest.mark.system
def test_hints_say_deploy_only_where_it_works(world):
    assert "next: gitmesh deploy\r" in typed(world, "set notes env.A=b")[1]
    assert "your edits: gitmesh deploy\r" in typed(world, "up")[1]
    inseparable = "set notes env.B=c --sync"
    assert "try: gitmesh deploy\r" in typed(world, inseparable)[1]
    elsewhere = typed(world, f"{inseparable} --repo {world.mesh}", folder=world.folder)[1]
    assert f"try: {COMMIT_AND_SYNC}" in elsewhere
    document = typed(world, f"{inseparable} --format json")[1].splitlines()[-1]
    assert json.loads(document)["error"]["command"] == COMMIT_AND_SYNC


def test_status_words_its_hint_for_the_reader(world):
    assert "gitmesh deploy\r" in typed(world, "status")[1]
    assert f'"{COMMIT_AND_SYNC}"' in typed(world, "status --format json")[1]


def test_a_hint_about_the_controller_names_its_node(world):
    git(world.bare, "update-ref", "-d", "refs/heads/deploy")
    assert "try: gitmesh deploy  # as root on delphi" in typed(world, "status")[1]


@pytest.mark.parametrize("option", ["--yes", "--dry-run"])
def test_option_of_sync_gets_the_command_that_takes_it(world, option):
    code, said = typed(world, f"deploy {option}")
    assert code == 2 and f"{COMMIT_AND_SYNC} {option}" in said and is_edit_kept(world), said


def test_verbose_shows_the_steps_before_the_question(world):
    code, said = typed(world, "deploy --verbose", b"y\n")
    assert code == 0 and said.index("recreate") < said.index(QUESTION.decode()), said


@pytest.mark.parametrize("is_committed", [False, True])
def test_setting_an_unpublished_value_again_ends_with_how_to_deploy_it(world, is_committed):
    world.edit("mesh.yaml", ["ask-to-deploy"], True)
    if is_committed:
        git(world.mesh, "commit", "-qam", "unpushed")
    _, said = typed(world, "set notes env.GREETING=welcome", patches=on_machine(world.folder))
    assert said.split()[-2:] == ["gitmesh", "deploy"], said
