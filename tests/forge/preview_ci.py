"""The manual steps of docs/how-to/previews.md on a real Gitea, and an application with pull requests."""

from __future__ import annotations

from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

from gitmesh.app.forge_setup.preview_requests import APPLICATION_WORKFLOW
from tests.forge.actions_runner import ActionsRunner, JobRun
from tests.forge.gitea_server import ORGANISATION, GiteaServer, wait_for

ACCOUNT = "mesh-bot"
SKIPPED_STEPS = ("Install gitmesh", "Build and push the image")
"""The steps that need a package index or Docker."""


@dataclass
class ApplicationRepository:
    gitea: GiteaServer
    path: str
    token: str
    """The secret PREVIEW_TOKEN."""

    def open_pull_request(self) -> tuple[int, str]:
        """Return the number of a new pull request, and the image tag that its job requests."""
        branch = uuid4().hex
        commit = self._commit(new_branch=branch)
        wait_for(lambda: branch in [each["name"] for each in self.gitea.api("GET", f"{self.path}/branches")])
        request = {"head": branch, "base": "main", "title": "A change"}
        number = self.gitea.api("POST", f"{self.path}/pulls", request)["number"]
        return number, f"pr-{number}-{commit}"

    def push(self, number: int) -> str:
        """Add a commit to a pull request, and return the image tag that its job requests."""
        branch = self.gitea.api("GET", f"{self.path}/pulls/{number}")["head"]["ref"]
        return f"pr-{number}-{self._commit(branch=branch)}"

    def close(self, number: int) -> None:
        self.gitea.api("PATCH", f"{self.path}/pulls/{number}", {"state": "closed"})

    def comments(self, number: int) -> list[str]:
        return [each["body"] for each in self.gitea.api("GET", f"{self.path}/issues/{number}/comments")]

    def _commit(self, **branch: str) -> Any:
        body = {"content": b64encode(b"a change").decode(), **branch}
        return self.gitea.api("POST", f"{self.path}/contents/{uuid4().hex}", body)["commit"]["sha"]


def create_preview_account(gitea: GiteaServer, mesh: str) -> None:
    """Create ACCOUNT with write access to the repository `mesh` (OWNER/NAME)."""
    gitea.create_user(ACCOUNT)
    gitea.api("PUT", f"/repos/{mesh}/collaborators/{ACCOUNT}", {"permission": "write"})


def connect_application(gitea: GiteaServer, mesh: str, registry_logins: str = "") -> ApplicationRepository:
    """After `forge setup`, store the secrets and create a repository with the application's workflow."""
    requests, path = f"/repos/{mesh}-preview-requests", f"/repos/{ORGANISATION}/application"
    mesh_token = gitea.create_token("write:repository", user=ACCOUNT)
    gitea.api("PUT", f"{requests}/actions/secrets/MESH_TOKEN", {"data": mesh_token})
    if registry_logins:
        gitea.api("PUT", f"{requests}/actions/secrets/REGISTRY_LOGINS", {"data": registry_logins})

    gitea.create_user("application-ci")
    gitea.api("PUT", f"{requests}/collaborators/application-ci", {"permission": "read"})
    token = gitea.create_token("write:issue", user="application-ci")
    gitea.api("POST", f"/orgs/{ORGANISATION}/repos", {"name": "application", "auto_init": True})
    gitea.api("PUT", f"{path}/actions/secrets/PREVIEW_TOKEN", {"data": token})
    workflow = gitea.api("GET", f"{requests}/contents/{APPLICATION_WORKFLOW}")["content"]
    gitea.api("POST", f"{path}/contents/.gitea/workflows/preview.yml", {"content": workflow})
    return ApplicationRepository(gitea, path, token)


def run_preview_jobs(runner: ActionsRunner) -> tuple[JobRun, JobRun]:
    """Run the application's next job and the job that answers its request. Return them in that order."""
    with ThreadPoolExecutor() as pool:
        application = pool.submit(runner.run, runner.take("pull_request"))
        try:
            request = runner.run_next("issues")
        except AssertionError as error:
            error.add_note(application.result().log)
            raise
        return application.result(), request
