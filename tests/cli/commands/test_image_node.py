"""Registry lookups from a workstation without skopeo, with a real registry and a fake ssh."""

import os
import shutil
import time

import pytest

from gitmesh.trust.secret import Secret
from tests.cli.mesh_setup import gitmesh
from tests.images.local_registry import LOGIN, serving
from tests.world import World

SSH = """\
#!/bin/bash
[ "$1" = -G ] && exit
echo  # a login script's output must not change a manifest's digest
PATH={node}:$PATH exec sh -c "${{@: -1}}"
"""


@pytest.mark.real
def test_images_are_pinned_with_the_skopeo_of_the_vault_node(tmp_path, monkeypatch):
    world, node = World.begin(tmp_path, int(time.time())), tmp_path / "node-programs"
    world.deploy()
    node.mkdir()
    for path, script in {tmp_path / "ssh": SSH.format(node=node), node / "id": "#!/bin/sh\necho 0"}.items():
        path.write_text(script)
        path.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr("gitmesh.images.registry.SKOPEO", "node-skopeo")
    login = Secret(LOGIN.encode())
    monkeypatch.setattr("gitmesh.app.images.registry_logins._read_registry_login", lambda *_: login)
    with serving(tmp_path, private=True) as registry:
        hub = {"mirror": registry.address, "credential": "hub"}
        world.edit("mesh.yaml", ["registries"], {"docker.io": hub})
        digest = registry.push("example/notes:1.0")
        module = "modules/notes/module.yaml"
        world.write(module, "module: notes\ncontainers: {a: {image: 'example/notes:1.0'}}\n")
        done = gitmesh("image", "pin", "notes", "--repo", world.mesh)
        assert done.exit_code == 1 and "install skopeo" in done.output, done.output

        (node / "node-skopeo").symlink_to(shutil.which("skopeo"))
        done = gitmesh("image", "pin", "notes", "--repo", world.mesh)
        assert done.exit_code == 0, done.output
        assert f"notes:1.0@{digest}" in (world.mesh / module).read_text()
