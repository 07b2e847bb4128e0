"""The modules that are bundled with gitmesh."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from gitmesh.catalogue.bundled import (
    contracts_of,
    definitions,
    files_of,
    module_path,
    origin_of,
    release_files,
    releases,
    stamped,
)
from gitmesh.core.model.ids import module_of
from gitmesh.repo.load.catalogues import group_vendored_files

if TYPE_CHECKING:
    from gitmesh.app.workspace.checkout import Checkout
    from gitmesh.core.model.mesh import Module

STARTER_APPLICATIONS = ("gitea", "miniflux", "umami", "vaultwarden")
STARTER_MODULES = (
    *("gitmesh-controller", "gitmesh-git", "gitmesh-vault", "caddy", "mariadb", "postgres", "redis"),
    *STARTER_APPLICATIONS,
)
"""The modules that scripts expect after `gitmesh init`. Their images have digests, so they work offline."""


def shipped_modules() -> list[str]:
    return sorted(name for main, name in definitions(release_files()).items() if main == module_path(name))


def shipped_files(checkout: Checkout, name: str) -> dict[str, bytes]:
    """Return a bundled module's files by path, with any of its contracts that the mesh lacks."""
    files, main = release_files(), module_path(name)
    return stamped(files_of(files, main)) | missing_contracts(checkout, contracts_of(files, main))


def has_been_used(checkout: Checkout, name: str) -> bool:
    """Return whether a module is assigned or deployed, or has left data on a node."""
    record = checkout.record
    with_data = (each.assignment for each in record.orphans.values())
    recorded = (*record.assignments.values(), *record.unassigned.values())
    if checkout.services_running(name) or any(each.instance_of == name for each in recorded):
        return True
    return name in map(module_of, (*record.assignments, *with_data))


def unused_starter_files(checkout: Checkout, name: str) -> list[str]:
    """Return the paths of an application that `init` copied, unless it was edited or used since.

    The operator never asked for such a copy, so an import or a catalogue may take its name.
    """
    main = module_path(name)
    release = origin_of(checkout.files, main) if name in STARTER_APPLICATIONS else None
    if release is None or release not in releases() or f"values/{name}.yaml" in checkout.files:
        return []
    if has_been_used(checkout, name):
        return []
    copy = files_of(checkout.files, main)
    return sorted(copy) if copy == stamped(files_of(release_files(release), main), release) else []


def missing_contracts(checkout: Checkout, paths: Iterable[str]) -> dict[str, bytes]:
    """Return the bundled contracts at `paths` that neither the mesh nor its catalogues define."""
    defined = {*checkout.files, *(f"contracts/{name}.yaml" for name in checkout.mesh.contracts)}
    return stamped({path: release_files()[path] for path in paths if path not in defined})


def bundled_contracts_for(checkout: Checkout, paths: Iterable[str]) -> dict[str, bytes]:
    """Like `missing_contracts`, for any `paths`."""
    vendored = {path for files in group_vendored_files(checkout.files).values() for path in files}
    bundled = [path for path in paths if path in release_files() and path not in vendored]
    return missing_contracts(checkout, bundled)


def contract_paths(module: Module | None) -> list[str]:
    """Return the file paths of the contracts that `module` requires or provides."""
    names = [*(each.contract for each in module.requires.values()), *module.provides] if module else []
    return [f"contracts/{name}.yaml" for name in names]
