"""`keep-capabilities` limits what any process in a container can obtain."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from gitmesh.app.workspace.shipped import shipped_modules
from gitmesh.host.fill.holes import fill
from gitmesh.host.runtimes.run_options import build_run_options
from tests.apps.bundled import read_module
from tests.host.containers import Podman
from tests.host.sample_declaration import DECLARATION, VALUES

CHOWN, SETUID, NET_ADMIN = 1 << 0, 1 << 7, 1 << 12


@pytest.mark.real
@pytest.mark.parametrize(
    ("kept", "added", "bounding", "effective"),
    [
        ([], [], 0, 0),
        ([], ["NET_ADMIN"], NET_ADMIN, NET_ADMIN),
        (["SETUID"], ["CAP_CHOWN"], SETUID | CHOWN, CHOWN),
    ],
)
def test_user_holds_only_added_capabilities_and_root_also_kept_ones(
    podman: Podman, kept: list[str], added: list[str], bounding: int, effective: int
) -> None:
    web = fill(DECLARATION, VALUES).assignments["app@athens"].containers["web"]
    web = replace(web, spec=replace(web.spec, plain={"keep-capabilities": kept, "capabilities": added}))
    options = build_run_options("app@athens", "web", web, (), str).options
    flags = [f"--{name}={value}" for name, value in options if name.startswith("cap-")]
    podman.start("web", "sleep", "60", options=["--user=1000", *flags])

    def read(name: str, process: str) -> int:
        line = podman.run("exec", "--user=0", "web", "grep", name, f"/proc/{process}/status")
        return int(line.split()[1], 16)

    assert (read("CapBnd", "1"), read("CapEff", "1")) == (bounding, effective)
    assert read("CapEff", "self") == bounding


@pytest.mark.parametrize("module", shipped_modules())
def test_bundled_non_root_containers_drop_capabilities(module: str) -> None:
    for container in read_module(module).get("containers", {}).values():
        if container.get("user", "0:0") == "0:0":
            continue
        assert "keep-capabilities" in container
        # Unlike their test images, the upstream images have programs with this file capability.
        if container["image"].startswith(("docker.io/library/caddy:", "docker.io/dpage/pgadmin4:")):
            assert "NET_BIND_SERVICE" in container["keep-capabilities"]
