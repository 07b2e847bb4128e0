"""`logs --requests` reads the request log of every edge."""

import json
import os
import sys

import pytest

from gitmesh import __version__
from gitmesh.core.model.request_log import REQUEST_LOG, REQUEST_LOG_FOLDER
from tests.cli.commands.test_replica_commands import SSH
from tests.cli.mesh_setup import gitmesh
from tests.world import NOW

pytestmark = [pytest.mark.integration, pytest.mark.rule("B26")]
EDGES = ("delphi", "sparta")


@pytest.mark.system
def test_requests_of_every_edge(world, tmp_path, monkeypatch):
    world.edit("mesh.yaml", ["gitmesh"], __version__)
    world.edit("mesh.yaml", [REQUEST_LOG], True)
    world.edit("assignments/delphi/caddy.yaml", ["replicas"], ["sparta"])
    world.commit_push()
    assert not world.deploy(world.pass_time(60)).refusals
    for node in EDGES:
        world.pull(node)
        folder = world.root(node) / "var/lib/mesh/caddy/config" / REQUEST_LOG_FOLDER
        folder.mkdir(parents=True)
        labels = (f"{each} GET example.org /{node}/{each}" for each in ("gitea_athens", "umami_sparta"))
        entries = ({"ts": NOW, "user_id": each, "duration": 0.5, "status": 200} for each in labels)
        (folder / "requests.log").write_text("".join(json.dumps(each) + "\n" for each in entries))
        (tmp_path / f"root-{node}").symlink_to(world.root(node))
    on_node = f'shift; exec {sys.executable} -m gitmesh logs --root "{tmp_path}/root-$NODE/" "$@"'
    programs = tmp_path / "programs"
    programs.mkdir()
    for name, text in {"ssh": SSH, "gitmesh": on_node, "sudo": '[ "$1" = -n ] && shift; exec "$@"'}.items():
        (programs / name).write_text(f"#!/bin/sh\n{text}\n")
        (programs / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
    monkeypatch.setattr("time.time", lambda: float(world.now))
    monkeypatch.setattr("gitmesh.app.remote.ssh.sharing_options", lambda _: ())

    def requests(name):
        done = gitmesh("logs", name, "--requests", "--format=json", "--repo", world.mesh)
        assert done.exit_code == 0, done.output
        return [(each["node"], each["path"]) for each in map(json.loads, done.stdout.splitlines())]

    assert requests("gitea") == [(each, f"/{each}/gitea_athens") for each in EDGES]
    assert [node for node, _ in requests("caddy")] == sorted(EDGES * 2)
