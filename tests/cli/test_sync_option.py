"""What `--sync` and `sync --commit` publish to a bare origin. commands/test_sync.py covers the wait."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import jsonschema
import pytest
from click.testing import CliRunner

from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.cli.output.sync import SyncOutput
from tests.cli.commands.test_add import write_script
from tests.cli.commands.test_sync import mesh
from tests.cli.mesh_setup import gitmesh
from tests.cli.small_mesh import FILES, commit, git, write_mesh
from tests.world import World

__all__ = ["mesh"]
pytestmark = pytest.mark.integration

SET = "set gitea@athens workers 4"
GITEA = "assignments/athens/gitea.yaml"


@pytest.fixture
def clone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the current directory: a clone of ../origin, to which ../teammate can push too."""
    commit(write_mesh(tmp_path / "teammate"))
    git(tmp_path, "clone", "-q", "--bare", "teammate", "origin")
    git(tmp_path, "clone", "-q", "origin", "clone")
    monkeypatch.chdir(tmp_path / "clone")
    monkeypatch.setattr("gitmesh.cli.output.sync.sync_with_progress", lambda *_, **__: SyncOutput("", {}, 0))
    return tmp_path / "clone"


def run(command: str, code: int = 0) -> Any:
    done = CliRunner().invoke(cli, f"{command} --format=json", catch_exceptions=False)
    assert done.exit_code == code, done.output
    return json.loads(done.stdout)


def pushed(clone: Path) -> list[str]:
    """Return the subject and paths of origin's last commit, unless that is still the first one."""
    listing = ("log", "-1", "--min-parents=1", "--format=%s", "--name-only", "--no-renames", "main")
    return list(filter(None, git(clone.with_name("origin"), *listing).splitlines()))


def overtake_next_push(clone: Path, path: str, text: str) -> None:
    teammate = clone.with_name("teammate")
    (teammate / path).write_text(text)
    commit(teammate)
    write_script(
        clone / ".git/hooks/post-commit", f'rm "$0"; unset GIT_DIR; git -C {teammate} push -q ../origin main'
    )


def test_other_work_is_neither_checked_nor_pushed(clone: Path) -> None:
    (clone / "notes.txt").touch()
    git(clone, "add", "notes.txt")
    (clone / "assignments/delphi/unknown.yaml").write_text("{}\n")
    (clone / "assignments/delphi/caddy.yaml").unlink()
    before = git(clone, "status", "-sb")
    for _ in range(2):
        assert "sync" in run(f"{SET} --sync")
        assert pushed(clone) == ["Set gitea@athens workers", GITEA]
        assert git(clone, "status", "-sb") == before


def test_an_edit_that_needs_uncommitted_work_is_refused_and_undone(clone: Path) -> None:
    (clone / "nodes/corinth.yaml").write_text("address: 10.7.0.14\n")
    assert run("move gitea@athens corinth --sync", 3)["refusals"]
    assert git(clone, "status", "-sb") == "## main...origin/main\n?? nodes/corinth.yaml"
    assert not pushed(clone)


def test_other_commits_and_branches_are_not_pushed(clone: Path) -> None:
    git(clone, "commit", "-q", "--allow-empty", "-m", "Mine")
    run(f"{SET} --sync", 1)
    git(clone, "switch", "-qc", "topic")
    assert run(f"{SET} --sync", 1)["error"]["command"] == "git switch main"
    assert not pushed(clone) and not git(clone, "status", "-s")


@pytest.mark.parametrize("command", [SET, "move gitea@athens delphi", "remove gitea@athens"])
def test_a_command_can_be_repeated_with_sync(clone: Path, command: str) -> None:
    run(command)
    edited = git(clone, "status", "-s")
    clone.with_name("origin").rename(clone.with_name("offline"))
    run(f"{command} --sync", 1)
    assert git(clone, "status", "-s") == edited
    clone.with_name("offline").rename(clone.with_name("origin"))
    run(f"{command} --sync")
    assert GITEA in pushed(clone) and not git(clone, "status", "-s")


def test_a_file_with_other_changes_needs_sync_commit(clone: Path) -> None:
    run(SET)
    (clone / GITEA).write_text((clone / GITEA).read_text() + "# mine\n")
    (clone / "modules/gitea/secrets.env").touch()
    fix = run(f"{SET} --sync", 1)["error"]["command"]
    run("set gitea@athens workers 5 --sync", 1)
    assert not pushed(clone)
    run(fix.removeprefix("gitmesh "))
    assert pushed(clone) == ["Update gitea@athens", GITEA]


def test_a_plaintext_password_is_pushed_only_in_the_operators_own_commit(clone: Path) -> None:
    exposing = "set gitea@athens title=postgres://app:Tulip0123xq@db/app"
    refused = run(f"{exposing} --sync", 3)
    assert [each["code"] for each in refused["refusals"]] == ["secret-exposed"]
    assert "Tulip" not in str(refused) and not git(clone, "status", "-s")
    run(exposing)
    run("sync --commit", 3)
    assert not pushed(clone)
    commit(clone)
    run("sync --commit")
    run("move gitea@athens delphi --sync")
    run(f"{exposing.replace('athens', 'delphi').replace('Tulip', 'Aster')} --sync", 3)


def test_a_doubtful_value_is_pushed_with_a_warning(clone: Path) -> None:
    assert "exceptions: {CACHE_KEY: REASON}" in str(run("set gitea@athens env.CACHE_KEY=v42 --sync"))
    assert GITEA in pushed(clone)


def test_a_password_is_refused_before_a_hook_can_fail_on_it(clone: Path) -> None:
    (hook := clone / ".git/hooks/pre-commit").parent.mkdir(exist_ok=True)
    hook.write_text("#!/bin/sh\nexit 1\n")
    hook.chmod(0o755)
    assert "Tulip" not in str(run("set gitea@athens env.DB_PASSWORD=Tulip7x --sync", 3))
    assert not pushed(clone) and not git(clone, "status", "-s")


def test_a_password_that_git_already_has_can_return(clone: Path) -> None:
    exposing = "set gitea@athens title=postgres://app:Tulip0123xq@db/app"
    run(exposing)
    commit(clone)
    run("sync --commit")
    run("set gitea@athens title=Code --sync")
    run(f"{exposing} --sync")


def test_sync_commit_continues_after_an_interruption_that_followed_the_push(clone: Path) -> None:
    run("move gitea@athens delphi")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.app.publish.publisher.discard_own_files", Mock(side_effect=KeyboardInterrupt))
        assert CliRunner().invoke(cli, "sync --commit").exit_code
    run("sync --commit")
    assert GITEA in pushed(clone) and git(clone, "status", "-sb") == "## main...origin/main"


def test_sync_commit_keeps_refused_work(clone: Path) -> None:
    (clone / GITEA).write_text("nonsense: 1\n")
    run("sync --commit", 3)
    assert git(clone, "status", "-sb") == f"## main...origin/main\n M {GITEA}"


@pytest.mark.parametrize(("path", "code"), [("notes.txt", 0), ("assignments/delphi/unknown.yaml", 3)])
def test_an_overtaken_push_is_checked_again(clone: Path, path: str, code: int) -> None:
    overtake_next_push(clone, path, "{}\n")
    run(f"{SET} --sync", code)
    assert (GITEA in pushed(clone)) == (code == 0)
    assert not git(clone, "status", "-s") and not git(clone, "rev-list", "origin/main..HEAD")


@pytest.mark.parametrize("position", ["values:\n", "\0"], ids=["another line", "the same line"])
def test_the_loser_of_a_race_for_one_key_is_undone(clone: Path, position: str) -> None:
    padded = FILES[GITEA].partition("values:")[0] + "values:\n  title: Code\n  web.name: git.example.org\n"
    (clone.with_name("teammate") / GITEA).write_text(padded)
    commit(clone.with_name("teammate"))
    git(clone.with_name("teammate"), "push", "-q", "../origin", "main")
    overtake_next_push(
        clone, GITEA, f"{padded}\0".replace(position, f"{position}  workers: 2\n").replace("\0", "")
    )
    theirs = git(clone.with_name("teammate"), "rev-parse", "--short", "HEAD")

    assert theirs in run(f"{SET} --sync", 1)["error"]["message"]
    assert not git(clone, "status", "-s") and "workers: 2" in git(clone, "show", f"origin/main:{GITEA}")
    run(f"{SET} --sync")
    assert "workers: 4" in git(clone, "show", f"origin/main:{GITEA}")


def test_adjacent_keys_of_two_operators_are_merged(clone: Path) -> None:
    overtake_next_push(clone, GITEA, f"{FILES[GITEA]}  title: Code\n")
    run(f"{SET} --sync")
    assert git(clone, "show", f"origin/main:{GITEA}") == f"{FILES[GITEA]}  title: Code\n  workers: 4"
    assert git(clone, "status", "-sb") == "## main...origin/main"


def test_sync_commit_merges_an_earlier_push_to_the_same_file(clone: Path) -> None:
    teammate = clone.with_name("teammate")
    (teammate / GITEA).write_text(f"# theirs\n{FILES[GITEA]}")
    commit(teammate)
    git(teammate, "push", "-q", "../origin", "main")
    run(SET)
    run("sync --commit")
    assert (clone / GITEA).read_text() == f"# theirs\n{FILES[GITEA]}  workers: 4\n"
    assert git(clone, "status", "-sb") == "## main...origin/main"


def test_a_command_can_be_repeated_with_converted_line_endings(clone: Path) -> None:
    git(clone, "config", "core.autocrlf", "true")
    (clone / GITEA).unlink()
    git(clone, "restore", GITEA)
    run(SET)
    run(f"{SET} --sync")
    assert GITEA in pushed(clone) and not git(clone, "status", "-s")


def test_sync_commit_keeps_work_that_loses_a_race(clone: Path) -> None:
    (clone / GITEA).write_text(mine := f"# mine\n{FILES[GITEA]}")
    overtake_next_push(clone, GITEA, f"# theirs\n{FILES[GITEA]}")
    run("sync --commit", 1)
    assert (clone / GITEA).read_text() == mine


def test_a_teammates_change_to_another_line_is_kept(clone: Path) -> None:
    overtake_next_push(clone, GITEA, f"# theirs\n{FILES[GITEA]}")
    run(f"{SET} --sync")
    merged = git(clone, "show", f"origin/main:{GITEA}")
    assert "# theirs" in merged and "workers" in merged


@pytest.mark.parametrize("hook", ["origin/hooks/update", "clone/.git/hooks/pre-commit"])
def test_repeating_continues_after_a_rejection(clone: Path, hook: str) -> None:
    write_script(clone.parent / hook, 'rm "$0"; echo not today; exit 1')
    assert "not today" in run("move gitea@athens delphi --sync", 1)["error"]["message"]
    run("move gitea@athens delphi --sync")
    assert GITEA in pushed(clone)


def test_repeating_continues_after_ctrl_c(clone: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("gitmesh.app.publish.publisher._push", Mock(side_effect=KeyboardInterrupt))
        assert CliRunner().invoke(cli, f"{SET} --sync").exit_code
    run(f"{SET} --sync")
    assert GITEA in pushed(clone)


@pytest.mark.in_process_git
@pytest.mark.parametrize("follows_hint", [False, True])
@pytest.mark.system(except_for=["True"])
def test_an_edit_is_deployed_by_its_flag_or_its_hint(
    mesh: World, follows_hint: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    for node in ("athens", "sparta"):
        (mesh.mesh / f"assignments/{node}/notes.yaml").unlink()
    monkeypatch.chdir(mesh.mesh)
    hint = gitmesh("assign", "notes", "athens").stdout.partition("next: gitmesh ")[2]
    # Other services of this mesh never respond, so the hint needs a name. The flag must find it by itself.
    done = gitmesh(
        *(f"{hint} notes" if follows_hint else "assign notes athens --sync").split(), "--format=json"
    )
    assert done.stdout, f"{done.output}{done.exception!r}"
    parsed = json.loads(done.stdout)
    schema = asset("schemas") / ("synced.json" if follows_hint else "edited.json")
    jsonschema.validate(parsed, json.loads(schema.read_text()))
    outcome = parsed if follows_hint else parsed["sync"]
    assert (done.exit_code, outcome["result"]) == (0, "healthy")
    assert b"notes@athens" in mesh.deployed()["nodes/athens/declaration.json"]


def test_the_title_has_no_value(clone: Path) -> None:
    run("set gitea@athens title=tulip workers=4 --sync")
    assert pushed(clone)[0] == "Set gitea@athens title workers"


def test_the_hint_only_commits_before_genesis(clone: Path) -> None:
    git(clone, "config", "user.name", "Operator")
    git(clone, "config", "user.email", "operator@example.org")
    hint = CliRunner().invoke(cli, "move gitea@athens delphi").stdout.partition("next: ")[2]
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    subprocess.run(["sh", "-c", hint], env={**os.environ, "PATH": path}, check=True)
    assert git(clone, "status", "-sb") == "## main...origin/main [ahead 1]"
