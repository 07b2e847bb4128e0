"""`gitmesh forge setup` with a folder node, mock APIs, and local repositories behind a stand-in for ssh."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
from click.testing import Result

from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.app.remote.waker import START_DEPLOY, Waker
from gitmesh.deploy.standby import CI, ROLE_VARIABLE, STANDBY
from gitmesh.trust.documents import MOVED_REF
from tests.ci.changes import add_staging_service
from tests.cli.json_output import validated_json
from tests.cli.mesh_setup import gitmesh
from tests.forge.gitea_server import generate_key
from tests.forge.mock_forges import TOKEN, MockForge, MockGitHub
from tests.world import World, git

pytestmark = pytest.mark.integration
HOST_KEY = "127.0.0.1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPwxhv95+8XFqwtfwICe7S0o8bWKR24t+j+FFlrTYJ9I"
_SSH = """\
#!/bin/sh
cd "$(dirname "$0")"
if echo "$*" | grep -qsf denied; then echo 'Permission denied (publickey).' >&2; exit 255; fi
for command; do :; done
exec sh -c "$command"
"""


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    """An undeployed mesh with a controller."""
    world = World.begin(tmp_path, int(time.time()), enrolled=())
    world.write(
        "assignments/delphi/gitmesh-controller.yaml", "holds: [mesh-controller]\ngrants: [host-job]\n"
    )
    world.commit_push()
    for name in ("mesh", "mesh-mailbox"):
        git(tmp_path, "init", "-q", "--bare", f"forge/acme/{name}.git")
    ssh = tmp_path / "forge/ssh"
    ssh.write_text(_SSH)
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", f"{ssh.parent}:{os.environ['PATH']}")
    monkeypatch.setattr("gitmesh.forge.connect.find_token", lambda *_: TOKEN)
    monkeypatch.setattr("gitmesh.app.ci_files.generate.build_wheel", lambda: b"no job runs in these tests")
    monkeypatch.setattr("gitmesh.app.forge_setup.mesh_files.find_host_keys", lambda _: [HOST_KEY])
    return world


def set_up(site: World, code: int, *arguments: str) -> Result:
    done = gitmesh("forge", "setup", *arguments, "--wait=0", "--format=json", "--repo", site.mesh)
    assert done.exit_code == code, (done.output, done.exception)
    return done


def on_node(site: World, node: str, *command: str) -> str:
    done = gitmesh(*command, "--root", site.root(node))
    assert done.exit_code == 0, (done.output, done.exception)
    return done.stdout


def deploy_to(site: World, *nodes: str) -> None:
    on_node(site, "delphi", "deploy")
    for node in nodes:
        on_node(site, node, "pull")


def start(site: World, *nodes: str) -> None:
    for name in ("athens/gitea", "sparta/postgres", "delphi/caddy"):
        (site.mesh / f"assignments/{name}.yaml").unlink()
    for node in nodes:
        site.enrol(node)
    site.commit_push()
    deploy_to(site, *nodes)


def deny(site: World, path: Path) -> Path:
    """Reject SSH connections that use files under `path`, until the returned file is deleted."""
    denied = site.folder / "forge/denied"
    denied.write_text(str(path))
    return denied


def assert_old_repository_deploys(site: World) -> None:
    site.edit("nodes/delphi.yaml", ["address"], "10.7.0.99")
    site.commit_push()
    deployed = json.loads(on_node(site, "delphi", "deploy", "--format=json"))
    assert deployed["pushed"] and deployed["commit"] == git(site.mesh, "rev-parse", "HEAD")
    assert not site.refs(MOVED_REF) and site.pull("delphi", int(time.time())).seq == deployed["deploy"]


def declare_forge(site: World, mock: MockForge) -> None:
    site.edit("mesh.yaml", ["forge"], {"kind": "github", "url": f"{mock.url}/acme/mesh"})
    site.commit_push()


@pytest.mark.parametrize(
    ("kind", "keys"),
    [("github", "/repos/acme/{}/keys"), ("gitlab", "/projects/acme%2F{}/deploy_keys")],
    ids=["github", "gitlab"],
)
@pytest.mark.system
def test_running_mesh_moves(site: World, mock: MockForge, keys: str) -> None:
    start(site, "delphi")
    set_up(site, 75, f"{mock.url}/acme/mesh")
    deploy_to(site)
    denied = deny(site, site.root("delphi"))
    assert "publickey" not in on_node(site, "delphi", "pull")
    denied.unlink()
    assert "publickey" in validated_json("forge-setup", set_up(site, 75))["waiting"]["delphi"]
    on_node(site, "delphi", "pull")
    set_up(site, 75)
    on_node(site, "delphi", "pull")
    assert site.installed("delphi").origin == "git@127.0.0.1:acme/mesh.git"
    assert validated_json("forge-setup", set_up(site, 0))["changes"] == []
    assert [len(mock.objects[keys.format(each)]) for each in ("mesh", "mesh-mailbox")] == [2, 2]

    # GitHub deletes the keys together with the token that registered them.
    registered = [mock.objects[keys.format(each)] for each in ("mesh", "mesh-mailbox")]
    for each in registered:
        each.clear()
    repaired = validated_json("forge-setup", set_up(site, 0))
    assert list(map(len, registered)) == [2, 2]
    assert any("token" in each for each in repaired["next"]) is isinstance(mock, MockGitHub)


@pytest.mark.system
def test_one_run_drives_the_switch_despite_an_unreachable_node(
    site: World, mock: MockForge, monkeypatch: pytest.MonkeyPatch
) -> None:
    """athens has no SSH login, and its timer fires whenever delphi pulls."""

    def run_as_root(_: Waker, node: str, script: str) -> None:
        if node != "delphi":
            raise ConnectionError("no login")
        command, nodes = ("deploy", [node]) if START_DEPLOY in script else ("pull", [node, "athens"])
        for each in nodes:
            subprocess.run([sys.executable, "-m", "gitmesh", command, "--root", site.root(each)], check=False)

    start(site, "delphi", "athens")
    monkeypatch.setattr(Waker, "_run_as_root", run_as_root)
    done = gitmesh("forge", "setup", f"{mock.url}/acme/mesh", "--wait=1", "--repo", site.mesh)
    assert done.exit_code == 0, (done.output, done.exception)
    assert "unreachable: athens: no login" in done.output
    assert site.installed("athens").origin == "git@127.0.0.1:acme/mesh.git"


def test_sync_names_a_pull_request_only_while_it_is_open(
    site: World, mock: MockForge, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gitmesh.app.waiting.poller.Poller.elapsed", 60)  # read the status only once
    mock.write("POST", "/orgs/acme/repos", {"name": "mesh"})
    declare_forge(site, mock)
    start(site, "delphi")
    gitmesh("node", "pause", "delphi", "--reason=test", "--until=2099-01-01", "--pr", "--repo", site.mesh)
    requests, sync = mock.objects["/repos/acme/mesh/pulls"], ("sync", "--wait=1", "--repo", site.mesh)
    url, while_open = requests[0]["html_url"], gitmesh(*sync)
    assert url in while_open.stderr
    requests.clear()
    assert url not in gitmesh(*sync).stderr
    monkeypatch.setattr("gitmesh.forge.connect.find_token", lambda *_: "")
    assert gitmesh(*sync).stdout.splitlines()[-1] == while_open.stdout.splitlines()[-1]


def test_disabled_deploy_keys_leave_the_mesh_unchanged(site: World, mock: MockGitHub) -> None:
    start(site, "delphi")
    before, mock.allows_deploy_keys = site.refs(), False
    assert "/organizations/acme/settings/deploy_keys" in set_up(site, 1, f"{mock.url}/acme/mesh").stdout
    assert site.refs() == before
    mock.allows_deploy_keys = True
    set_up(site, 75, f"{mock.url}/acme/mesh")
    assert not mock.objects["/repos/acme/mesh/keys"]


@pytest.mark.parametrize("node", ["delphi", "athens"])
@pytest.mark.system
def test_node_without_access_prevents_the_freeze(site: World, mock: MockForge, node: str) -> None:
    start(site, "delphi", "athens")
    set_up(site, 75, f"{mock.url}/acme/mesh")
    deny(site, site.root(node))
    deploy_to(site, "delphi", "athens")
    result = validated_json("forge-setup", set_up(site, 75))
    assert not site.refs(MOVED_REF) and result["waiting"].keys() == {node}
    assert_old_repository_deploys(site)

    cancel = result["next"][-1].partition(": ")[2]
    subprocess.run(["sh", "-c", cancel], cwd=site.mesh, check=True)
    deploy_to(site)
    assert site.pull(node, int(time.time())).remotes is None


@pytest.mark.system
def test_rejected_history_prevents_the_freeze(site: World, mock: MockForge) -> None:
    start(site, "delphi")
    set_up(site, 75, f"{mock.url}/acme/mesh")
    deploy_to(site, "delphi")
    forge = site.folder / "forge/acme/mesh.git"
    git(forge, "config", "receive.hideRefs", "refs/heads/deploy")
    set_up(site, 1)
    assert_old_repository_deploys(site)

    git(forge, "config", "--unset", "receive.hideRefs")
    set_up(site, 75)
    assert git(forge, "rev-parse", "main", "deploy") == git(site.bare, "rev-parse", "main", "deploy")
    on_node(site, "delphi", "pull")
    set_up(site, 0)


@pytest.mark.parametrize("role", [STANDBY, CI])
@pytest.mark.system
def test_inactive_workflow_does_not_weaken_the_protection(
    site: World, mock: MockForge, role: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.write(".github/workflows/deploy.yml", "")
    site.edit("modules/gitmesh-controller/module.yaml", ["jobs", "deploy", "env", ROLE_VARIABLE], STANDBY)
    monkeypatch.setenv(ROLE_VARIABLE, role)
    start(site, "delphi")
    set_up(site, 75, f"{mock.url}/acme/mesh")
    deploy_to(site, "delphi")
    set_up(site, 75)
    rules = {rule["type"] for each in mock.objects["/repos/acme/mesh/rulesets"] for rule in each["rules"]}
    assert ("update" in rules) is (role == STANDBY)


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
    output = gitmesh("remove", "gitea@athens", "--pr", "--repo", site.mesh).output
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


@pytest.mark.system
@pytest.mark.parametrize("change", ["removed", "production", "public", "no access", "operators"])
def test_preview_account_bypasses_main_only_while_that_is_safe(
    site: World, mock: MockForge, change: str
) -> None:
    def bypassing() -> list[list[int]]:
        rulesets = [each for each in mock.objects["/repos/acme/mesh/rulesets"] if ": main:" in each["name"]]
        return [[actor["actor_id"] for actor in each["bypass_actors"]] for each in rulesets]

    def requires_up_to_date() -> bool:
        return '"strict_required_status_checks_policy": true' in json.dumps(
            mock.objects["/repos/acme/mesh/rulesets"]
        )

    add_staging_service(site)
    git(site.mesh, "remote", "remove", "origin")
    access = mock.objects["/repos/acme/mesh/collaborators/mesh-bot/permission"] = {"permission": "write"}
    mock.objects["/users/mesh-bot"] = {"id": 77}
    set_up(site, 0, f"{mock.url}/acme/mesh", "--forge=github")
    assert bypassing() == [[], [77]] and not requires_up_to_date()
    assert json.loads(set_up(site, 0).stdout)["changes"] == []

    match change:
        case "removed":
            site.edit("mesh.yaml", ["previews"], {"limit": 2})
        case "production":
            site.edit("mesh.yaml", ["previews", "ci", "services"], ["gitea"])
        case "public":
            mock.objects["/repos/acme/mesh-preview-requests"]["private"] = False
        case "no access":
            access["permission"] = "read"
        case "operators":
            generate_key(site.folder / "operator")
            keys = ("--add", site.folder / "operator.pub", "--key", site.root("delphi") / ROOT_KEY)
            done = gitmesh("trust", "approvers", *keys, "--yes", "--repo", site.mesh)
            assert done.exit_code == 0, done.output
    site.commit_push()
    set_up(site, 0 if change == "removed" else 3)
    assert bypassing() == [[], []] and requires_up_to_date()
