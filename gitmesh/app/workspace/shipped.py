"""The modules that are bundled with gitmesh."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from gitmesh import __version__
from gitmesh.app.errors import RefusedError
from gitmesh.catalogue.bundled import contracts_of, definitions, files_of, module_path, release_files, stamped
from gitmesh.core.model.format_versions import FIRST_RELEASE, FORMAT_RELEASES, can_read, raise_release_fix

if TYPE_CHECKING:
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.core.model.mesh import Mesh, Module

STARTER_APPLICATIONS = ("gitea", "miniflux", "umami", "vaultwarden")
STARTER_MODULES = (
    *("gitmesh-controller", "gitmesh-git", "gitmesh-vault", "caddy", "mariadb", "postgres", "redis"),
    *STARTER_APPLICATIONS,
)
"""The modules that scripts expect after `gitmesh init`. Their images have digests, so they work offline."""


def shipped_modules() -> list[str]:
    return sorted(name for main, name in definitions(release_files()).items() if main == module_path(name))


def has_current_formats(mesh: Mesh) -> bool:
    """Return whether the mesh's controller and nodes can read this release's definitions."""
    return can_read(mesh.gitmesh or FIRST_RELEASE, FORMAT_RELEASES[-1])


def shipped_files(checkout: Checkout, name: str) -> dict[str, bytes]:
    """Return a bundled module's files by path, with any of its contracts that the mesh lacks.

    A mesh with older formats gets the previous release's module. Raises RefusedError if there is none.
    """
    release = __version__ if has_current_formats(checkout.mesh) else FORMAT_RELEASES[-2]
    files, main = release_files(release), module_path(name)
    if main not in files:
        fix = raise_release_fix(checkout.mesh.gitmesh, "run this command again", __version__)
        raise RefusedError(
            f"`{name}` needs gitmesh {FORMAT_RELEASES[-1]}, but the mesh uses an earlier release\n"
            f"upgrade the nodes and the controller, {fix.text}",
            fix.command,
        )
    return stamped(files_of(files, main), release) | missing_contracts(
        checkout, contracts_of(files, main), release
    )


def missing_contracts(
    checkout: Checkout, paths: Iterable[str], release: str = __version__
) -> dict[str, bytes]:
    """Return the bundled contracts at `paths` that neither the mesh nor its catalogues define."""
    defined = {*checkout.files, *(f"contracts/{name}.yaml" for name in checkout.mesh.contracts)}
    return stamped({path: release_files(release)[path] for path in paths if path not in defined}, release)


def contract_paths(module: Module | None) -> list[str]:
    """Return the file paths of the contracts that `module` requires or provides."""
    names = [*(each.contract for each in module.requires.values()), *module.provides] if module else []
    return [f"contracts/{name}.yaml" for name in names]
