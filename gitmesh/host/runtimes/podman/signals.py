"""Sends a signal by the name that podman uses for it."""

from __future__ import annotations

import os
import re
from signal import Signals

from gitmesh.host.node.programs import ContainerError

_NAME = re.compile(r"(?:SIG)?(\w+)([+-]\d{1,2})?")


def send_signal(pid: int, name: str) -> None:
    """Send a signal such as `HUP` or `SIGRTMIN+3`. Raises `ContainerError` and OSError."""
    parts = _NAME.fullmatch(name)
    if parts is None or f"SIG{parts[1]}" not in Signals.__members__:
        raise ContainerError(f"`{name}` is not a signal")
    os.kill(pid, Signals[f"SIG{parts[1]}"] + int(parts[2] or 0))
