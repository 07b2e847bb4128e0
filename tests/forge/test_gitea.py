"""The planned settings have their intended effect on a real Gitea."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from gitmesh.app.publish.base import update_main
from gitmesh.app.publish.publisher import MeshChange, publish
from gitmesh.app.remote.access import Route
from gitmesh.app.roles.controller_access import rehearsal_step
from gitmesh.app.workspace.operator_clone import OperatorClone
from gitmesh.forge.base import DeployKey, Forge
from gitmesh.forge.client import ApiClient, ForgeError, ForgeProblem
from gitmesh.forge.connect import detect_kind, open_forge
from gitmesh.forge.settings import plan_access, plan_keys, plan_protection, plan_repositories
from tests.forge.actions_runner import ActionsRunner
from tests.forge.api_description import violations
from tests.forge.gitea_server import ADMIN, SETUP_SCOPES, GiteaServer, generate_key, running_gitea, wait_for
from tests.forge.plans import apply, changes
from tests.world import git

pytestmark = pytest.mark.real
CHECK = "check / check (pull_request)"


@pytest.fixture(scope="module")
def gitea() -> Iterator[GiteaServer]:
    with running_gitea(page_size=2) as server:
        yield server


def create_repositories(gitea: GiteaServer, name: str) -> tuple[Forge, Forge]:
    origin = open_forge("gitea", f"{gitea.url}/{name}", gitea.create_token(*SETUP_SCOPES))
    mailbox = origin.sibling(f"{origin.name}-mailbox")
    assert apply(plan_repositories(origin, mailbox)) == ["repository"] * 2
    apply(plan_access(origin, mailbox))
    return origin, mailbox


def test_kind_is_detected(gitea: GiteaServer) -> None:
    assert detect_kind(f"{gitea.url}/acme/mesh.git") == "gitea"


def test_bad_tokens_create_nothing(gitea: GiteaServer) -> None:
    narrow = gitea.create_token("read:repository", "read:user")
    for token, problem in {"0" * 40: ForgeProblem.BAD_TOKEN, narrow: ForgeProblem.FORBIDDEN}.items():
        origin = open_forge("gitea", f"{gitea.url}/acme/denied", token)
        with pytest.raises(ForgeError) as caught:
            apply(plan_repositories(origin, origin.sibling("denied-mailbox")))
        assert caught.value.problem is problem
        assert token not in caught.value.message
    assert open_forge("gitea", origin.url, gitea.token).repository() is None


def test_drift_is_corrected_and_stricter_settings_are_kept(gitea: GiteaServer) -> None:
    origin, mailbox = create_repositories(gitea, f"{ADMIN}/drift")
    apply(plan_protection(origin, CHECK, "deploy"))
    assert changes(plan_protection(origin, CHECK, "deploy")) == changes(plan_access(origin, mailbox)) == []
    edits = {
        "enable_push": True,
        "required_approvals": 2,
        "status_check_contexts": ["lint"],
        "unprotected_file_patterns": "**",
    }
    origin.call("PATCH", "/branch_protections/main", edits)
    mailbox.call("PATCH", "", {"has_actions": True})
    assert apply(plan_protection(origin, CHECK, "deploy")) == ["protection"]
    assert apply(plan_access(origin, mailbox)) == ["ci"]
    rule = origin.read("/branch_protections/main")
    assert [rule[key] for key in edits] == [False, 2, ["lint", CHECK], ""]
    assert not mailbox.read()["has_actions"]
    for expected in (["protection"], []):
        assert apply(plan_protection(origin, CHECK, "deploy", keys_only=False)) == expected


def test_teammates_can_read_the_mailbox(gitea: GiteaServer) -> None:
    origin, mailbox = create_repositories(gitea, "acme/team")
    views = []
    for name in ("collaborator", "member"):
        gitea.create_user(name)
        views.append(open_forge("gitea", mailbox.url, gitea.create_token("read:repository", user=name)))
    team = gitea.api("POST", "/orgs/acme/teams", {"name": "ops", "units_map": {"repo.code": "write"}})
    gitea.api("PUT", f"/teams/{team['id']}/members/member")
    origin.call("PUT", "/teams/ops")
    origin.call("PUT", "/collaborators/collaborator", {"permission": "write"})
    assert not any(each.repository() for each in views)
    assert apply(plan_access(origin, mailbox)) == ["reader"] * 2
    assert all(each.repository() for each in views)
    assert not views[0].read()["permissions"]["push"]
    assert changes(plan_access(origin, mailbox)) == []


def test_keys_are_reconciled_across_pages(gitea: GiteaServer, tmp_path: Path) -> None:
    origin, _ = create_repositories(gitea, "acme/keys")
    foreign, *keys = (DeployKey(name, generate_key(tmp_path / name), False) for name in "abcde")
    origin.add_deploy_key(foreign)
    origin.add_deploy_key(DeployKey("gitmesh b", keys[0].key, True))
    apply(plan_keys(origin, keys))
    assert changes(plan_keys(origin, keys, None)) == []
    assert apply(plan_keys(origin, [], ["a", "e"])) == ["key"]
    apply(plan_keys(origin, keys[:1], None))
    assert {each.title: each.writable for each in origin.deploy_keys().values()} == {
        "a": False,
        "gitmesh b": False,
    }


WORKFLOW = """\
name: check
on: [pull_request]
jobs:
  check:
    runs-on: ubuntu-latest
    steps:
      - run: test "${{ github.event.pull_request.title }}" = good
"""


def protected_clone(origin: Forge, folder: Path) -> Path:
    """Push main and deploy from a new clone, and protect them."""
    (folder / ".gitea/workflows").mkdir(parents=True)
    (folder / ".gitea/workflows/check.yml").write_text(WORKFLOW)
    (folder / "mesh.yaml").write_text(f"forge: {{kind: gitea, url: '{origin.url}'}}\n")
    git(folder, "init", "-qb", "main")
    git(folder, "add", ".")
    git(folder, "commit", "-qm", "Create")
    git(folder, "remote", "add", "origin", origin.url.replace("://", f"://{ADMIN}:{origin.token}@"))
    git(folder, "push", "-q", "origin", "main", "main:deploy")
    wait_for(lambda: not origin.read()["empty"])
    apply(plan_protection(origin, CHECK, "deploy"))
    return folder


def test_only_the_controller_pushes_deploy_and_nobody_pushes_main(gitea: GiteaServer, tmp_path: Path) -> None:
    origin, mailbox = create_repositories(gitea, "acme/pushes")
    clone = protected_clone(origin, tmp_path / "clone")
    node, controller, operator = (
        generate_key(tmp_path / each) for each in ("node", "controller", "operator")
    )
    gitea.api("POST", "/user/keys", {"title": "laptop", "key": operator})
    apply(plan_keys(origin, [DeployKey("node", node, False), DeployKey("controller", controller, True)]))
    apply(plan_keys(mailbox, [DeployKey("node", node, True)]))
    git(clone, "commit", "-qm", "Next", "--allow-empty")

    def allows(key: str, forge: Forge, refspec: str, action: str = "push") -> bool:
        env = {**os.environ, "GIT_SSH_COMMAND": gitea.ssh_command(tmp_path / key)}
        command = ["git", action, forge.read()["ssh_url"], refspec]
        return subprocess.run(command, cwd=clone, env=env, check=False).returncode == 0

    assert allows("node", origin, "deploy", "fetch")
    assert allows("node", mailbox, "HEAD:refs/gitmesh/report/athens")
    assert not allows("node", origin, "HEAD:refs/gitmesh/whole")
    for key in ("node", "operator", "controller"):
        assert not allows(key, origin, "HEAD:main")
        assert allows(key, origin, "HEAD:deploy") == (key == "controller")
    assert allows("operator", origin, "HEAD:refs/gitmesh/approval")
    assert not allows("controller", origin, "+HEAD^:deploy")
    apply(plan_keys(origin, [], ["node"]))
    assert not allows("node", origin, "deploy", "fetch")


def test_only_a_passing_pull_request_merges(
    gitea: GiteaServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    origin, _ = create_repositories(gitea, "acme/merges")
    clone, runner = protected_clone(origin, tmp_path / "clone"), ActionsRunner(gitea, tmp_path)
    monkeypatch.setenv("GITMESH_FORGE_TOKEN", origin.token)
    # This repository is no mesh.
    monkeypatch.setattr("gitmesh.app.publish.publisher.check_commit", Mock(return_value=None))
    for number, title in enumerate(("bad", "good"), 1):
        change = MeshChange(title, {title: b""}, must_resolve=False)
        proposal = publish(update_main(OperatorClone(clone)), change)
        assert proposal and proposal.url == f"{origin.url}/pulls/{number}"
        assert "gitmesh plan" in origin.call("GET", f"/pulls/{number}")["body"]
        assert runner.run_next().passed == (title == "good")
    for force in (False, True):
        with pytest.raises(ForgeError, match="status checks"):
            gitea.merge(origin.full_name, 1, force=force)
    commenter = open_forge("gitea", origin.url, gitea.create_token("write:issue", "read:user"))
    for text in ("first", "second"):
        commenter.upsert_comment(2, "<!-- plan -->", text)
    assert [each["body"] for each in commenter.read("/issues/2/comments")] == ["<!-- plan -->\nsecond"]
    gitea.merge(origin.full_name, 2)
    assert [each.number for each in origin.pull_requests()] == [1]


@pytest.mark.system
def test_forgejo_requests_match_its_description(gitea: GiteaServer, tmp_path: Path) -> None:
    """Gitea answers the requests, because Forgejo is not packaged."""
    origin = open_forge("forgejo", f"{gitea.url}/acme/forgejo", gitea.token)
    mailbox = origin.sibling("forgejo-mailbox")
    with patch.object(ApiClient, "_send", autospec=True, side_effect=ApiClient._send) as send:
        apply(plan_repositories(origin, mailbox))
        apply(plan_access(origin, mailbox))
        apply(plan_keys(origin, [DeployKey("a", generate_key(tmp_path / "key"), False)]))
        apply(plan_keys(origin, [], None))
        clone = protected_clone(origin, tmp_path / "clone")
        git(clone, "commit", "-qm", "Next", "--allow-empty")
        git(clone, "push", "-q", "origin", "HEAD:topic")
        origin.open_pull_request("topic", "Next")
        [request] = origin.pull_requests()
        origin.set_status(request.commit, "gitmesh", "success", "running")
        for text in ("first", "second"):
            origin.upsert_comment(request.number, "marker", text)
    assert list(violations("forgejo", (each.args[1:] for each in send.call_args_list))) == []


@pytest.mark.system
def test_new_controller_tests_the_deploy_branch_without_changing_it(
    gitea: GiteaServer, tmp_path: Path
) -> None:
    origin, _ = create_repositories(gitea, "acme/rehearsal")
    clone = protected_clone(origin, tmp_path / "clone")
    apply(plan_keys(origin, [DeployKey("controller", generate_key(tmp_path / "key"), True)]))
    step = rehearsal_step(Route("unused"), [origin.read()["ssh_url"]], None, "deploy")
    command = ["sh", "-ec", step.script.replace("gitmesh check", "")]  # the repository has no mesh
    env = {**os.environ, "GIT_SSH_COMMAND": gitea.ssh_command(tmp_path / "key")}
    before = git(clone, "ls-remote", "--heads", "origin")
    for is_allowed in (True, False):
        rule = {"enable_push": True, "enable_push_whitelist": True, "push_whitelist_deploy_keys": is_allowed}
        origin.call("PATCH", "/branch_protections/deploy", rule)
        assert subprocess.run(command, env=env, check=False).returncode == (0 if is_allowed else 1)
        assert git(clone, "ls-remote", "--heads", "origin") == before
