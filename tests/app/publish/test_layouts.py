"""`check`, `doctor` and every editing command name an unsupported layout before they write anything."""

import json
import shlex
import shutil
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from gitmesh.app.doctor import workstation
from gitmesh.cli.main import cli
from gitmesh.host.doctor.examine import Verdict
from tests.app.publish import git_states as states
from tests.app.publish.command_lines import KEY, OWN_DRY_RUN, PLANNED, PLANNED_WITH_A_PAST
from tests.cli.mesh_setup import file_contents, gitmesh
from tests.world import git

pytestmark = pytest.mark.integration

STAGED = {
    "forge setup": "http://127.0.0.1:1/acme/mesh --forge github",
    "import compose": "{folder}/compose.yaml --name imported",
    "node remove": "sparta",
    "upgrade": "",
    "recover": "{mesh} 127.0.0.1 --key {key} --recovery-key {key}",
}
LINES = {**PLANNED, **PLANNED_WITH_A_PAST, **STAGED}
ALWAYS_PUBLISH = {"add", "backup enable", "release", "restore", "sync", *OWN_DRY_RUN} - {"import compose"}


def by_name(state):
    return state.__name__


def names_limit(output):
    return "gitmesh deploys only a mesh at the top" in output or "has no branch main" in output


def command_lines(attempt, mesh, names, option):
    """Yield each command with arguments that get past its parser."""
    folder = attempt.world.folder
    (folder / "source").mkdir()
    for name in ("login", "running.json", "vault.json", "source/Dockerfile", "compose.yaml"):
        (folder / name).write_text("mesh:Tulip7x")
    (folder / "new.pub").write_text(KEY)
    attempt.patch("gitmesh.forge.connect.find_token", lambda *_: "unused")
    key = attempt.world.root("delphi") / "etc/gitmesh/root.key"
    for name in names:
        repo = "" if name == "recover" else f"--repo={mesh}"
        yield shlex.split(f"{name} {LINES[name].format(folder=folder, key=key, mesh=mesh)} {option} {repo}")


@pytest.mark.parametrize("state", [states.subfolder, states.renamed, states.renamed_and_cloned], ids=by_name)
def test_every_command_refuses_to_publish(attempt, state):
    assert STAGED.keys() == OWN_DRY_RUN
    world = attempt.world
    lines = list(command_lines(attempt, state(world), LINES, "--sync --yes"))
    before = file_contents(world.folder), world.refs("refs/"), git(world.mesh, "rev-parse", "HEAD")
    results = {shlex.join(each): CliRunner().invoke(cli, each, catch_exceptions=False) for each in lines}
    assert not {
        line: done.output
        for line, done in results.items()
        if done.exit_code != 1 or not names_limit(done.output)
    }
    assert (file_contents(world.folder), world.refs("refs/"), git(world.mesh, "rev-parse", "HEAD")) == before


@pytest.mark.parametrize("state", [states.subfolder, states.renamed_and_pruned], ids=by_name)
def test_every_edit_warns_before_it_starts(attempt, state):
    attempt.patch("gitmesh.cli.edit_command.EditCommand._call", Mock(side_effect=SystemExit(0)))
    for line in command_lines(attempt, state(attempt.world), LINES.keys() - ALWAYS_PUBLISH, ""):
        assert names_limit(CliRunner().invoke(cli, line, catch_exceptions=False).stderr), line


@pytest.mark.parametrize("state", [states.subfolder, states.renamed_and_cloned], ids=by_name)
def test_an_edit_still_works_and_suggests_no_commit(attempt, state):
    done = gitmesh("set", "notes", "env.A=b", "--repo", folder := state(attempt.world))
    assert done.exit_code == 0 and "git add" not in done.output
    assert git(folder, "diff", "--name-only", "--relative") == "assignments/athens/notes.yaml"


@pytest.mark.parametrize("state", [*states.UNSUPPORTED, *states.PARTIAL, states.rewritten], ids=by_name)
@pytest.mark.system
def test_check_and_doctor_name_only_real_limits(attempt, monkeypatch, state):
    monkeypatch.chdir(state(attempt.world))
    is_unsupported = state in states.UNSUPPORTED
    for options in (["--staged"], ["--revision=HEAD"], []):
        done = gitmesh("check", "--format=json", *options)
        assert done.exit_code == 0 and json.loads(done.stdout)
        is_known = not options or state is not states.renamed  # only a plain check fetches
        assert names_limit(done.stderr) == (is_unsupported and is_known), options
    findings = [each for each in workstation._check_clone(Mock()) if each.verdict is not Verdict.OK]
    assert [(each.subject, each.verdict) for each in findings] == [
        ("layout", Verdict.DOUBTFUL)
    ] * is_unsupported


def test_check_names_no_limit_in_a_plain_folder_a_new_clone_or_a_hook(attempt):
    world = attempt.world
    results = [gitmesh("check", "--repo", world.bare, "--revision=main")]
    shutil.rmtree(world.mesh / ".git")
    results.append(gitmesh("check", "--repo", world.mesh))
    states.shell(world.folder, "git init -q --bare empty.git; git clone -q empty.git new; cp -R mesh/. new")
    results.append(gitmesh("check", "--repo", world.folder / "new"))
    assert [(each.exit_code, names_limit(each.output)) for each in results] == [(0, False)] * 3
