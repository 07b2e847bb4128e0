"""The hooks of a bare repository check and deploy pushes."""

from __future__ import annotations

import os
import select
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from gitmesh.app.keys.first_keys import CONTROLLER_KEY
from tests.ci.launchers import install_hooks
from tests.real import PROJECT
from tests.repo.sshd import serve
from tests.world import World

pytestmark = pytest.mark.integration

GITEA = "assignments/athens/gitea.yaml"


def git(folder: Path, *arguments: str, **more: str) -> subprocess.CompletedProcess[str]:
    own = {**os.environ, **more}
    return subprocess.run(
        ["git", *arguments], cwd=folder, env=own, capture_output=True, text=True, check=False
    )


@pytest.fixture
def world(tmp_path: Path) -> World:
    """An undeployed mesh whose origin has both hooks."""
    (tmp_path / "world").mkdir()
    world = World.begin(tmp_path / "world", now=int(time.time()))
    install_hooks(world, tmp_path)
    return world


def wait_until(true: Callable[[], object]) -> None:
    for _ in range(600):
        if true():
            return
        time.sleep(0.1)
    pytest.fail("it did not happen within a minute")


def deploy_log(world: World) -> str:
    file = world.bare / "gitmesh/deploy.log"
    return file.read_text() if file.exists() else ""


def commit(world: World, name: str | None = None, message: str = "a change") -> str:
    """Commit a new public name for gitea, or an invalid change if `name` is None."""
    if name is None:
        (world.mesh / GITEA).write_text("values: {}\n")
    else:
        world.edit(GITEA, ["values", "web.name"], name)
    git(world.mesh, "add", "-A")
    assert git(world.mesh, "commit", "-q", "-m", message).returncode == 0
    return git(world.mesh, "rev-parse", "HEAD").stdout.strip()


def push(world: World, *arguments: str) -> subprocess.CompletedProcess[str]:
    return git(world.mesh, "push", "origin", *arguments)


# --- pre-receive ---


@pytest.mark.rule("F5")
def test_refused_push_reports_why_and_leaves_no_objects(world: World) -> None:
    before = world.refs(), git(world.bare, "count-objects", "-v").stdout
    bad = commit(world)
    result = push(world, "main")
    assert result.returncode != 0
    assert "refused[value-missing]: gitea@athens.web.name" in result.stderr, result.stderr
    assert f"--> {GITEA}" in result.stderr and "= fix:" in result.stderr
    assert (world.refs(), git(world.bare, "count-objects", "-v").stdout) == before
    assert git(world.bare, "cat-file", "-e", bad).returncode != 0, "no object of it stays"
    assert not (world.bare / "gitmesh").exists(), "and nothing is deployed"


@pytest.mark.rule("F5")
@pytest.mark.parametrize("atomic", [(), ("--atomic",)])
def test_one_bad_ref_of_several_refuses_them_all(world: World, atomic: tuple[str, ...]) -> None:
    git(world.mesh, "branch", "fine")
    git(world.mesh, "tag", "v1")
    commit(world)
    before = world.refs()
    assert push(world, *atomic, "main", "fine", "v1", "main:another").returncode != 0
    assert world.refs() == before
    assert push(world, *atomic, "fine", "v1", "main:another").returncode == 0, "a draft may be anything"
    assert world.refs().keys() - before.keys() == {"refs/heads/fine", "refs/tags/v1", "refs/heads/another"}
    assert not (world.bare / "gitmesh").exists()


@pytest.mark.rule("F5")
def test_main_is_neither_deleted_nor_rewritten(world: World) -> None:
    before = world.refs()
    git(world.bare, "config", "receive.denyDeleteCurrent", "ignore")
    result = push(world, ":main")
    assert result.returncode != 0 and "main cannot be deleted" in result.stderr
    git(world.mesh, "commit", "-q", "--amend", "-m", "another history")
    result = push(world, "--force", "main")
    assert result.returncode != 0 and "cannot be rewritten" in result.stderr and "git revert" in result.stderr
    assert world.refs() == before


@pytest.mark.rule("F5")
def test_c68_rewrite_permission_is_single_use_and_logged(world: World) -> None:
    old = world.refs()["refs/heads/main"]
    git(world.bare, "config", "gitmesh.rewrite", "on")
    git(world.mesh, "commit", "-q", "--amend", "-m", "another history")
    bad = commit(world)
    assert push(world, "--force", "main").returncode != 0
    assert world.refs()["refs/heads/main"] == old, "what does not resolve uses no leave up"
    git(world.mesh, "reset", "-q", "--hard", f"{bad}^")
    result = push(world, "--force", "main")
    assert result.returncode == 0 and f"previous commit was {old}" in result.stderr
    new = world.refs()["refs/heads/main"]
    assert git(world.bare, "config", "--get-all", "gitmesh.rewritten").stdout == f"{old} {new}\n"
    git(world.mesh, "commit", "-q", "--amend", "-m", "yet another")
    assert "cannot be rewritten" in push(world, "--force", "main").stderr
    assert world.refs()["refs/heads/main"] == new


@pytest.mark.rule("F5")
@pytest.mark.system
def test_push_from_a_shallow_clone_is_checked(world: World) -> None:
    git(world.folder, "clone", "-q", "--depth=1", world.origin, "shallow")
    shallow = world.folder / "shallow"
    (shallow / "README.md").write_text("# another\n")
    git(shallow, "commit", "-qam", "from a shallow clone")
    assert git(shallow, "push", "origin", "main").returncode == 0
    (shallow / GITEA).write_text("values: {}\n")
    git(shallow, "commit", "-qam", "from a shallow clone")
    assert "refused[value-missing]" in git(shallow, "push", "origin", "main").stderr


@pytest.mark.rule("F6")
def test_a_push_larger_than_the_limit_is_refused_by_git(world: World) -> None:
    git(world.bare, "config", "receive.maxInputSize", "1m")
    (world.mesh / "large").write_bytes(os.urandom(2 << 20))
    before = world.refs()
    commit(world, "code.example.org")
    result = push(world, "main")
    assert result.returncode != 0 and "exceeds maximum allowed size" in result.stderr
    assert world.refs() == before


# --- post-receive ---


@pytest.mark.rule("F5")
@pytest.mark.system
def test_the_push_returns_while_the_deploy_runs(world: World, tmp_path: Path) -> None:
    slow, go = tmp_path / "slow", tmp_path / "go"
    slow.write_text(
        f'#!/bin/sh\n[ "$1" = deploy ] && until [ -e {go} ]; do sleep 0.05; done\n'
        f'exec {tmp_path}/gitmesh "$@"\n'
    )
    slow.chmod(0o755)
    git(world.bare, "config", "gitmesh.program", str(slow))
    commit(world, "code.example.org")
    result = push(world, "main")
    assert result.returncode == 0, result.stderr
    assert "gitmesh: deploying" in result.stderr
    assert "refs/heads/deploy" not in world.refs(), "it is not deployed yet"
    go.touch()
    wait_until(lambda: "refs/heads/deploy" in world.refs())
    assert b"code.example.org" in world.deployed()["nodes/athens/declaration.json"]
    wait_until(lambda: "deploy 1: published for athens, delphi, sparta" in deploy_log(world))
    assert (world.bare / "gitmesh").stat().st_mode & 0o077 == 0


@pytest.mark.rule("F5")
def test_deploy_closes_inherited_descriptors(world: World, tmp_path: Path) -> None:
    """Since 2.54, git passes hooks an extra descriptor and waits until it is closed."""
    git(world.bare, "config", "gitmesh.program", "/bin/sleep")
    read, write = os.pipe()
    given = f'exec "$0" 5>&{write} {write}>&-'
    result = subprocess.run(
        ["bash", "-c", given, PROJECT / "hooks/post-receive"],
        input=f"{'0' * 40} {'1' * 40} refs/heads/main\n",
        env={**os.environ, "GIT_DIR": str(world.bare)},
        pass_fds=[write], capture_output=True, text=True, check=False,
    )  # fmt: skip
    os.close(write)
    assert "deploying" in result.stderr, result.stderr
    assert select.select([read], [], [], 20)[0] and os.read(read, 1) == b"", "somebody has it still"
    os.close(read)


@pytest.mark.rule("F5")
@pytest.mark.system
def test_c71_last_of_consecutive_pushes_is_deployed(world: World) -> None:
    for number in range(4):
        commit(world, f"git{number}.example.org")
        assert push(world, "main").returncode == 0
    last = git(world.bare, "rev-parse", "main").stdout.strip()
    wait_until(lambda: deploy_log(world).count("deploy ") == 4)
    assert b"git3.example.org" in world.deployed()["nodes/athens/declaration.json"]
    assert last in world.deployed()["approval.json"].decode() or world.deploy().pushed == ()
    assert "failed" not in deploy_log(world)


def test_failed_deploy_is_logged_and_reported_at_the_next_push(world: World, tmp_path: Path) -> None:
    key = world.root("delphi") / CONTROLLER_KEY
    key.rename(tmp_path / "elsewhere")
    commit(world, "code.example.org")
    assert push(world, "main").returncode == 0, "what is wrong with the deploy is not the pusher's"
    wait_until(lambda: (world.bare / "gitmesh/failed").exists())
    assert "failed (exit 1)" in deploy_log(world) and "deploy.key" in deploy_log(world)
    (tmp_path / "elsewhere").rename(key)
    commit(world, "code2.example.org")
    result = push(world, "main")
    assert "the last deploy failed" in result.stderr
    wait_until(lambda: "deploy 1" in deploy_log(world))
    wait_until(lambda: not (world.bare / "gitmesh/failed").exists())


def test_hook_does_not_deploy_without_a_key(world: World) -> None:
    git(world.bare, "config", "--unset", "gitmesh.key")
    commit(world, "code.example.org")
    result = push(world, "main")
    assert result.returncode == 0 and "deploying" not in result.stderr
    assert not (world.bare / "gitmesh").exists()


@pytest.mark.real
@pytest.mark.rule("F7", "F5")
def test_over_ssh_each_key_has_its_own_refs(world: World, tmp_path: Path) -> None:
    accounts = {"athens": "GITMESH_NODE=athens", "operator": ""}
    with serve(tmp_path / "sshd", accounts) as server:

        def attempt(account: str, *refs: str) -> subprocess.CompletedProcess[str]:
            ssh = " ".join(["ssh", "-o BatchMode=yes", *server.options(account)])
            return git(world.mesh, "push", "--force", server.url(world.bare), *refs, GIT_SSH_COMMAND=ssh)

        commit(world, "code.example.org")
        before = world.refs()
        said = git(world.mesh, "commit-tree", "-m", "x", "HEAD^{tree}").stdout.strip()
        both = attempt("athens", f"{said}:refs/gitmesh/report/athens", "main")
        assert both.returncode != 0 and "may not update refs/heads/main" in both.stderr
        assert world.refs() == before
        assert attempt("athens", f"{said}:refs/gitmesh/report/athens").returncode == 0
        assert attempt("operator", "main").returncode == 0
        wait_until(lambda: "refs/heads/deploy" in world.refs())
        commit(world)
        assert "refused[value-missing]" in attempt("operator", "main").stderr


@pytest.mark.rule("S30")
def test_c73_deploy_ignores_user_git_hooks_and_settings(world: World, tmp_path: Path) -> None:
    sprung = tmp_path / "sprung"
    trap = tmp_path / "trap"
    (trap / "hooks").mkdir(parents=True)
    for name in ("reference-transaction", "post-commit", "pre-push", "post-checkout", "post-update"):
        for folder in (trap, trap / "hooks"):
            (folder / name).write_text(f"#!/bin/sh\necho {name} >>{sprung}\n")
            (folder / name).chmod(0o755)
    settings = Path(os.environ["GIT_CONFIG_GLOBAL"]).read_text()
    hostile = tmp_path / "gitconfig"
    hostile.write_text(
        f"{settings}[commit]\n gpgSign = true\n[gpg]\n program = false\n[tag]\n gpgSign = true\n"
        f"[push]\n gpgSign = true\n[init]\n templateDir = {trap}\n"
    )
    commit(world, "code.example.org")
    result = git(
        world.mesh, "-c", "push.gpgSign=false", "push", "origin", "main", GIT_CONFIG_GLOBAL=str(hostile)
    )
    assert result.returncode == 0, result.stderr
    wait_until(lambda: "deploy 1" in deploy_log(world))
    assert not sprung.exists()
    assert not list((world.bare / "gitmesh/controller.git").glob("hooks/*"))
