"""Private records of what was already verified. A missing or damaged record only causes a full check.

They are stored below `/run`, so a reboot clears them.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import msgspec

from gitmesh import fsops

_Record = TypeVar("_Record")
_ENCODER = msgspec.json.Encoder(order="deterministic", enc_hook=dict)  # the hook is for read-only mappings


def fingerprint(*values: object) -> str:
    """Return a digest of structs and plain values. It is comparable only within one release."""
    return hashlib.sha256(_ENCODER.encode(values)).hexdigest()[:32]


def load_shortcut(path: Path, kind: type[_Record]) -> _Record | None:
    with suppress(OSError, ValueError, msgspec.DecodeError):
        return msgspec.json.decode(fsops.read_private(path, fsops.LIMIT), type=kind)
    return None


def save_shortcut(path: Path, record: object) -> None:
    with suppress(OSError):
        fsops.make_directory(path.parent)
        fsops.write(path, _ENCODER.encode(record), 0o600)
