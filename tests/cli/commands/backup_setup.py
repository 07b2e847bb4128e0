"""A mesh of folder nodes with one application, and commands that back it up to a REST server."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import jsonschema_rs
import pytest
from click.testing import CliRunner, Result

from gitmesh.assets import asset
from gitmesh.cli.main import cli
from gitmesh.core.model.backup import CREDENTIAL
from gitmesh.host.pull.backups.mesh_backup import MeshBackup
from gitmesh.trust.declaration_bytes import read_declaration
from tests.host.backup.cheap_keys import use_cheap_keys
from tests.host.backup.storage_servers import PASSWORD, USER, rest_storage
from tests.world import World, git

APP, DATA, URL = "notes@athens", "var/lib/mesh/notes/data", "rest:http://127.0.0.9:1"
MODULE = f"""\
module: notes
requires:
  data: {{host: directory, owner: '0:0', mode: '0700'}}
  cache: {{host: volume}}
  key: {{module: secret, takes: never}}
containers:
  notes:
    image: docker.io/library/notes:1.0@sha256:{"a" * 64}
    upgrade: {{major: automatic}}
    files: {{/key: '${{key:value}}'}}
    mounts: {{/data: data, /cache: cache}}
"""


def gitmesh(world: World, *arguments: str) -> Result:
    login = {"RESTIC_REST_USERNAME": USER, "RESTIC_REST_PASSWORD": PASSWORD}
    return CliRunner().invoke(cli, [*arguments, f"--repo={world.mesh}"], env=login, catch_exceptions=False)


def backup(world: World, *arguments: str) -> Any:
    """Run a subcommand. `enable` starts without continuous backups, which need a real server."""
    if arguments[0] == "enable" and not (world.mesh / f"handed/{CREDENTIAL}.yaml").exists():
        arguments = ("enable", "--continuous=off", *arguments[1:])
    with patch("gitmesh.app.backup.storage_check._node_routes", lambda _: ()):  # the nodes are only folders
        document = json.loads(gitmesh(world, "backup", *arguments, "--format=json").stdout)
    jsonschema_rs.validate(json.loads((asset("schemas") / "backups.json").read_text()), document)
    return document


def run_on(world: World, node: str, *options: str) -> Any:
    return backup(world, "run", "notes", f"--root={world.root(node)}", *options)["results"][0]


def deploy(world: World) -> None:
    world.commit_push()
    world.deploy()
    git(world.mesh, "fetch", "-q")


def declared(world: World, node: str) -> Any:
    return read_declaration(world.joined()[f"nodes/{node}/declaration.json"])


@pytest.fixture
def notes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """A mesh with one application, whose backups are enabled but not pulled yet."""
    monkeypatch.setattr(MeshBackup, "due_times", lambda _: {})  # slow, and tested in test_recover.py
    use_cheap_keys(monkeypatch, tmp_path / "storage")
    world = World.begin(tmp_path / "world", int(time.time()))
    git(world.mesh, "rm", "-rq", "assignments/athens", "assignments/sparta", "assignments/delphi/caddy.yaml")
    world.write("modules/notes/module.yaml", MODULE)
    world.write("assignments/athens/notes.yaml", "{}\n")
    deploy(world)
    world.round()
    (world.root("athens") / DATA / "note").write_text("first")
    with rest_storage(tmp_path / "storage") as storage:
        backup(world, "enable", storage.url, "--wait=0")
        world.deploy()
        world.pull("delphi")
        yield world
