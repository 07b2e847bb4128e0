"""Restores secrets at boot if gitmesh cannot start, for example after an upgrade removed its Python.

A shell script unpacks a copy of the secrets with openssl and tar. The copy is encrypted with the node's
sealing key. That key already opens the same secrets in the accepted bundle, so the copy exposes nothing new.
"""

from __future__ import annotations

import json
import subprocess
from contextlib import suppress
from pathlib import Path

from gitmesh.fsops import RootDir
from gitmesh.host.node.fingerprints import WatchedFiles
from gitmesh.host.node.home import ETC, HOME
from gitmesh.host.node.programs import run
from gitmesh.host.runtimes.base import SECRETS

SCRIPT = f"{HOME}/boot"
SEALED_COPY = f"{HOME}/secrets.tar.enc"
_KEY = f"{ETC}/keys/seal"
_COPIED_MARKS = "run/gitmesh/copied.json"
"""The change marks of the copied files. A reboot clears them, so the copy is rebuilt after each boot."""
_OPENSSL = ("openssl", "enc", "-aes-256-ctr", "-pbkdf2", "-pass", f"file:/{_KEY}")
_ABOVE, _, _NAME = SECRETS.rpartition("/")

MOUNT_NOSWAP = (
    f"mkdir -p -m 755 /{_ABOVE} && mkdir -p /{SECRETS} && ! mountpoint -q /{SECRETS} && "
    f'test -z "$(ls -A /{SECRETS})" && for kind in tmpfs,noswap ramfs; do '
    f'mount -t "${{kind%,*}}" -o "mode=700,nosuid,nodev${{kind#*fs}}" secrets /{SECRETS} '
    "&& break; done 2> /dev/null; true"
)
"""A shell command that mounts unswappable memory on the still empty secrets directory.

tmpfs supports `noswap` since Linux 6.4; ramfs is never swapped.
"""

TEXT = f"""\
# gitmesh writes this file. At a boot systemd runs it with the gitmesh that pulled last.
"$@" boot && exit
echo "gitmesh did not put the secrets back, so they come from /{SEALED_COPY}; mend it, or nothing is pulled"
mkdir -p -m 755 /{_ABOVE}
{" ".join(_OPENSSL)} -d -in /{SEALED_COPY} | tar -C /{_ABOVE} -xp --numeric-owner --skip-old-files
"""


def keep_out_of_swap(root: RootDir) -> list[str]:
    """Mount unswappable memory for secrets, or return a warning. Raises `ContainerError` and OSError."""
    folder = root.path / SECRETS
    if not folder.is_mount():
        run("sh", "-c", MOUNT_NOSWAP)
    swaps = Path("/proc/swaps")
    if folder.is_mount() or not swaps.exists() or not swaps.read_text().splitlines()[1:]:
        return []
    return [f"the secrets in {folder} may be swapped out to a disk until the next boot"]


def update_encrypted_copy(root: RootDir) -> None:
    """Rebuild the secrets' encrypted boot-time copy if a secret or the sealing key has changed.

    If openssl or disk space is missing, booting depends on gitmesh alone and the next pull tries again.
    """
    if not (root.exists(SECRETS) and root.exists(_KEY)):
        return
    with suppress(OSError, subprocess.CalledProcessError):
        marks = json.dumps(WatchedFiles.capture(root, [SECRETS], [_KEY]).marks).encode()
        if root.exists(_COPIED_MARKS) and root.exists(SEALED_COPY) and root.read(_COPIED_MARKS) == marks:
            return
        packed = _pipe_through(("tar", "-C", str(root.path / _ABOVE), "--numeric-owner", "-c", _NAME), b"")
        root.write(SEALED_COPY, _pipe_through(_OPENSSL, packed), 0o600)
        root.write(_COPIED_MARKS, marks, 0o600)


def _pipe_through(command: tuple[str, ...], stdin: bytes) -> bytes:
    return subprocess.run(command, input=stdin, capture_output=True, check=True).stdout
