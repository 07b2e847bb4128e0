"""Run the generated workflow, including its installation step, for pull requests on a real Gitea."""

from __future__ import annotations

from pathlib import Path

import pytest

from gitmesh.app.ci_files.generate import ci_files
from tests.ci import changes
from tests.forge.actions_runner import ActionsRunner
from tests.forge.gitea_server import running_gitea, wait_for
from tests.world import git

pytestmark = [pytest.mark.system, pytest.mark.real]


@pytest.mark.rule("F5", "A2")
def test_pull_request_gets_one_comment_about_its_merge_result(tmp_path: Path) -> None:
    world = changes.mesh_with_ci(tmp_path / "world", "gitea")
    changes.branch_behind_main(world)
    with running_gitea() as server:
        runner = ActionsRunner(server, tmp_path / "runner", changes.runner_environment())
        url = server.api("POST", "/orgs/acme/repos", {"name": "mesh", "private": True})["clone_url"]
        git(world.mesh, "config", "http.extraHeader", f"Authorization: Bearer {server.token}")
        git(world.mesh, "push", "-q", url, "main")
        job = runner.run_next("push")
        assert job.passed, job.log

        git(world.mesh, "push", "-q", url, "change")
        wait_for(lambda: len(server.api("GET", "/repos/acme/mesh/branches")) == 2)
        server.api("POST", "/repos/acme/mesh/pulls", {"head": "change", "base": "main", "title": "Change"})
        job = runner.run_next("pull_request")
        assert job.passed, job.log
        assert job.secrets.keys() == {"GITEA_TOKEN", "GITHUB_TOKEN"}
        (plan,) = server.api("GET", "/repos/acme/mesh/issues/1/comments")
        changes.assert_plans_the_merge(plan["body"])

        changes.hard_code_a_domain(world)
        commit = changes.commit(world)
        git(world.mesh, "push", "-q", url, "change")
        assert not runner.run_next("pull_request").passed
        (refusal,) = server.api("GET", "/repos/acme/mesh/issues/1/comments")
        assert refusal["id"] == plan["id"] and "refused[name-written-out]" in refusal["body"]
        (status,) = server.api("GET", f"/repos/acme/mesh/commits/{commit}/status")["statuses"]
        assert (status["context"], status["status"]) == (ci_files("gitea").check, "failure")
