"""Package the running gitmesh as a wheel for another machine. The PyPI package of that name is unrelated."""

from __future__ import annotations

import io
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from functools import cache
from hashlib import sha256
from importlib.metadata import distribution
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

import gitmesh
from gitmesh.assets import ASSETS, asset
from gitmesh.build_info import COMMIT_FILE, IMPORT_ROOT, LOCK_FILE, read_commit

WHEEL = f"gitmesh-{gitmesh.__version__}-py3-none-any.whl"
_DIST_INFO = f"gitmesh-{gitmesh.__version__}.dist-info"
_TAGS = b"Wheel-Version: 1.0\nGenerator: gitmesh\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


@cache
def build_wheel() -> bytes:
    """Build a reproducible wheel from the installed package or source checkout. It takes over a second."""
    written, record = io.BytesIO(), ""
    with ZipFile(written, "w") as wheel:
        for name, blob, mode in _wheel_files():
            entry = ZipInfo(name)
            entry.external_attr = mode << 16
            wheel.writestr(entry, blob, ZIP_DEFLATED)
            digest = urlsafe_b64encode(sha256(blob).digest()).rstrip(b"=").decode()
            record += f"{name},sha256={digest},{len(blob)}\n"
        wheel.writestr(
            ZipInfo(f"{_DIST_INFO}/RECORD"), f"{record}{_DIST_INFO}/RECORD,,\n"
        )  # with a fixed timestamp
    return written.getvalue()


def _wheel_files() -> Iterator[tuple[str, bytes, int]]:
    """Yield the path, content and mode of each file in the wheel, except RECORD."""
    folders = {"gitmesh": Path(gitmesh.__file__).parent}
    folders |= {f"gitmesh/_assets/{name}": asset(name) for name in ASSETS}
    for prefix, folder in folders.items():
        for file in sorted(folder.rglob("*")) if folder.is_dir() else [folder]:
            path = file.relative_to(folder)
            name = (prefix / path).as_posix()
            if name == COMMIT_FILE:
                continue
            if file.is_file() and not {"__pycache__", "_assets"}.intersection(path.parts):
                mode = 0o100755 if file.stat().st_mode & 0o100 else 0o100644  # independent of the umask
                yield name, file.read_bytes(), mode
    yield COMMIT_FILE, read_commit().encode(), 0o100644
    for name in ("METADATA", "entry_points.txt"):
        yield f"{_DIST_INFO}/{name}", (distribution("gitmesh").read_text(name) or "").encode(), 0o100644
    yield f"{_DIST_INFO}/WHEEL", _TAGS, 0o100644


def build_requirements(path: str, wheel: bytes) -> bytes:
    """Return a pip requirements file for `wheel`, stored at the relative `path`, and the locked dependencies.

    The hashes make pip refuse any other file.
    """
    own_lines = f"--only-binary :all:\n./{path} --hash=sha256:{sha256(wheel).hexdigest()}\n"
    return own_lines.encode() + (IMPORT_ROOT / LOCK_FILE).read_bytes()
