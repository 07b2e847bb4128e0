"""`gitmesh forge setup` with a folder node, mock APIs, and local repositories behind a stand-in for ssh."""

from __future__ import annotations

import os
import socket
import subprocess
import time
from pathlib import Path

import pytest
from click.testing import Result

from tests.cli.mesh_setup import gitmesh
from tests.cli.test_json_schemas import validated_json
from tests.forge.mock_forges import TOKEN, MockForge
from tests.world import World, git

pytestmark = pytest.mark.integration
HOST_KEY = "127.0.0.1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPwxhv95+8XFqwtfwICe7S0o8bWKR24t+j+FFlrTYJ9I"
_SSH = """\
#!/bin/sh
cd "$(dirname "$0")"
if [ -e denied ]; then echo 'Permission denied (publickey).' >&2; exit 255; fi
for command; do :; done
exec sh -c "$command"
"""


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    """An undeployed mesh with a controller."""
    world = World.begin(tmp_path, int(time.time()), enrolled=())
    world.write("assignments/delphi/gitmesh-controller.yaml", "holds: [mesh-controller]\n")
    world.commit_push()
    for name in ("mesh", "mesh-mailbox"):
        git(tmp_path, "init", "-q", "--bare", f"forge/acme/{name}.git")
    ssh = tmp_path / "forge/ssh"
    ssh.write_text(_SSH)
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", f"{ssh.parent}:{os.environ['PATH']}")
    monkeypatch.setattr("gitmesh.forge.connect.find_token", lambda *_: TOKEN)
    monkeypatch.setattr("gitmesh.app.ci.files.build_wheel", lambda: b"no job runs in these tests")
    monkeypatch.setattr("gitmesh.app.forge_setup.mesh_files.find_host_keys", lambda _: [HOST_KEY])
    return world


def set_up(site: World, code: int, *arguments: str) -> Result:
    done = gitmesh("forge", "setup", *arguments, "--wait=0", "--format=json", "--repo", site.mesh)
    assert done.exit_code == code, (done.output, done.exception)
    return done


def declare_forge(site: World, mock: MockForge) -> None:
    site.edit("mesh.yaml", ["forge"], {"kind": "github", "url": f"{mock.url}/acme/mesh"})
    site.commit_push()


@pytest.mark.parametrize(
    ("kind", "keys"),
    [("github", "/repos/acme/{}/keys"), ("gitlab", "/projects/acme%2F{}/deploy_keys")],
    ids=["github", "gitlab"],
)
def test_running_mesh_moves(site: World, mock: MockForge, keys: str) -> None:
    def on_node(command: str) -> str:
        done = gitmesh(command, "--root", site.root("delphi"))
        assert done.exit_code == 0, (done.output, done.exception)
        return done.output

    for name in ("athens/gitea", "sparta/postgres", "delphi/caddy"):
        (site.mesh / f"assignments/{name}.yaml").unlink()
    site.enrol("delphi")
    site.commit_push()
    on_node("deploy")
    set_up(site, 75, f"{mock.url}/acme/mesh")
    on_node("deploy")
    (denied := site.folder / "forge/denied").touch()
    assert "publickey" not in on_node("pull")
    denied.unlink()
    assert "publickey" in validated_json("forge-setup", set_up(site, 75))["waiting"]["delphi"]
    on_node("pull")
    assert site.installed("delphi").origin == "git@127.0.0.1:acme/mesh.git"
    assert validated_json("forge-setup", set_up(site, 0))["changes"] == []
    assert [len(mock.objects[keys.format(each)]) for each in ("mesh", "mesh-mailbox")] == [2, 2]


def test_another_url_needs_the_move_option(site: World, mock: MockForge) -> None:
    set_up(site, 2)
    declare_forge(site, mock)
    set_up(site, 3, f"{mock.url}/acme/other")
    assert not mock.requests
    set_up(site, 0, f"{mock.url}/acme/other", "--move", "--dry-run")


def test_uncommitted_settings_are_refused_before_anything_is_created(site: World, mock: MockForge) -> None:
    site.write("mesh.yaml", (site.mesh / "mesh.yaml").read_text() + "# a draft\n")
    set_up(site, 1, f"{mock.url}/acme/mesh")
    assert {each[0] for each in mock.requests} == {"GET"}


def test_suggested_command_moves_unpushed_commits_off_main(site: World, mock: MockForge) -> None:
    declare_forge(site, mock)
    git(site.mesh, "commit", "-q", "--allow-empty", "-m", "Draft")
    output = gitmesh("unassign", "gitea", "athens", "--pr", "--repo", site.mesh).output
    subprocess.run(["sh", "-c", output.partition("try: ")[2]], cwd=site.mesh, check=True)
    assert git(site.mesh, "log", "--format=%s", "main..HEAD") == "Draft"


def test_forge_inside_the_mesh_gets_a_warning(
    site: World, mock: MockForge, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *rest: resolve("127.0.0.1", *rest))
    monkeypatch.setenv("no_proxy", "*")
    site.edit("assignments/athens/gitea.yaml", ["values", "web.name"], "code.example.org")
    site.commit_push()
    for host, warns in (("code", True), ("other", False)):
        done = set_up(site, 0, f"http://{host}.example.org:{mock.server_port}/acme/mesh", "--dry-run")
        assert ("gitea@athens" in done.stderr) is warns
