"""Merge pull requests on a mock forge, with real deploys, pulls and reports."""

import time
from contextlib import contextmanager

from gitmesh.app.ci import COMMENTS_VARIABLE
from gitmesh.app.ci.feedback import deploy_with_feedback, has_pending_feedback
from gitmesh.deploy.standby import STATUS_TOKEN_VARIABLE
from gitmesh.forge.connect import open_forge
from tests.cli.mesh_setup import gitmesh
from tests.deploy.replicated_shop import running_shop
from tests.forge.mock_forges import TOKEN, running_mock
from tests.world import NODES, git

REPOSITORY = "/repos/acme/mesh"


class Scene:
    """Version 1 of `shop` serves on three nodes. Each merge is a squashed pull request."""

    def __init__(self, shop, mock):
        self.shop, self.world, self.mock = shop, shop.world, mock
        self.requests = mock.objects[f"{REPOSITORY}/pulls"]

    def merged(self):
        """Turn the clone's pushed commit into a pull request, and return its number."""
        number = len(self.requests) + 1
        commit = git(self.world.mesh, "rev-parse", "HEAD")
        self.mock.record_merge(REPOSITORY, number, title="Change", commit=commit, merged=self.world.now)
        return number

    def merge(self, *command):
        if command:
            done = gitmesh(*command, "--repo", self.world.mesh)
            assert done.exit_code == 0, done.output
        self.world.commit_push()
        return self.merged()

    def release(self, version, fault=""):
        if fault:
            (self.shop.database / f"{fault}-{version}").touch()
        self.shop.push(version)
        return self.merged()

    def revert(self, number):
        git(self.world.mesh, "revert", "--no-commit", self.requests[number - 1]["merge_commit_sha"])
        return self.merge()

    def run(self, *nodes):
        """Let `nodes` pull, run the controller, and return its number of requests to the forge."""
        self.world.pass_time(10)
        for node in nodes:
            self.world.pull(node)
        before = len(self.mock.requests)
        deploy_with_feedback(self.world.controller(), 0)
        return len(self.mock.requests) - before

    def settle(self):
        self.run()
        for _ in range(8):
            if has_pending_feedback(self.world.controller()):
                self.run(*NODES)

    def statuses(self, number):
        return self.mock.objects[f"{REPOSITORY}/statuses/{self.requests[number - 1]['merge_commit_sha']}"]

    def state(self, number):
        return self.statuses(number)[-1]["state"]

    def comment(self, number):
        (only,) = self.mock.objects[f"{REPOSITORY}/issues/{number}/comments"]
        return only["body"]

    def lose_ledger(self):
        (self.world.folder / "controller.posted.json").unlink()


@contextmanager
def running_scene(tmp_path, monkeypatch):
    with running_shop(tmp_path, int(time.time())) as shop, running_mock("github") as mock:
        monkeypatch.setattr("time.time", lambda: float(shop.world.now))
        forge = open_forge("github", f"{mock.url}/acme/mesh", TOKEN)
        forge.create()
        (tmp_path / "login").write_text(f"github {forge.url} {TOKEN}")
        monkeypatch.setenv(STATUS_TOKEN_VARIABLE, str(tmp_path / "login"))
        monkeypatch.setenv(COMMENTS_VARIABLE, "merged")
        shop.push(1)
        shop.step()
        shop.step()
        made = Scene(shop, mock)
        made.settle()
        yield made
    (tmp_path / "login").unlink()
