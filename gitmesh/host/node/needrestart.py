"""Keep needrestart from restarting containers, which it does on Ubuntu after automatic updates."""

from __future__ import annotations

import re
from contextlib import suppress

from gitmesh.fsops import RootDir

EXEMPTION = "etc/needrestart/conf.d/gitmesh.conf"


def install_exemption(root: RootDir, mesh_name: str) -> None:
    """Exempt the mesh's units, also if needrestart is not installed yet. An error must not stop a pull."""
    # Unlike `blacklist_rc`, this key lets needrestart still list the outdated units.
    rule = rf"$nrconf{{override_rc}}{{qr(^{re.escape(mesh_name)}\.[^.]+\..+\.service$)}} = 0;"
    with suppress(OSError):
        root.update(EXEMPTION, f"# Managed by gitmesh: do not restart containers.\n{rule}\n".encode())
