"""Without skopeo, lookups run on the vault's node, which reaches the mesh's registry privately."""

import subprocess
from base64 import b64encode
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from gitmesh.app.images.registry_logins import with_logins
from gitmesh.app.workspace.checkout import open_mesh
from gitmesh.core.model.declaration import RegistrySpec
from gitmesh.core.model.mesh import Registry
from gitmesh.images.registry import MissingImageError, RegistryError, tags
from gitmesh.trust.secret import Secret
from tests.cli.small_mesh import FILES, write_mesh

HOST, ADDRESS, OWN = "registry.example.org", "10.7.0.1:20001", "registry@delphi"
SKOPEO = f"""#!/bin/sh
case "$*" in
--version) ;;
*--tls-verify=false*{ADDRESS}/shop)
    printf '{{"Tags": ["%s", %s]}}' "$NO_PROXY" "$(cut -d' ' -f4 | tr -d '}}')" ;;
*{ADDRESS}/*) echo name unknown >&2; exit 1 ;;
*) echo connection refused >&2; exit 1 ;;
esac
"""


@pytest.fixture
def registries(tmp_path, monkeypatch):
    (skopeo := tmp_path / "skopeo").write_text(SKOPEO)
    skopeo.chmod(0o755)
    published = Mock()
    published.head.trusted.root.roles.vault.node = "delphi"
    deployed = {HOST: RegistrySpec(assignment=OWN, addresses=(ADDRESS,))}
    published.declarations.return_value = {"delphi": Mock(registries=deployed)}
    replaced = {
        "images.registry.SKOPEO": str(skopeo),
        "images.registry.shutil": Mock(which=lambda _: None),
        "app.images.registry_logins._read_registry_login": lambda *_: Secret(b"node:key"),
        "app.images.remote_skopeo.fetch_published": lambda *_: published,
        "app.images.remote_skopeo.route_to": Mock(),
        "app.images.remote_skopeo.run_as_root": lambda _, command, stdin, timeout: subprocess.run(
            command, input=stdin, capture_output=True
        ),
    }
    for name, value in replaced.items():
        monkeypatch.setattr(f"gitmesh.{name}", value)
    mesh = replace(
        open_mesh(write_mesh(tmp_path / "mesh", FILES)).mesh, registries={HOST: Registry(assignment=OWN)}
    )
    return with_logins(Mock(mesh=mesh), {HOST: Secret(b"push:key")}).registries


def test_the_meshs_registry_is_queried_privately_with_the_read_only_login(registries):
    assert tags(f"{HOST}/shop", registries) == ["*", b64encode(b"node:key").decode()]
    with pytest.raises(MissingImageError):
        tags(f"{HOST}/other", registries)


def test_an_error_names_the_node(registries):
    with pytest.raises(RegistryError, match="delphi"):
        tags("other.example.org/shop", registries)
