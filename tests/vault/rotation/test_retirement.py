"""A retired node loses its access, and its secrets rotate without counting as exposed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from gitmesh.app.edits.save_edits import write_changes
from gitmesh.app.errors import RefusedError
from gitmesh.app.keys.first_keys import ROOT_KEY
from gitmesh.app.nodes.retirement import retire_node
from gitmesh.app.workspace.checkout import open_mesh
from tests.cli.commands.test_removed_secret_holders import hand
from tests.cli.commands.test_rotate import run
from tests.cli.commands.test_status_progress import HELLO, healthy_world, status, warnings
from tests.cli.mesh_setup import gitmesh
from tests.vault.rotation.test_revocation import MOVE, MOVED, deploy, exposed
from tests.world import World

pytestmark = [pytest.mark.integration, pytest.mark.in_process_git, pytest.mark.rule("G14")]


def retire(world: World, name: str) -> str:
    """Write the retirement, and return its notes."""
    edit = retire_node(open_mesh(world.mesh).fetched(), name)
    write_changes(edit.checkout, edit.changes)
    return "\n".join(edit.notes)


def test_secrets_are_exposed_only_after_a_later_revocation(tmp_path: Path) -> None:
    world = World.begin(tmp_path)
    deploy(world)
    with pytest.raises(RefusedError, match="gitea@athens"):
        retire(world, "athens")
    deploy(world, MOVE)
    retire(world, "athens")
    deploy(world)
    retire(world, "athens")
    mesh = open_mesh(world.mesh).mesh
    assert mesh.rotations[MOVED] == 1 and not mesh.cut_off
    assert json.loads(world.joined()["nodes/athens/slice.json"])["state"] == "revoked"
    assert not exposed(world)

    deploy(world, "node revoke athens")
    assert MOVED in exposed(world)
    with pytest.raises(RefusedError):
        retire(world, "athens")


def test_mesh_is_healthy_after_the_vaults_node_retires(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = healthy_world(tmp_path, monkeypatch)
    old, new, public = world.root("delphi"), world.root("athens"), tmp_path / "vault.json"
    module = "modules/hello/module.yaml"
    for name, options in {"session": {}, "key": {"takes": "never"}, "token": {"source": "operator"}}.items():
        world.edit(module, ["requires", name], {"module": "secret", **options})
        world.edit(module, ["containers", "hello", "env", name.upper()], {"file": f"${{{name}:value}}"})
    world.write("values/hello.yaml", "mesh: {token: api-token}\n")
    assert hand(world, "api-token").exit_code == 0
    world.write("modules/agent/module.yaml", HELLO.replace("hello", "agent") % ("0" * 64))
    world.write("spreads/agent.yaml", "module: agent\nevery: true\n")
    deploy(world)
    world.round()

    public.write_text(gitmesh("vault", "keys", "--root", new, "--format", "json").output)
    run(world, "move", "gitmesh-vault@delphi", "athens")
    run(world, "trust", "vault", "--node=athens", f"--public={public}", f"--key={old / ROOT_KEY}")
    notes = retire(world, "delphi")
    deploy(world)
    gitmesh("vault", "recover", "--root", new, "--key", old / "etc/gitmesh/recovery.age")
    for _ in range(3):
        world.pull("athens", world.pass_time(60))

    assert "hello@athens.key" in notes and "api-token" in notes
    assert open_mesh(world.mesh).mesh.rotations == {"hello@athens.session": 1}
    assert not status(world)["causes"]
    assert not [each for each in warnings(world) if "delphi" in each]
