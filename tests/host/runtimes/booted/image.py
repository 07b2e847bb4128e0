"""A small image: busybox, a user `app`, and nothing else."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path

from tests.real import require

_BUSYBOX = Path("/bin/busybox")
_PROGRAMS = (
    "cat chmod echo env false grep head hostname httpd id kill ls mkdir nc nslookup printf rm sed sh sleep "
    "stat test touch tr true wc wget"
)
_FILES = {
    "etc/passwd": "root:x:0:0::/:/bin/sh\napp:x:1000:1000::/:/bin/sh\n",
    "etc/group": "root:x:0:\napp:x:1000:\n",
    "etc/of-the-image": "here\n",
}


def image_root() -> bytes:
    """Return the image's files as a tar archive for `podman import`."""
    require(_BUSYBOX.exists(), "busybox-static is not installed")
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w") as tar:
        for name, mode in {"bin": 0o755, "etc": 0o755, "srv": 0o755, "tmp": 0o1777}.items():
            _add(tar, name, tarfile.DIRTYPE, mode)
        _add(tar, "bin/busybox", tarfile.REGTYPE, 0o755, _BUSYBOX.read_bytes())
        for program in _PROGRAMS.split():
            _add(tar, f"bin/{program}", tarfile.SYMTYPE, 0o777, link="busybox")
        for name, text in _FILES.items():
            _add(tar, name, tarfile.REGTYPE, 0o644, text.encode())
    return made.getvalue()


def _add(
    tar: tarfile.TarFile, name: str, kind: bytes, mode: int, content: bytes = b"", link: str = ""
) -> None:
    entry = tarfile.TarInfo(name)
    entry.type, entry.mode, entry.size, entry.linkname = kind, mode, len(content), link
    tar.addfile(entry, io.BytesIO(content))
