"""The template as a valid mesh, and the bundled modules that are not part of it."""

from __future__ import annotations

import re
from pathlib import Path
from tempfile import TemporaryDirectory

from gitmesh.app.workspace.shipped import copy_example_mesh
from gitmesh.assets import asset

_FOLDER = TemporaryDirectory(prefix="gitmesh-template-")
TEMPLATE = Path(_FOLDER.name) / "mesh"
"""The example mesh with every contract and the starter modules. Copy it before making changes."""
copy_example_mesh(TEMPLATE)


def bundled_module(name: str) -> dict[str, bytes]:
    """Return a bundled module's files by path, with a placeholder for each missing image digest."""
    source = asset("mesh-repo-template")
    found = (each for each in (source / "modules" / name).rglob("*") if each.is_file())
    files = {each.relative_to(source).as_posix(): each.read_bytes() for each in found}
    path = f"modules/{name}/module.yaml"
    files[path] = re.sub(rb"(?m)^    image: [^@\s]+(?=\s)", rb"\g<0>@sha256:" + b"5a" * 32, files[path])
    return files
