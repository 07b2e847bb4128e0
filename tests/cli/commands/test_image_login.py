"""Private registry lookups use the mesh's credential, read from a real vault over a fake ssh."""

import os
import sys
import time

import pytest

from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import LOGIN, serving
from tests.vault.test_supplied_secrets import deploy_handed, hand
from tests.world import World

SSH = """\
#!/bin/bash
[ "$1" = -G ] && exit
echo >>{asked}
exec {python} -m gitmesh reveal --root {root} $(sed 's/.* --on=[.]//' <<<"${{@: -1}}")
"""


@pytest.mark.real
@pytest.mark.rule("C10")
def test_credential_is_fetched_once_for_deployed_mirror_only(tmp_path, monkeypatch):
    world, asked, ssh = World.begin(tmp_path, int(time.time())), tmp_path / "asked", tmp_path / "ssh"
    ssh.write_text(SSH.format(asked=asked, python=sys.executable, root=world.root("delphi")))
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    with serving(tmp_path, private=True) as registry:
        hub = {"mirror": registry.address, "credential": "hub"}
        world.edit("mesh.yaml", ["registries"], {"docker.io": hub})
        deploy_handed(world, {"hub": hand(world, "hub", LOGIN)})
        world.pull("delphi")
        digests = [registry.push(f"example/notes:{tag}") for tag in ("1.0", "1.1")]
        notes = "module: notes\ncontainers: {a: {image: 'example/notes:1.0'}}\n"
        world.write("modules/notes/module.yaml", notes)
        done = gitmesh("image", "update", "notes", "--repo", world.mesh)
        assert done.exit_code == 0 and "GMCANARY" not in done.output, done.output
        assert f"notes:1.1@{digests[1]}" in (world.mesh / "modules/notes/module.yaml").read_text()
        assert asked.read_text() == "\n"
        world.edit("mesh.yaml", ["registries", "docker.io", "mirror"], f"{registry.address}/other")
        done = gitmesh("image", "pin", "notes", "--repo", world.mesh)
        assert done.exit_code == 1 and "is private" in done.output and asked.read_text() == "\n"
