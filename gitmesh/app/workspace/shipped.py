"""The modules that are bundled with gitmesh."""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

from gitmesh.assets import asset

if TYPE_CHECKING:
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.core.model.mesh import Module

STARTER_MODULES = (
    *("gitmesh-controller", "gitmesh-git", "gitmesh-vault", "caddy", "mariadb", "postgres", "redis"),
    *("gitea", "miniflux", "umami", "vaultwarden"),
)
"""The modules that scripts expect after `gitmesh init`. Their images have digests, so they work offline."""


def copy_example_mesh(target: Path) -> None:
    """Copy the template with only the starter modules, which makes it a valid mesh."""
    template = asset("mesh-repo-template")
    shutil.copytree(template, target, ignore=shutil.ignore_patterns("modules"))
    for name in STARTER_MODULES:
        shutil.copytree(template / "modules" / name, target / "modules" / name)


def shipped_modules() -> list[str]:
    return sorted(each.name for each in (asset("mesh-repo-template") / "modules").iterdir())


def shipped_files(checkout: Checkout, name: str) -> dict[str, bytes]:
    """Return a bundled module's files by path, with any of its contracts that the mesh lacks."""
    template = asset("mesh-repo-template")

    def read(found: Iterable[Path]) -> dict[str, bytes]:
        return {each.relative_to(template).as_posix(): each.read_bytes() for each in found if each.is_file()}

    own = read((template / "modules" / name).rglob("*"))
    lacking = read(each for each in template.glob("contracts/*") if each.stem not in checkout.mesh.contracts)
    lacking = {path: blob for path, blob in lacking.items() if path not in checkout.files}
    module = checkout.with_files(own | lacking).mesh.modules.get(name)
    return own | {path: lacking[path] for path in contract_paths(module) if path in lacking}


def contract_paths(module: Module | None) -> list[str]:
    """Return the file paths of the contracts that `module` requires or provides."""
    names = [*(each.contract for each in module.requires.values()), *module.provides] if module else []
    return [f"contracts/{name}.yaml" for name in names]
