"""The uptime-kuma module's start script, with Debian's ping and podman's default restrictions."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.apps.bundled import module_folder
from tests.lab.enclosure import PATH, enclosure
from tests.real import require

pytestmark = pytest.mark.real


@pytest.mark.parametrize("ping", ["ping -c1 127.0.0.1", "ping6 -V"])
def test_server_can_ping_without_net_raw(tmp_path: Path, ping: str) -> None:
    require(Path("/usr/bin/ping6").exists() and shutil.which("setcap"), "iputils-ping is not installed")
    # Debian 12, the image's base, sets this capability. Debian 13 does not.
    subprocess.run(["setcap", "cap_net_raw+ep", shutil.copy("/usr/bin/ping", tmp_path)], check=True)
    (tmp_path / "ping6").symlink_to("ping")
    (tmp_path / "node").write_text(f"#!/bin/sh\nexec env {ping}\n")
    (tmp_path / "node").chmod(0o755)
    restricted = ("setpriv", "--bounding-set=-net_raw", "--inh-caps=-all")
    container = (*restricted, "env", f"PATH={tmp_path}:{PATH}", f"TMPDIR={tmp_path}")
    with enclosure() as around:
        around.run("sysctl", "net.ipv4.ping_group_range=0 0")
        assert around.run(*container, "node", check=False).status == 126
        around.run(*container, "sh", str(module_folder("uptime-kuma") / "start.sh"))
