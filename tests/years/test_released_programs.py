"""The previous release reads what this one publishes, and this one fails visibly on a later format."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from gitmesh import __version__
from gitmesh.app.keys.first_keys import CONTROLLER_KEY
from gitmesh.catalogue.bundled import release_files
from gitmesh.trust import canonical
from gitmesh.trust.envelope import DocumentKind, read_unverified, sign
from gitmesh.trust.keys import SigningKey, read_key
from tests.cli.mesh_setup import gitmesh
from tests.webhook import Webhook, serving_webhook
from tests.world import NODES, World, git
from tests.years.released_programs import PREVIOUS, ReleasedProgram

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git]

UNREADABLE = 75


@pytest.fixture
def webhook() -> Iterator[Webhook]:
    with serving_webhook() as hook:
        yield hook


@pytest.fixture(autouse=True)
def _first_root_of_the_previous_release(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("gitmesh.trust.root.FORMAT", PREVIOUS)


def deployed_mesh(folder: Path, release: str, webhook: Webhook) -> World:
    """Return a healthy mesh with the modules and formats of `release`, deployed by the current code."""
    world = World.begin(folder, int(time.time()))
    git(world.mesh, "rm", "-rq", "modules", "contracts", "assignments")
    vault = "modules/gitmesh-vault/module.yaml"
    for path in (vault, "contracts/secret.yaml"):
        world.write(path, release_files(release)[path].decode())
    world.write("assignments/delphi/gitmesh-vault.yaml", "holds: [mesh-vault]\n")
    world.edit("mesh.yaml", ["gitmesh"], release)
    world.edit("mesh.yaml", ["notify"], webhook.url)
    deploy(world)
    return world


def deploy(world: World) -> None:
    world.commit_push()
    result = world.deploy()
    assert (result.refusals, result.held) == ((), None)
    world.round()
    git(world.mesh, "fetch", "-q")


def test_previous_status_reads_a_mesh_until_its_upgrade_and_then_alerts(webhook, tmp_path_factory):
    program = ReleasedProgram.extract(PREVIOUS, tmp_path_factory.mktemp("program"))
    world = deployed_mesh(tmp_path_factory.mktemp("world"), PREVIOUS, webhook)
    status = ("status", "--repo", world.mesh)
    notify = (*status, "--notify", world.folder / "told.json")
    assert program.run(*notify).returncode == 0 and not webhook.heard

    world.edit("mesh.yaml", ["gitmesh"], __version__)
    deploy(world)
    assert gitmesh(*status).exit_code == 0
    assert program.run(*notify).returncode == UNREADABLE and len(webhook.heard) == 1


@pytest.mark.parametrize("unknown", ["formats", "shard", "record"])
def test_status_fails_and_alerts_on_a_later_format(unknown, webhook, tmp_path):
    world = deployed_mesh(tmp_path, __version__, webhook)
    files = world.deployed()
    approval = dict(read_unverified(files["approval.json"], DocumentKind.APPROVAL).payload)
    head = dict(read_unverified(files["deploy.json"], DocumentKind.DEPLOY).payload)

    def add_key(path: str) -> str:
        files[path] = canonical.encode({**json.loads(files[path]), "later": 1})
        return canonical.digest(files[path])

    if unknown == "formats":
        head |= {"formats": "99.0.0", "later": 1}
    elif unknown == "shard":
        approval["shards"] = {"0": add_key("shards/0.json")}
    else:
        approval["record_sha256"] = add_key("record.json")
    keys = [read_key(world.root("delphi") / CONTROLLER_KEY, SigningKey)]
    files["approval.json"] = sign(DocumentKind.APPROVAL, approval, keys)
    head["approval_sha256"] = canonical.digest(canonical.encode(approval))
    files["deploy.json"] = sign(DocumentKind.DEPLOY, head, keys)
    world.send("refs/heads/deploy", files)
    git(world.mesh, "fetch", "-q")

    result = gitmesh("status", "--repo", world.mesh, "--notify", tmp_path / "told.json", "--format=json")
    assert result.exit_code == UNREADABLE and len(webhook.heard) == 1
    if unknown == "formats":
        error = json.loads(result.stdout)["error"]
        assert "99.0.0" in error["message"] and error["command"] is None


def test_status_alerts_if_the_deployed_mesh_file_has_a_later_key(webhook, tmp_path):
    world = deployed_mesh(tmp_path, __version__, webhook)
    world.edit("mesh.yaml", ["later"], True)
    world.commit_push()
    world.send("refs/heads/deploy", world.deployed() | {"record.json": b'{"v":2}'})
    git(world.mesh, "fetch", "-q")
    result = gitmesh("status", "--repo", world.mesh, "--notify", tmp_path / "told.json")
    assert result.exit_code == 1 and len(webhook.heard) == 1


def test_previous_release_accepts_the_current_modules(tmp_path_factory):
    program = ReleasedProgram.extract(PREVIOUS, tmp_path_factory.mktemp("program"))
    world = World.begin(tmp_path_factory.mktemp("world"), int(time.time()))
    world.edit("mesh.yaml", ["gitmesh"], PREVIOUS)
    for path, blob in release_files().items():
        world.write(path, re.sub(r"(?m)^( +image: [^@\s]+)(?=\s)", rf"\1@sha256:{'a' * 64}", blob.decode()))
    world.commit_push()
    checked = program.run("check", "--repo", world.mesh, "--format=json")
    assert json.loads(checked.stdout)["refusals"] == []

    assert world.deploy().pushed
    for node in NODES:
        pulled = program.run("pull", "--root", world.root(node), "--format=json")
        assert not json.loads(pulled.stdout)["stale"], pulled.stdout
