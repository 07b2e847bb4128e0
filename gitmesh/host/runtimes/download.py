"""Downloads images in a separate systemd service, for which a pull waits only briefly.

A layer may take longer than a pull is allowed to run. Inside the pull, the download would restart every time
and block all other changes to the node.
"""

from __future__ import annotations

import hashlib
import os
import time

from gitmesh.core.model.condition import Reason
from gitmesh.fsops import RootDir
from gitmesh.host.node.programs import ContainerError, last_line, run, state_of, systemctl
from gitmesh.host.runtimes.units import PODMAN, description_lines

PATIENCE = 45
"""A pull's total wait for images. Most arrive within this time and start in the same pull."""
_FOLDER = "run/gitmesh/downloads"
"""The in-memory directory for podman's auth file, its output and the last failure."""
_LONGEST = "12h"
"""The limit that keeps a hung connection from blocking an image forever."""
_INHERITED = ("_proxy", "_PROXY", "SSL_CERT_DIR", "SSL_CERT_FILE", "CONTAINERS_CONF", "TMPDIR")
"""Environment variables that an operator may have set on the pull's service for podman."""


def download(root: RootDir, image: str, login: bytes, until: float) -> None:
    """Pull `image` in the background and wait until the monotonic `deadline`.

    Raises `ContainerError` if the download failed or is still running.
    """
    name = f"gitmesh-image-{hashlib.sha256(image.encode()).hexdigest()[:12]}"
    unit, files = f"{name}.service", f"{_FOLDER}/{name}"
    if state_of(unit) == "failed":
        _keep_why(root, unit, files)
    if state_of(unit) != "activating":
        _begin(root, unit, files, image, login)
        while state_of(unit) == "activating" and time.monotonic() < until:
            time.sleep(0.25)
    state = state_of(unit)
    if state == "failed":
        _keep_why(root, unit, files)
    if state not in ("failed", "activating"):
        for end in ("said", "why"):
            root.remove(f"{files}.{end}")
    elif root.exists(f"{files}.why"):
        # Report the failure until a retry succeeds: an unresponsive registry takes minutes to fail.
        raise ContainerError(f"podman pull: {root.read(f'{files}.why').decode()}", Reason.IMAGE_UNAVAILABLE)
    else:
        raise ContainerError(f"{image.partition('@')[0]} is being fetched by {unit}", Reason.AWAITS_IMAGE)


def _begin(root: RootDir, unit: str, files: str, image: str, login: bytes) -> None:
    root.write(f"{files}.json", login, 0o600)
    root.write(f"{files}.said", b"", 0o600)
    properties = {
        **dict(description_lines(f"fetches {image.partition('@')[0]}")),
        "Type": "oneshot",
        "TimeoutStartSec": _LONGEST,
        # `truncate:` would empty the file again for the ExecStopPost command.
        "StandardError": f"append:/{files}.said",
        "ExecStopPost": f"/bin/rm -f /{files}.json",
    }
    done = run(
        *("systemd-run", "--quiet", "--no-block", f"--unit={unit}"),
        *(f"--property={key}={value}" for key, value in properties.items()),
        *(f"--setenv={name}" for name in os.environ if name.endswith(_INHERITED)),
        *(PODMAN, "pull", "--quiet", f"--authfile=/{files}.json", image),
    )
    if done.returncode:
        root.remove(f"{files}.json")
        raise ContainerError(f"systemd-run: {last_line(done.stderr)}", Reason.IMAGE_UNAVAILABLE)


def _keep_why(root: RootDir, unit: str, files: str) -> None:
    """Save the last error line of a failed download and reset its unit."""
    output = (root.read_if_there(f"{files}.said") or b"").decode(errors="replace")
    root.write(f"{files}.why", (last_line(output) or "the download was stopped").encode())
    systemctl("reset-failed", unit)
