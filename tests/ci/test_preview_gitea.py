"""Previews from CI on a real Gitea with a real private registry. Each test leaves no preview open."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any
from unittest import mock

import pytest

from gitmesh.app.ci_files.generate import ci_files
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.forge.base import DeployKey
from gitmesh.forge.client import ApiClient, ForgeError, ForgeProblem
from tests.ci.changes import add_staging_service
from tests.forge.actions_runner import ActionsRunner
from tests.forge.gitea_server import generate_key, running_gitea, wait_for
from tests.forge.preview_ci import (
    SKIPPED_STEPS,
    ApplicationRepository,
    connect_application,
    create_preview_account,
    run_preview_jobs,
)
from tests.forge.test_setup import Operator, create_operator
from tests.images.local_registry import Registry, serving
from tests.world import git

pytestmark = [pytest.mark.system, pytest.mark.real]
MESH, REQUESTS = "/repos/acme/mesh", "/repos/acme/mesh-preview-requests"
LOGIN = "reader:a-password"
"""Not a canary, because runners pass secrets to a step in its environment."""


@dataclass
class PreviewSite:
    operator: Operator
    application: ApplicationRepository
    runner: ActionsRunner
    registry: Registry

    def request(self, title: str, body: str) -> Any:
        """Open an issue with the application's token, and return its job without running it."""
        api = ApiClient(self.operator.forge.api_url, self.application.token)
        api.request("POST", f"{REQUESTS}/issues", {"title": title, "body": body})
        return self.runner.take("issues")

    def previews(self) -> dict[str, str]:
        """Return the files of the previews on main, by number."""
        mesh = self.operator.world.mesh
        git(mesh, "pull", "-q", "origin", "main")
        return {each.stem.rpartition("-")[2]: each.read_text() for each in mesh.glob("assignments/*/*-pr-*")}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PreviewSite]:
    home, folder = tmp_path_factory.mktemp("home"), tmp_path_factory.mktemp("site") / "mesh"
    folder.mkdir()
    with (
        mock.patch("tests.images.local_registry.LOGIN", LOGIN),
        running_gitea() as gitea,
        serving(home, private=True) as registry,
        pytest.MonkeyPatch.context() as patch,
    ):
        operator = create_operator(gitea, folder, patch)
        add_staging_service(operator.world, registry.address)
        registry.push("shop:v1")
        git(operator.world.mesh, "remote", "remove", "origin")
        gitea.api("POST", "/orgs/acme/repos", {"name": "mesh", "private": True})
        create_preview_account(gitea, "acme/mesh")
        operator.setup(0)
        application = connect_application(gitea, "acme/mesh", f"{registry.address} {LOGIN.replace(':', ' ')}")
        runner = ActionsRunner(gitea, home / "jobs", {"HOME": str(home)}, SKIPPED_STEPS)
        yield PreviewSite(operator, application, runner, registry)


def test_repeated_setup_changes_nothing(site: PreviewSite) -> None:
    assert site.operator.setup(0)["changes"] == []


def test_pull_request_opens_updates_and_closes_its_preview(site: PreviewSite) -> None:
    application = site.application
    number, tag = application.open_pull_request()
    job, _ = run_preview_jobs(site.runner)
    assert not job.passed and tag in job.log and not site.previews(), job.log
    assert "MESH_TOKEN" not in job.secrets

    for _ in range(2):
        digest = site.registry.push(f"shop:{application.push(number)}")
        job, request = run_preview_jobs(site.runner)
        assert job.passed and request.passed, job.log + request.log
        assert digest in site.previews()[str(number)]
        (comment,) = application.comments(number)
        assert f"https://shop-pr-{number}.example.org" in comment

    site.registry.push(f"shop:{application.push(number)}")
    slow_build = site.runner.take("pull_request")
    application.gitea.merge("acme/application", number)
    assert all(each.passed for each in run_preview_jobs(site.runner))
    assert site.runner.run(slow_build).passed
    (comment,) = application.comments(number)
    assert not site.previews() and "https://" not in comment
    assert application.gitea.api("GET", f"{REQUESTS}/issues?state=open") == []


def test_simultaneous_requests_are_retried_within_the_limit(site: PreviewSite) -> None:
    tasks = [site.request(f"shop {number}", "deploy v1") for number in (21, 22, 23)]
    with ThreadPoolExecutor() as pool:
        (refused,) = [job for job in pool.map(site.runner.run, tasks) if not job.passed]
        assert "refused[preview-limit]" in refused.log, refused.log
        assert len(site.previews()) == 2
        tasks = [site.request(f"shop {number}", "close") for number in site.previews()]
        assert all(job.passed for job in pool.map(site.runner.run, tasks))
    assert not site.previews() and not open_mesh(site.operator.world.mesh).resolve()[1]


def test_previews_do_not_block_a_checked_pull_request(site: PreviewSite) -> None:
    gitea, forge = site.operator.gitea, site.operator.forge
    gitea.api("POST", f"{MESH}/contents/NOTES.md", {"content": "YQ==", "new_branch": "release"})
    wait_for(lambda: forge.api.find(f"{MESH}/branches/release"))
    for body in ("deploy v1", "close"):
        assert site.runner.run(site.request("shop 25", body)).passed
    request = forge.open_pull_request("release", "A release")
    site.runner.take("pull_request")
    with pytest.raises(ForgeError):
        gitea.merge("acme/mesh", request.number)
    forge.set_status(request.commit, ci_files("gitea").check, "success", "")
    gitea.merge("acme/mesh", request.number)


def test_reader_cannot_open_a_pull_request_in_the_requests_repository(site: PreviewSite) -> None:
    token = site.operator.gitea.create_token("all", user="application-ci")
    api = ApiClient(site.operator.forge.api_url, token)
    fork = api.request("POST", f"{REQUESTS}/forks", {})["full_name"]
    api.request("POST", f"/repos/{fork}/contents/file", {"content": "YQ=="})
    request = {"head": "application-ci:main", "base": "main", "title": "A fork"}
    with pytest.raises(ForgeError) as raised:
        api.request("POST", f"{REQUESTS}/pulls", request)
    assert raised.value.problem is ForgeProblem.NOT_FOUND


def test_late_request_does_not_reopen_a_closed_preview(site: PreviewSite) -> None:
    late = site.request("shop 30", "deploy v1")
    assert site.runner.run(site.request("shop 30", "close")).passed
    assert site.runner.run(late).passed and not site.previews()


@pytest.mark.parametrize(
    ("title", "body"),
    [
        ("caddy 1", "close"),
        ("shop 1 --sync", "deploy v1"),
        ("shop 1", "deploy --close"),
        ("shop 1", "deploy $(echo v1)"),
    ],
)
def test_invalid_request_is_refused(site: PreviewSite, title: str, body: str) -> None:
    assert not site.runner.run(site.request(title, body)).passed
    assert not site.previews()


def test_application_account_cannot_change_either_repository(site: PreviewSite) -> None:
    gitea, clone = site.operator.gitea, site.operator.world.mesh
    commit = git(clone, "commit-tree", "HEAD^{tree}", "-p", "HEAD", "-m", "A change")
    git(clone, "push", "-q", "origin", f"{commit}:refs/heads/change")
    wait_for(lambda: site.operator.forge.api.find(f"{MESH}/branches/change"))
    number = site.operator.forge.open_pull_request("change", "A change").number
    for token in (site.application.token, gitea.create_token("all", user="application-ci")):
        for method, path, body in (
            ("GET", f"{MESH}/contents/mesh.yaml", None),
            ("GET", f"{MESH}-mailbox", None),
            ("POST", f"{MESH}/contents/file", {"content": "YQ=="}),
            ("POST", f"{MESH}/statuses/{commit}", {"state": "success"}),
            ("POST", f"{MESH}/pulls/{number}/merge", {"Do": "merge"}),
            ("POST", f"{REQUESTS}/contents/file", {"content": "YQ==", "new_branch": "other"}),
            ("PUT", f"{REQUESTS}/actions/secrets/MESH_TOKEN", {"data": "other"}),
        ):
            with pytest.raises(ForgeError) as raised:
                ApiClient(f"{gitea.url}/api/v1", token).request(method, path, body)
            assert raised.value.problem in (ForgeProblem.FORBIDDEN, ForgeProblem.NOT_FOUND)
        server = gitea.url.replace("://", f"://application-ci:{token}@")
        for name in ("mesh", "mesh-preview-requests"):
            assert not can_push(site, f"{server}/acme/{name}.git", "other")


def can_push(site: PreviewSite, remote: str, branch: str, ssh: str = "ssh") -> bool:
    clone = site.operator.world.mesh
    git(clone, "fetch", "-q", "origin")
    commit = git(clone, "commit-tree", "origin/main^{tree}", "-p", "origin/main", "-m", "A change")
    command = ["git", "-c", f"core.sshCommand={ssh}", "push", remote, f"{commit}:refs/heads/{branch}"]
    return subprocess.run(command, cwd=clone, check=False).returncode == 0


def test_main_stays_closed_to_administrators_and_deploy_keys(site: PreviewSite) -> None:
    key = site.operator.world.folder / "controller"
    site.operator.forge.add_deploy_key(DeployKey("controller", generate_key(key), writable=True))
    for branch, ssh in (("by-user", "ssh"), ("by-key", site.operator.gitea.ssh_command(key))):
        assert can_push(site, "origin", branch, ssh)
        assert not can_push(site, "origin", "main", ssh)


def test_fork_gets_no_secret_and_no_preview(site: PreviewSite) -> None:
    gitea, path = site.operator.gitea, site.application.path
    fork = gitea.api("POST", f"{path}/forks", {})["full_name"]
    gitea.api("POST", f"/repos/{fork}/contents/file", {"content": "YQ=="})
    request = gitea.api("POST", f"{path}/pulls", {"head": "operator:main", "base": "main", "title": "A fork"})
    task = site.runner.take("pull_request")
    while task["context"]["repository"] != "acme/application":  # the mesh's own checks
        task = site.runner.take("pull_request")
    job = site.runner.run(task)
    assert job.passed and "PREVIEW_TOKEN" not in job.secrets
    assert not site.application.comments(request["number"])
