"""`gitmesh forge setup` with a real Gitea and folder nodes that reach it over SSH."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from gitmesh.app.ci_files import generate as ci_files
from gitmesh.app.forge_setup import run
from gitmesh.app.remote import access
from gitmesh.app.roles import history
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.core.declare import declarations
from gitmesh.core.model.format_versions import FORMAT
from gitmesh.core.model.remotes import key_roles
from gitmesh.deploy.run import Controller
from gitmesh.forge.base import Forge
from gitmesh.forge.connect import open_forge
from gitmesh.repo.git.transport import Access, RemoteError, Update, fetch, init_bare, push, remote_refs
from gitmesh.trust.documents import FRESH_REF, MOVED_REF
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.forge.gitea_server import SETUP_SCOPES, GiteaServer, generate_key, running_gitea
from tests.world import World, git

pytestmark = pytest.mark.real
CONTROLLER = "assignments/delphi/gitmesh-controller.yaml"


@pytest.fixture(scope="module")
def gitea() -> Iterator[GiteaServer]:
    with running_gitea() as server:
        yield server


@dataclass
class Operator:
    world: World
    gitea: GiteaServer
    forge: Forge

    def run(self, *arguments: str | Path) -> Result:
        return gitmesh(*arguments, "--repo", self.world.mesh)

    def setup(self, code: int, *options: str) -> Any:
        key = self.world.folder / "id.pub"
        done = self.run(
            "forge", "setup", self.forge.url, "--ssh-key", key, "--wait=0", "--format=json", *options
        )
        assert done.exit_code == code, (done.output, done.exception)
        return validated_json("forge-setup", done)

    def on_node(self, node: str, *arguments: str | Path) -> str:
        done = gitmesh(*arguments, "--root", self.world.root(node))
        assert done.exit_code == 0, (done.output, done.exception)
        return done.stdout

    def start(self, *nodes: str) -> None:
        for node in nodes:
            self.world.enrol(node)
        self.world.commit_push()
        self.on_node("delphi", "deploy")

    def merge(self) -> str:
        """Pass the open pull request's check, merge it, and return the new commit of main."""
        (request,) = self.forge.pull_requests()
        self.forge.set_status(request.commit, ci_files.ci_files("gitea").check, "success", "")
        self.gitea.merge(self.forge.full_name, request.number)
        git(self.world.mesh, "switch", "-q", "main")
        git(self.world.mesh, "pull", "-q", "origin", "main")
        return git(self.world.mesh, "rev-parse", "HEAD")


@pytest.fixture
def operator(gitea: GiteaServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Operator:
    return create_operator(gitea, tmp_path, monkeypatch)


def create_operator(gitea: GiteaServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Operator:
    """Create an undeployed local mesh and a token. The operator's ssh uses a key of its own."""
    world = World.begin(tmp_path, int(time.time()), enrolled=())
    for name in ("athens/gitea", "sparta/postgres", "delphi/caddy"):
        (world.mesh / f"assignments/{name}.yaml").unlink()
    world.write(CONTROLLER, "holds: [mesh-controller]\ngrants: [host-job]\n")
    world.commit_push()
    generate_key(tmp_path / "id")
    (tmp_path / "ssh_config").write_text(
        f"IdentityFile {tmp_path}/id\nIdentityAgent none\nUserKnownHostsFile {tmp_path}/known_hosts\n"
    )
    ssh = tmp_path / "bin/ssh"
    ssh.parent.mkdir()
    ssh.write_text(
        f'#!/bin/sh\nexec {shutil.which("ssh")} -F {tmp_path}/ssh_config "$@"\n'
    )  # a later -F wins
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", f"{ssh.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("GITMESH_FORGE_TOKEN", gitea.create_token(*SETUP_SCOPES))
    monkeypatch.setattr(ci_files, "build_wheel", lambda: b"no job runs in these tests")
    return Operator(world, gitea, open_forge("gitea", f"{gitea.url}/acme/{tmp_path.name}"))


@pytest.fixture
def two_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Register each key on only one repository, as GitHub requires."""
    monkeypatch.setattr(
        declarations, "key_roles", lambda _, controller: key_roles("github", controller=controller)
    )


@pytest.mark.usefixtures("two_keys")
@pytest.mark.system
def test_running_mesh_moves_and_an_offline_node_follows_later(operator: Operator) -> None:
    world = operator.world
    operator.start("delphi", "athens")
    assert operator.setup(75)["waiting"].keys() == {"main"}
    operator.on_node("delphi", "deploy")
    operator.on_node("delphi", "pull")
    assert world.installed("delphi").origin == world.origin
    assert operator.setup(75)["waiting"].keys() == {"delphi"} and not world.refs(MOVED_REF)
    operator.on_node("delphi", "pull")
    assert operator.setup(75)["waiting"].keys() == {"delphi", "athens"}
    operator.on_node("delphi", "pull")
    origin = world.installed("delphi").origin
    assert origin == git(world.mesh, "remote", "get-url", "origin") != world.origin

    assert (
        operator.run("node", "pause", "athens", "--reason=test", "--until=2099-01-01", "--pr").exit_code == 0
    )
    merged = operator.merge()
    deployed = json.loads(operator.on_node("delphi", "deploy", "--format=json"))
    assert deployed["commit"] == merged and deployed["pushed"]

    operator.on_node("athens", "pull")
    assert operator.setup(75)["waiting"].keys() == {"athens"}
    operator.on_node("athens", "pull")
    assert world.installed("athens").origin == origin
    assert operator.setup(0)["changes"] == []


def test_frozen_repository_accepts_no_deploy_or_push(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """The repository is frozen while a renewal is about to be pushed."""
    cache, publish, before = world.folder / "scratch.git", Controller._push, world.refs(FRESH_REF)
    init_bare(cache)

    def freeze_first(*arguments: Any) -> tuple[str, ...]:
        history.History(cache, Access()).freeze(world.origin, "/new.git", world.now)
        return publish(*arguments)

    monkeypatch.setattr(Controller, "_push", freeze_first)
    assert world.deploy(world.pass_time(2 * 86400)).held and world.refs(FRESH_REF) == before
    Path(shutil.copy(asset("hooks") / "pre-receive", world.bare / "hooks")).chmod(0o755)
    with pytest.raises(subprocess.CalledProcessError) as refused:
        world.commit_push()
    assert "git remote set-url origin /new.git" in refused.value.stderr
    status = gitmesh("status", "--repo", world.mesh)
    assert status.exit_code == 1 and "git remote set-url origin /new.git" in status.output


def test_dry_run_and_refusals_change_nothing(operator: Operator) -> None:
    world, forge = operator.world, operator.forge
    before = world.refs()
    planned = {each["setting"] for each in operator.setup(0, "--dry-run")["changes"]}
    assert {"repository", "files", "freeze", "history", "protection"} <= planned
    assert operator.run("forge", "setup", f"{forge.server}/nobody/mesh", "--dry-run").exit_code == 1
    assert forge.repository() is None
    operator.gitea.api("POST", "/orgs/acme/repos", {"name": forge.name, "auto_init": True})
    operator.setup(3)
    assert forge.sibling(f"{forge.name}-mailbox").repository() is None
    assert world.refs() == before and not git(world.mesh, "status", "--porcelain")


def test_old_mesh_is_refused_before_the_forge_changes(operator: Operator) -> None:
    operator.start("delphi")
    operator.world.edit("mesh.yaml", ["gitmesh"], "0.6.0")
    operator.world.commit_push()
    assert operator.setup(3)["error"]["command"] == "gitmesh upgrade"
    assert operator.forge.repository() is None


@pytest.mark.system
def test_rerun_corrects_drift_and_proposes_an_upgrade(
    operator: Operator, monkeypatch: pytest.MonkeyPatch
) -> None:
    operator.setup(0)
    operator.forge.call("DELETE", "/branch_protections/deploy")
    for options in (["--dry-run"], []):
        assert [each["setting"] for each in operator.setup(0, *options)["changes"]] == ["protection"]
    monkeypatch.setattr(ci_files, "build_wheel", lambda: b"a newer gitmesh")
    for _ in range(2):
        assert operator.setup(75)["waiting"].keys() == {"main"}
    operator.merge()
    assert operator.setup(0)["changes"] == []


@pytest.mark.soak
def test_setup_resumes_after_every_step(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    world, apply, interrupted = operator.world, run._Setup._apply, []
    operator.start("delphi")

    def apply_one(setup: Any, plan: Any) -> None:
        for each in plan:
            apply(setup, [each])
            if setup.result.changes:
                interrupted.append(each.setting)
                raise RemoteError("interrupted")

    def push_once(cache: Path, url: str, updates: Any, **options: Any) -> None:
        push(cache, url, updates, **options)
        if updates:
            raise RemoteError("interrupted")

    monkeypatch.setattr(run._Setup, "_apply", apply_one)
    monkeypatch.setattr(history, "push", push_once)
    for _ in range(30):
        done = operator.run(
            "forge", "setup", operator.forge.url, "--wait=0", "--ssh-key", world.folder / "id.pub"
        )
        operator.on_node("delphi", "deploy")
        operator.on_node("delphi", "pull")
        if done.exit_code == 0:
            break
    assert done.exit_code == 0, done.output
    assert {"repository", "files", "clone", "key", "protection"} <= set(interrupted)
    assert world.refs(MOVED_REF) and operator.run("audit").exit_code == 0


@pytest.mark.system
@pytest.mark.usefixtures("two_keys")
def test_new_mesh_adds_and_revokes_nodes(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    world = operator.world
    git(world.mesh, "remote", "remove", "origin")
    operator.setup(0)
    for node in ("delphi", "athens"):
        token, document = world.folder / f"{node}.token", world.folder / "enrolment"
        git(world.mesh, "switch", "-qc", node)
        added = operator.run("node", "add", node, "--token-file", token).output
        git(world.mesh, "commit", "-qam", "Add a node")
        words = shlex.split(re.findall(r"gitmesh (enrol .*) --token -", added)[0])
        printed = operator.on_node(node, *words, "--token-file", token, "--no-pull")
        document.write_text(max(printed.split(), key=len))
        fingerprint = re.findall(r"(?:[a-z]{5}-){4}[a-z]{5}", printed)[0]
        done = operator.run(
            "node", "accept", node, "--document", document, "--fingerprint", fingerprint, "--pr"
        )
        assert done.exit_code == 0, done.output
        operator.merge()
        operator.on_node("delphi", "deploy")
        operator.on_node(node, "pull")
    assert operator.setup(0)["changes"] == []

    mesh, access, cache = (
        open_mesh(world.mesh).mesh,
        world.installed("athens").access(),
        world.folder / "x.git",
    )
    init_bare(cache)
    (commit,) = fetch(cache, mesh.origin, [FRESH_REF], access=access).values()
    with pytest.raises(RemoteError):
        push(cache, mesh.origin, [Update("refs/heads/other", commit)], access=access)

    with monkeypatch.context() as without_token:
        without_token.delenv("GITMESH_FORGE_TOKEN")
        done = operator.run("node", "revoke", "athens")
    assert done.exit_code == 0 and f"gitmesh forge setup {operator.forge.url}" in done.output
    assert open_mesh(world.mesh).mesh.nodes["athens"].state == "revoked"
    git(world.mesh, "reset", "-q", "--hard")
    assert operator.run("node", "revoke", "athens", "--pr").exit_code == 0
    assert operator.setup(0)["changes"] == [], "setup must not undo a revocation that awaits its merge"
    for url in (mesh.origin, mesh.mailbox):
        assert remote_refs(url, access=world.installed("delphi").access())
        with pytest.raises(RemoteError):
            remote_refs(url, access=access)


@pytest.mark.system
def test_revoking_the_controller_asks_and_can_be_undone(
    operator: Operator, monkeypatch: pytest.MonkeyPatch
) -> None:
    mesh = operator.world.mesh
    operator.start("delphi")
    for _ in range(6):
        setup = ("forge", "setup", operator.forge.url, "--ssh-key", mesh.parent / "id.pub", "--wait=0")
        if operator.run(*setup).exit_code == 0:
            break
        operator.on_node("delphi", "deploy")
        operator.on_node("delphi", "pull")
    keys = operator.forge.deploy_keys()

    with monkeypatch.context() as terminal:
        terminal.setattr("gitmesh.cli.commands.node.is_interactive", lambda: True)
        assert CliRunner().invoke(cli, ["node", "revoke", "delphi", f"--repo={mesh}"], "n\n").exit_code
    assert operator.forge.deploy_keys() == keys and not git(mesh, "status", "--porcelain")

    done = operator.run("node", "revoke", "delphi")
    assert done.exit_code == 0 and not operator.forge.deploy_keys()
    assert "git stash && gitmesh forge setup" in done.stderr
    git(mesh, "stash")
    operator.setup(0)
    operator.on_node("delphi", "deploy")


@pytest.mark.soak
def test_upgrade_resumes_and_proposes_one_pull_request(
    operator: Operator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The node has no SSH server, but already reports this version."""
    world, old_wheel, new_wheel = operator.world, "gitmesh-0.7.0-py3-none-any.whl", ci_files.WHEEL
    world.edit("mesh.yaml", ["gitmesh"], "0.7.0")
    operator.start("delphi")
    with monkeypatch.context() as patch:
        patch.setattr(ci_files, "WHEEL", old_wheel)
        for _ in range(3):
            operator.run(
                "forge", "setup", operator.forge.url, "--ssh-key", world.folder / "id.pub", "--wait=0"
            )
            gitmesh("deploy", "--root", world.root("delphi"))
            operator.on_node("delphi", "pull")
        operator.setup(0)
    monkeypatch.setattr(access, "_direct_host", lambda *_: "closed")
    with (world.folder / "ssh_config").open("a") as config:
        config.write("Host closed\n  ProxyCommand false\n")

    def upgrade(code: int) -> Any:
        done = operator.run("upgrade", "--yes", "--wait=1", "--format=json")
        assert done.exit_code == code, (done.output, done.exception)
        return validated_json("upgraded", done)

    before = git(world.mesh, "rev-parse", "HEAD")
    for interrupted in ("publish.scratch.Scratch.commit", "publish.publisher._push"):
        with monkeypatch.context() as patch:
            patch.setattr(f"gitmesh.app.{interrupted}", step := Mock(side_effect=KeyboardInterrupt))
            done = operator.run("upgrade", "--yes")
            assert step.called, done.output
    assert upgrade(75)["pull_request"] == upgrade(75)["pull_request"]
    changed = git(world.mesh, "diff", "--name-status", "--no-renames", before, operator.merge())
    assert changed.splitlines() == [
        f"D\t.gitea/{old_wheel}",
        f"A\t.gitea/{new_wheel}",
        "M\t.gitea/requirements.txt",
        "M\tmesh.yaml",
    ]
    for command in ("deploy", "deploy", "pull"):
        operator.on_node("delphi", command)
    result = upgrade(0)
    assert (result["files"], result["formats"]) == ([], FORMAT)
