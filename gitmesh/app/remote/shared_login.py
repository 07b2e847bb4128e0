"""Share one SSH login per host among all steps of a command."""

from __future__ import annotations

import atexit
import hashlib
import shutil
from functools import cache
from tempfile import mkdtemp
from threading import Lock

from gitmesh.app.remote.access import ssh_settings

_FOLDER_LOCK = Lock()


def sharing_options(host: str) -> tuple[str, ...]:
    """Return ssh options that reuse one login to `host`, unless the user has configured that."""
    if "controlpath" in ssh_settings(host):
        return ()
    with _FOLDER_LOCK:
        path = f"{_socket_folder()}/{hashlib.sha256(host.encode()).hexdigest()[:16]}"
    return "-o", "ControlMaster=auto", "-o", "ControlPersist=15", "-o", f"ControlPath={path}"


@cache
def _socket_folder() -> str:
    # The default directory on macOS is too long for a socket's path.
    folder = mkdtemp(prefix="gitmesh-", dir="/tmp")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return folder
