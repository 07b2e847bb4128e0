"""Images are fetched by a service of their own beside the pull, which waits only for a short while.

A layer may take longer than a pull may last. Fetched within it, it would begin anew each time, and no other
change would reach the node.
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
"""Seconds that a pull waits for all its images together: most come within that, and start in the same
pull."""
_FOLDER = "run/gitmesh/downloads"
"""In memory: what podman signs in with, what it said, and why the try before failed."""
_LONGEST = "12h"
"""A connection that hangs is not to keep an image away for ever."""
_INHERITED = ("_proxy", "_PROXY", "SSL_CERT_DIR", "SSL_CERT_FILE", "CONTAINERS_CONF", "TMPDIR")
"""The ends of variables that somebody may have given the pull's service for podman's sake."""


def download(root: RootDir, image: str, login: bytes, until: float) -> None:
    """Have podman pull `image`, and wait for that until a time of the monotonic clock. Raises
    `ContainerError`, also while it goes on."""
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
        # Until a try succeeds: a registry that does not answer takes minutes to fail each time.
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
        # Not `truncate:`, which would empty it again for the command that follows.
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
    output = (root.read_if_there(f"{files}.said") or b"").decode(errors="replace")
    root.write(f"{files}.why", (last_line(output) or "the download was stopped").encode())
    systemctl("reset-failed", unit)
