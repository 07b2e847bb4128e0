"""Helpers that draft modules in the template mesh with a fake registry."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import patch

from click.testing import Result

from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.composefile.common.ledger import Disposition
from gitmesh.composefile.draft import draft_module
from gitmesh.composefile.emit.module import ModuleDraft
from gitmesh.composefile.read.load import load
from gitmesh.images.registry import RemoteImage
from tests.cli.mesh_setup import gitmesh
from tests.template import TEMPLATE

DIGEST = f"sha256:{'0' * 64}"


class AnyImageRegistry(dict[str, RemoteImage]):
    """A registry that has every image. An image named `as-NAME` runs as that user."""

    def get(self, key: str, _default: object = None) -> Any:
        return RemoteImage(DIGEST, key.partition("/as-")[2].partition(":")[0])


@cache
def template_mesh() -> Checkout:
    """Return the bundled template mesh."""
    return open_mesh(TEMPLATE)


def draft_compose(folder: Path, text: str, **files: str) -> ModuleDraft:
    """Draft the module `app` from Compose `text`. `files` are written next to it, with `__` for a dot."""
    (folder / "compose.yaml").write_text(text)
    for name, content in files.items():
        (folder / name.replace("__", ".")).write_text(content)
    return draft_module(
        load([folder / "compose.yaml"]), "app", template_mesh().mesh, images=AnyImageRegistry()
    )


def ledger_messages(of: ModuleDraft, outcome: Disposition) -> dict[str, str]:
    """Map each key with this outcome to its ledger message."""
    return {each.about: each.message for each in of.ledger.with_outcome(outcome)}


def settings_to_review(of: ModuleDraft) -> str:
    """Return the settings listed in the question about the new address."""
    asked = (
        text for about, text in ledger_messages(of, Disposition.ASKS).items() if about.endswith("'s address")
    )
    return next(asked, "").partition("unchanged settings: ")[2]


def refusals_for(of: ModuleDraft, **assignment: Any) -> list[str]:
    """Return the mesh's refusals after assigning the draft to athens."""
    from gitmesh.composefile.emit.module_yaml import format_document
    from gitmesh.repo.yaml.edit import put

    blob = b""
    for key, value in {**of.assignment, **assignment}.items():
        blob = put(blob, [key], value)
    files = {f"modules/app/{name}": text for name, text in of.files.items()}
    mesh_files = {
        "modules/app/module.yaml": format_document(of.module),
        "assignments/athens/app.yaml": blob,
        **files,
    }
    mesh_files["assignments/sparta/mariadb.yaml"] = b""
    return [
        f"{each.code.value} {each.subject}: {each.message}"
        for each in template_mesh().with_files(mesh_files).resolve()[1]
    ]


def inspect_any_images(names: Iterable[str], *_: object) -> tuple[dict[str, RemoteImage], dict[str, str]]:
    """Stand in for `inspect_images` with a registry that has every image."""
    return {name: AnyImageRegistry().get(name) for name in names}, {}


def run_import(folder: Path, *options: str) -> Result:
    """Import `folder` as `app@athens` into `folder/mesh`, which is created from the template if needed."""
    mesh = folder / "mesh"
    if not mesh.exists():
        shutil.copytree(TEMPLATE, mesh)
    with patch("gitmesh.app.compose_import.drafting.inspect_images", inspect_any_images):
        return gitmesh(
            "import", "compose", folder, "--repo", mesh, "--name", "app", "--node", "athens", *options
        )


def compose_text(web, **others):
    services = {"web": f"image: a/b:1, ports: ['80:80'], {web}", **others}
    return "services:\n" + "".join(f"  {name}: {{{keys}}}\n" for name, keys in services.items())


def without_markers(text):
    return re.sub("[«»]", "", text)


def replaces_marked_secrets(text, written):
    return re.sub(r"\$\{[\w-]+:value\}", "…", written) == re.sub("«.*?»", "…", text)


def draft_with_image(folder, text, config):
    (folder / "compose.yaml").write_text(text)
    images = {"docker.io/a/b:1": RemoteImage(DIGEST, "", config=config)} if config else {}
    return draft_module(load([folder / "compose.yaml"]), "app", template_mesh().mesh, images=images)


def routed_containers(done: ModuleDraft) -> set[str]:
    """Return the containers that have a route."""
    upstreams = [each.get("upstream", "") for each in done.module["requires"].values()]
    return {
        name
        for name, each in done.module["containers"].items()
        if any(f"${{{port}:address}}" in upstreams for port in each.get("publish", ()))
    }
