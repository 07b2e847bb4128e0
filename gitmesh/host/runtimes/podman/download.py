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
from gitmesh.host.node.polling import BriefWait
from gitmesh.host.node.programs import ContainerError, last_line, run, systemctl, unit_state
from gitmesh.host.runtimes.podman.download_backoff import (
    forget_attempt,
    is_backing_off,
    mark_attempt_failed,
    record_attempt,
)
from gitmesh.host.runtimes.units import PODMAN, description_lines

IMAGE_WAIT_SECONDS = 45
"""A pull's total wait for images. Most arrive within this time and start in the same pull."""
_FOLDER = "run/gitmesh/downloads"
"""The in-memory directory for podman's auth file, its output and the last failure."""
_DOWNLOAD_TIMEOUT = "12h"
"""The limit that keeps a hung connection from blocking an image forever."""
INHERITED_ENV_SUFFIXES = ("_proxy", "_PROXY", "SSL_CERT_DIR", "SSL_CERT_FILE", "CONTAINERS_CONF", "TMPDIR")
"""Environment variables that an operator may have set on the pull's service for podman."""


def download(
    root: RootDir,
    image: str,
    login: bytes,
    deadline: float,
    *,
    plain_http: bool = False,
    backs_off: bool = True,
) -> None:
    """Pull `image` in the background and wait until the monotonic `deadline`.

    Raises `ContainerError` if the download failed or is still running. If `backs_off`, a recent failure is
    raised again without a new attempt.
    """
    name, now = _download_name(image), int(time.monotonic())
    unit, file_prefix = f"{name}.service", f"{_FOLDER}/{name}"
    if unit_state(unit) == "failed":
        _record_failure(root, name)
    if backs_off and is_backing_off(root, name, login, now) and (failure := _last_failure(root, name)):
        raise failure
    if unit_state(unit) != "activating":
        record_attempt(root, name, login, now)
        _start_download(root, unit, file_prefix, image, login, plain_http=plain_http)
        wait = BriefWait(deadline - time.monotonic())
        while unit_state(unit) == "activating" and wait.pause():
            pass
    state = unit_state(unit)
    if state == "failed":
        _record_failure(root, name)
    if state not in ("failed", "activating"):
        forget_failure(root, image)
        root.remove(f"{file_prefix}.said")
    elif failure := _last_failure(root, name):
        # Report the failure until a retry succeeds: an unresponsive registry takes minutes to fail.
        raise failure
    else:
        raise ContainerError(f"{image.partition('@')[0]} is being fetched by {unit}", Reason.AWAITS_IMAGE)


def forget_failure(root: RootDir, image: str) -> None:
    """Treat the next download of `image` as a first attempt."""
    name = _download_name(image)
    forget_attempt(root, name)
    root.remove(f"{_FOLDER}/{name}.why")


def _last_failure(root: RootDir, name: str) -> ContainerError | None:
    why = root.read_if_there(f"{_FOLDER}/{name}.why")
    return None if why is None else ContainerError(f"podman pull: {why.decode()}", Reason.IMAGE_UNAVAILABLE)


def _download_name(image: str) -> str:
    return f"gitmesh-image-{hashlib.sha256(image.encode()).hexdigest()[:12]}"


def _start_download(
    root: RootDir, unit: str, file_prefix: str, image: str, login: bytes, *, plain_http: bool
) -> None:
    root.write(f"{file_prefix}.json", login, 0o600)
    root.write(f"{file_prefix}.said", b"", 0o600)
    properties = {
        **dict(description_lines(f"fetches {image.partition('@')[0]}")),
        "Type": "oneshot",
        "TimeoutStartSec": _DOWNLOAD_TIMEOUT,
        # `truncate:` would empty the file again for the ExecStopPost command.
        "StandardError": f"append:/{file_prefix}.said",
        "ExecStopPost": f"/bin/rm -f /{file_prefix}.json",
    }
    result = run(
        *("systemd-run", "--quiet", "--no-block", f"--unit={unit}"),
        *(f"--property={key}={value}" for key, value in properties.items()),
        *inherited_environment(),
        *(["--setenv=NO_PROXY=*"] if plain_http else []),  # a proxy would see the login
        *(PODMAN, "pull", "--quiet", f"--authfile=/{file_prefix}.json"),
        *(["--tls-verify=false"] if plain_http else []),
        image,
    )
    if result.returncode:
        root.remove(f"{file_prefix}.json")
        raise ContainerError(f"systemd-run: {last_line(result.stderr)}", Reason.IMAGE_UNAVAILABLE)


def inherited_environment() -> list[str]:
    """Return the systemd-run options that pass on the pull's proxy and certificate settings."""
    return [f"--setenv={name}" for name in os.environ if name.endswith(INHERITED_ENV_SUFFIXES)]


def _record_failure(root: RootDir, name: str) -> None:
    """Save the last error line of a failed download and reset its unit."""
    file_prefix = f"{_FOLDER}/{name}"
    output = (root.read_if_there(f"{file_prefix}.said") or b"").decode(errors="replace")
    root.write(f"{file_prefix}.why", (last_line(output) or "the download was stopped").encode())
    mark_attempt_failed(root, name)
    systemctl("reset-failed", f"{name}.service")
