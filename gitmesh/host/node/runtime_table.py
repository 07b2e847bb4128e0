"""The registry of runtimes and their detection rules.

Runtimes are referenced by name, because importing them is too slow for the glance and for reading
`/etc/gitmesh/node.yaml`.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

from gitmesh.host.node.programs import has_systemd

_GENERATOR = "usr/lib/systemd/system-generators/podman-system-generator"
"""The Quadlet generator, which podman includes since 4.4."""


class RuntimeEntry(NamedTuple):
    """A runtime. `factory` and `snapshot` are `module:name`, below `host.runtimes`."""

    factory: str
    """A function that creates a `Runtime` from the root, the declaration and its values."""
    snapshot: str | None = None
    """The class that the runtime's `snapshot()` returns, or None if it has no snapshot."""
    fits: Callable[[Path], bool] | None = None
    """A test of whether to select this runtime automatically; None if a node must name it."""


def has_podman(root: Path) -> bool:
    """Return whether systemd and podman are available. Always False for a simulated node."""
    return has_systemd(root) and shutil.which("podman") is not None


def _has_quadlet(root: Path) -> bool:
    return has_podman(root) and (root / _GENERATOR).exists()


RUNTIMES: Mapping[str, RuntimeEntry] = {
    "quadlet": RuntimeEntry("podman.runtime:with_quadlet", "podman.state:PodmanSnapshot", _has_quadlet),
    "podman": RuntimeEntry("podman.runtime:with_services", "podman.state:PodmanSnapshot", has_podman),
    "files": RuntimeEntry("files:create", fits=lambda root: True),
}
"""The runtimes by their name in node.yaml. The first match is used, so `files` must be last."""


def detect_runtime(root: Path) -> str:
    """Return the name of the first runtime that the machine supports."""
    return next(name for name, each in RUNTIMES.items() if each.fits is not None and each.fits(root))


def import_entry(reference: str) -> Any:
    """Import and return the object that a `module:name` reference names."""
    module, _, name = reference.partition(":")
    return getattr(import_module(f"gitmesh.host.runtimes.{module}"), name)
