"""The controller posts statuses and comments to a real Gitea, with a token from the vault."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from gitmesh.app.ci import COMMENTS_VARIABLE
from gitmesh.cli.main import cli
from gitmesh.deploy.standby import STATUS_TOKEN_VARIABLE
from gitmesh.forge.connect import open_forge
from gitmesh.trust.keys import SigningKey, write_key
from tests.cli.mesh_setup import file_contents, gitmesh
from tests.forge.gitea_server import GiteaServer, running_gitea, wait_for
from tests.world import NODES, World, git, git_object_bytes

pytestmark = [pytest.mark.real, pytest.mark.in_process_git]


@dataclass
class Mirror:
    """A mesh whose commits are also on Gitea."""

    world: World
    server: GiteaServer

    def merge(self) -> str:
        commit = self.world.commit_push()
        git(self.world.mesh, "push", "-q", f"{self.server.url}/acme/mesh.git", "main")
        wait_for(lambda: not self.server.api("GET", "/repos/acme/mesh")["empty"])
        return commit

    def deploy(self, *options: str | Path) -> Result:
        return gitmesh("deploy", "--root", self.world.root("delphi"), *options)

    def history(self, commit: str) -> list[str]:
        found = self.server.api("GET", f"/repos/acme/mesh/statuses/{commit}")
        return [
            f"{each['status']}: {each['description']}" for each in sorted(found, key=lambda one: one["id"])
        ]

    def enter_token(self, token: str) -> Result:
        return CliRunner().invoke(cli, ["forge", "token", "--repo", str(self.world.mesh)], input=f"{token}\n")


@pytest.fixture
def mirror(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Mirror]:
    world = World.begin(tmp_path)
    monkeypatch.setattr("time.time", lambda: world.now)
    monkeypatch.setattr("gitmesh.app.ci.feedback._API_SECONDS", 120)  # Gitea shares a busy machine
    for node in ("athens", "sparta"):
        shutil.rmtree(world.mesh / "assignments" / node)
    (world.mesh / "assignments/delphi/caddy.yaml").unlink()
    world.write(
        "assignments/sparta/gitmesh-controller.yaml", "holds: [mesh-controller]\ngrants: [host-job]\n"
    )
    with running_gitea() as server:
        server.api("POST", "/orgs/acme/repos", {"name": "mesh", "private": True})
        world.edit("mesh.yaml", ["forge"], {"kind": "gitea", "url": f"{server.url}/acme/mesh"})
        world.commit_push()
        git(world.mesh, "config", "http.extraHeader", f"Authorization: Bearer {server.token}")
        yield Mirror(world, server)


def enable_statuses(mirror: Mirror) -> Path:
    """Supply a bot's token, check that only the controller's node receives it, and return its file there."""
    world, server = mirror.world, mirror.server
    server.create_user("bot")
    server.api("PUT", "/repos/acme/mesh/collaborators/bot", {"permission": "write"})
    token = server.create_token("write:repository", user="bot")
    assert [mirror.enter_token(each).exit_code for each in ("", "mistyped")] == [2, 1]
    commenting = server.create_token("write:repository", "write:issue", user="bot")
    forges = (open_forge("gitea", f"{server.url}/acme/mesh", each) for each in (token, commenting))
    assert [each.forbids_comments() for each in forges] == [True, False]
    assert not git(world.mesh, "status", "--porcelain")
    done = mirror.enter_token(token)
    assert done.exit_code == 0, done.output
    mirror.merge()
    world.deploy()
    world.round()
    assert token.encode() not in git_object_bytes(world.bare) + done.output.encode()
    (file,) = [
        world.root(node) / path
        for node in NODES
        for path, blob in file_contents(world.root(node)).items()
        if token.encode() in blob
    ]
    assert file.is_relative_to(world.root("sparta") / "run")
    return file


def check_comments(mirror: Mirror, monkeypatch: pytest.MonkeyPatch) -> None:
    """Merge pull requests in every way, first with a token that can only set statuses."""
    world, server = mirror.world, mirror.server
    url, repository = f"{server.url}/acme/mesh.git", "/repos/acme/mesh"
    monkeypatch.setenv(COMMENTS_VARIABLE, "merged")

    def merge(style: str, node: str, address: str) -> tuple[int, str]:
        world.edit(f"nodes/{node}.yaml", ["address"], address)
        git(world.mesh, "commit", "-qam", f"Move {node}")
        world.write("README.md", address)
        git(world.mesh, "commit", "-qam", "Describe the move")
        git(world.mesh, "push", "-q", url, f"HEAD:refs/heads/{address}")
        request = {"head": address, "base": "main", "title": style}
        number = server.api("POST", f"{repository}/pulls", request)["number"]
        server.merge("acme/mesh", number, style)
        git(world.mesh, "fetch", "-q", url, "main")
        git(world.mesh, "reset", "-q", "--hard", "FETCH_HEAD")
        git(world.mesh, "push", "-q", "origin", "main")
        return number, git(world.mesh, "rev-parse", "HEAD")

    def comments(number: int) -> list[dict[str, str]]:
        return list(server.api("GET", f"{repository}/issues/{number}/comments"))

    number, commit = merge("merge", "athens", "10.7.0.30")
    mirror.deploy()
    assert "write:issue" in mirror.history(commit)[-1] and not comments(number)

    token = server.create_token("write:repository", "write:issue", "read:user", user="bot")
    Path(os.environ[STATUS_TOKEN_VARIABLE]).write_text(f"gitea {server.url}/acme/mesh {token}")
    styles = enumerate(zip(("merge", "squash", "rebase"), NODES, strict=True))
    merged = [merge(style, node, f"10.7.0.4{index}") for index, (style, node) in styles]
    mirror.deploy()
    login = Path(os.environ[STATUS_TOKEN_VARIABLE]).read_text()
    world.round()
    Path(os.environ[STATUS_TOKEN_VARIABLE]).write_text(login)  # the pull has restored the first token
    mirror.deploy()
    for number, commit in merged:
        (comment,) = comments(number)
        (status,) = server.api("GET", f"{repository}/commits/{commit}/status")["statuses"]
        assert (status["status"], status["target_url"]) == ("success", comment["html_url"])
        assert mirror.history(commit)[0].startswith("pending") and "applied on" in comment["body"]


def test_statuses_follow_the_deployment(mirror: Mirror, monkeypatch: pytest.MonkeyPatch) -> None:
    world, module = mirror.world, mirror.world.mesh / "modules/gitmesh-controller/module.yaml"
    original = module.read_text()
    monkeypatch.setenv(STATUS_TOKEN_VARIABLE, str(enable_statuses(mirror)))

    def merge_and_deploy(exit_code: int = 0, *options: str | Path) -> str:
        commit = mirror.merge()
        done = mirror.deploy(*options)
        assert done.exit_code == exit_code, done.output
        return commit

    world.write("README.md", "No declaration changes.\n")
    assert mirror.history(merge_and_deploy()) == ["success: no service is affected"]

    world.write("assignments/athens/missing.yaml", "")
    assert mirror.history(merge_and_deploy(3))[0].startswith("failure: refused[")
    (world.mesh / "assignments/athens/missing.yaml").unlink()

    write_key(world.folder / "other.key", SigningKey.generate())
    assert mirror.history(merge_and_deploy(1, "--key", world.folder / "other.key"))[0].startswith("failure")

    world.edit("nodes/athens.yaml", ["address"], "10.7.0.21")
    superseded = merge_and_deploy()
    world.edit("nodes/athens.yaml", ["address"], "10.7.0.22")
    commit = merge_and_deploy()
    mirror.deploy()
    assert [each.partition(":")[0] for each in mirror.history(commit)] == ["pending"]
    world.pass_time(6 * 3600)
    world.pull("delphi")
    world.pull("sparta")
    mirror.deploy()
    state, _, reason = mirror.history(commit)[-1].partition(":")
    assert (state, "athens" in reason, len(mirror.history(commit))) == ("pending", True, 2)

    world.pull("athens")
    mirror.server.api("DELETE", "/repos/acme/mesh/collaborators/bot")
    rejected = mirror.deploy()
    assert (rejected.exit_code, "HTTP 404" in rejected.stderr) == (0, True), rejected.output
    mirror.server.api("PUT", "/repos/acme/mesh/collaborators/bot", {"permission": "write"})
    world.pass_time(120)  # a rejected status is not repeated sooner
    mirror.deploy()
    mirror.deploy()
    assert mirror.history(commit)[2].startswith("success")
    assert [each.partition(":")[0] for each in mirror.history(superseded)] == ["pending", "warning"]

    check_comments(mirror, monkeypatch)
    assert gitmesh("forge", "token", "--remove", "--repo", world.mesh).exit_code == 0
    assert module.read_text() == original and not [*world.mesh.glob("handed/*")]
