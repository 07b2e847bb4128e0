"""`--pr` on editing commands, with a bare repository as origin and a mock API."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from gitmesh.app.ci.status_token import edit_status_token
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.app.workspace.mesh_forge import self_hosting_warning
from gitmesh.cli.main import cli
from gitmesh.forge.client import ForgeError
from gitmesh.forge.connect import open_forge
from tests.cli.commands.test_add import write_script
from tests.cli.small_mesh import FILES, commit, git, write_mesh
from tests.forge.mock_forges import TOKEN, MockForge, running_mock
from tests.template import TEMPLATE

SET = "set gitea@athens workers 4"
ASSIGNMENT = "assignments/athens/gitea.yaml"


def settings_for(mock: MockForge, kind: str = "github") -> str:
    return f"{FILES['mesh.yaml']}forge: {{kind: {kind}, url: '{mock.url}/acme/mesh'}}\n"


@pytest.fixture
def clone(mock: MockForge, kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr("gitmesh.forge.connect.find_token", lambda *_: TOKEN)
    open_forge(kind, f"{mock.url}/acme/mesh").create()
    commit(write_mesh(tmp_path / "seed", mesh=settings_for(mock, kind)))
    git(tmp_path, "clone", "-q", "--bare", "seed", "origin")
    git(tmp_path, "clone", "-q", "origin", "clone")
    return tmp_path / "clone"


def run_with_pr(clone: Path, command: str, code: int = 0) -> Any:
    done = CliRunner().invoke(cli, [*command.split(), "--pr", "--format=json", f"--repo={clone}"])
    assert done.exit_code == code, (done.output, done.exception)
    return json.loads(done.stdout).get("pull_request")


@pytest.mark.integration
@pytest.mark.parametrize(
    "command", [SET, "remove gitea@athens", "move gitea@athens delphi", "node rename athens corinth"]
)
@pytest.mark.system(except_for=["set *"])
def test_an_edit_becomes_one_pull_request_and_main_is_unchanged(
    clone: Path, mock: MockForge, command: str
) -> None:
    (clone / "staged.txt").touch()
    git(clone, "add", "staged.txt")
    proposal = run_with_pr(clone, command)
    assert proposal["url"] == f"{mock.url}/acme/mesh/pull/1"
    assert run_with_pr(clone, command) == proposal
    changed = git(
        clone.with_name("origin"), "diff", "--name-only", "--no-renames", "main", proposal["branch"]
    )
    assert ASSIGNMENT in changed
    assert "staged.txt" not in changed
    assert git(clone, "status", "-sb") == "## main...origin/main\nA  staged.txt"


def test_edits_on_a_branch_share_a_pull_request_on_the_forge_of_main(clone: Path) -> None:
    git(clone, "switch", "-qc", "topic")
    with running_mock("github") as other:
        commit(write_mesh(clone, mesh=settings_for(other)))
        first = run_with_pr(clone, SET)
        assert run_with_pr(clone, "set gitea@athens title Code") == first
    assert (first["branch"], first["problem"], other.requests) == ("topic", None, [])
    assert git(clone, "status", "-sb") == "## topic...origin/topic"


def test_repeating_an_unmerged_edit_still_awaits_its_merge(clone: Path) -> None:
    git(clone, "switch", "-qc", "topic")
    first = run_with_pr(clone, f"{SET} --sync", code=75)
    assert run_with_pr(clone, f"{SET} --sync", code=75) == first


def test_other_work_is_never_published(clone: Path) -> None:
    (clone / "nodes/corinth.yaml").write_text("address: 10.7.0.14\n")
    assert git(clone, "diff", "--name-only", "main", run_with_pr(clone, SET)["branch"]) == ASSIGNMENT
    commit(clone)
    run_with_pr(clone, SET, code=1)
    assert (clone / ASSIGNMENT).read_text() == FILES[ASSIGNMENT]


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["github", "gitlab"])
@pytest.mark.parametrize("follows_hint", [False, True])
def test_sync_proposes_its_plan_if_main_is_protected(
    clone: Path, mock: MockForge, kind: str, follows_hint: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    hook = '[ "$1" != refs/heads/main ] || { echo protected branch; exit 1; }'
    write_script(clone.with_name("origin") / "hooks/update", hook)
    monkeypatch.chdir(clone)
    command = f"{SET} --sync"
    if follows_hint:
        command = CliRunner().invoke(cli, SET).stdout.partition("next: gitmesh ")[2].partition("#")[0]
    done = CliRunner().invoke(cli, f"{command} --format=json")
    assert (done.exit_code, json.loads(done.stdout)["pull_request"]["problem"]) == (75, None)
    path, key = ("/pulls", "body") if kind == "github" else ("/merge_requests", "description")
    (request,) = open_forge(kind, f"{mock.url}/acme/mesh").read_all(path)
    assert request["title"] == "Set gitea@athens workers"
    assert "**gitmesh plan:**" in request[key] and "gitea@athens" in request[key]
    assert git(clone, "status", "-sb") == "## main...origin/main"


@pytest.mark.parametrize("kind", ["gitlab"])
def test_a_description_runs_no_quick_action(clone: Path, mock: MockForge) -> None:
    forge = open_forge("gitlab", f"{mock.url}/acme/mesh")
    forge.open_pull_request("topic", "Title", "/merge\r\n/close")
    assert forge.read_all("/merge_requests")[0]["description"] == " /merge\n /close"


def test_an_edit_without_effect_opens_nothing(clone: Path) -> None:
    assert run_with_pr(clone, "set gitea@athens web.name git.example.org") is None


def test_repeating_continues_after_a_failed_push_and_an_expired_token(
    clone: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    git(clone, "config", "remote.origin.pushurl", str(clone / "missing"))
    run_with_pr(clone, SET, code=1)
    git(clone, "config", "--unset", "remote.origin.pushurl")
    monkeypatch.setattr("gitmesh.forge.connect.find_token", lambda *_: "expired")
    manual = run_with_pr(clone, SET, code=1)
    assert manual["problem"]
    assert manual["url"].endswith(f"/compare/main...{manual['branch']}")
    monkeypatch.setattr("gitmesh.forge.connect.find_token", lambda *_: TOKEN)
    assert run_with_pr(clone, SET)["problem"] is None


@pytest.mark.parametrize("command", [f"{SET} --sync", "sync --commit"])
def test_every_way_to_propose_fails_without_a_pull_request(
    clone: Path, command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gitmesh.forge.connect.find_token", lambda *_: "expired")
    assert CliRunner().invoke(cli, [*SET.split(), f"--repo={clone}"]).exit_code == 0
    assert run_with_pr(clone, command, code=1)["problem"]


@pytest.mark.parametrize(("reply", "code"), [("", 0), ("https://git.example.org/acme/mesh/pull/new/x", 1)])
def test_without_a_forge_only_a_host_with_pull_requests_fails(tmp_path: Path, reply: str, code: int) -> None:
    commit(write_mesh(tmp_path / "seed"))
    git(tmp_path, "clone", "-q", "--bare", "seed", "origin")
    git(tmp_path, "clone", "-q", "origin", "clone")
    write_script(tmp_path / "origin/hooks/post-receive", f"echo {reply}")
    assert run_with_pr(tmp_path / "clone", SET, code)["problem"]


def test_a_forge_inside_the_mesh_is_recognised(tmp_path: Path) -> None:
    resolution, _ = open_mesh(write_mesh(tmp_path)).resolve()
    port = resolution.ports["gitea@athens", "http"]
    assert self_hosting_warning(resolution, "https://git.example.org/a/b")
    assert self_hosting_warning(resolution, f"http://10.7.0.11:{port}/a/b")
    assert not self_hosting_warning(resolution, "http://10.7.0.11/a/b")


def test_a_squashed_branch_is_not_proposed_again(clone: Path) -> None:
    git(clone, "switch", "-qc", "topic")
    run_with_pr(clone, SET)
    squashed = git(clone, "commit-tree", "-p", "main", "-m", "Squash", "HEAD^{tree}")
    git(clone, "push", "-q", "../origin", f"{squashed}:main")
    run_with_pr(clone, "set gitea@athens workers 5", code=1)


def test_a_frozen_origin_gets_no_branch(clone: Path) -> None:
    git(clone, "push", "-q", "origin", "HEAD:refs/gitmesh/moved")
    run_with_pr(clone, SET, code=1)


def test_an_import_is_not_pushed_without_confirmation(clone: Path) -> None:
    file = clone.with_name("compose.yaml")
    file.write_text(f"services: {{web: {{image: 'localhost/web:1@sha256:{'0' * 64}'}}}}\n")
    run_with_pr(clone, f"import compose {file} --name app", code=2)
    assert not git(clone, "status", "--porcelain")


def test_a_node_with_a_token_is_proposed_by_accept(clone: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    options = ["corinth", "--pr", f"--repo={clone}"]
    assert CliRunner().invoke(cli, ["node", "add", *options, "--address=10.7.0.14"]).exit_code == 2
    (clone / "nodes/corinth.yaml").write_text("address: 10.7.0.14\n")
    monkeypatch.setattr("gitmesh.cli.commands.node.verify_enrolment", lambda *_: sys.exit(42))
    assert CliRunner().invoke(cli, ["node", "accept", *options]).exit_code == 42


def test_a_bad_status_token_does_not_ask_for_the_scopes_of_setup(mock: MockForge) -> None:
    forge = open_forge("github", f"{mock.url}/acme/mesh", "expired")
    with pytest.raises(ForgeError) as refused:
        edit_status_token(open_mesh(TEMPLATE), forge)
    assert forge.scopes not in refused.value.message
