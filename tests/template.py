"""The template, and the bundled modules that are not part of it."""

from __future__ import annotations

import re

from gitmesh.assets import asset
from gitmesh.catalogue.bundled import files_of, module_path, release_files
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Refusal, sort_refusals
from gitmesh.core.resolve.resolver import resolve
from gitmesh.repo.load.commit import load

TEMPLATE = asset("mesh-repo-template")
"""The example mesh with every contract and the starter modules. Copy it before making changes."""


def template() -> dict[str, bytes]:
    """Return the template's files by path, without top-level dotfiles."""
    return {
        path.relative_to(TEMPLATE).as_posix(): path.read_bytes()
        for path in sorted(TEMPLATE.rglob("*"))
        if path.is_file() and not path.relative_to(TEMPLATE).parts[0].startswith(".")
    }


def refusals_of(files: dict[str, bytes]) -> tuple[Refusal, ...]:
    """Return the mesh's refusals, starting from an empty record."""
    mesh, refusals = load(files)
    return sort_refusals([*refusals, *resolve(mesh, Record()).refusals])


def template_image(module: str) -> str:
    """Return the Docker Hub image of a template module as `library/postgres:TAG`, without its digest."""
    (image,) = re.findall(r"image: docker\.io/([^@]+)", (TEMPLATE / module_path(module)).read_text())
    return image


def bundled_module(name: str) -> dict[str, bytes]:
    """Return a bundled module's files by path, with a placeholder for each missing image digest."""
    path = module_path(name)
    files = files_of(release_files(), path)
    files[path] = re.sub(rb"(?m)^    image: [^@\s]+(?=\s)", rb"\g<0>@sha256:" + b"5a" * 32, files[path])
    return files
