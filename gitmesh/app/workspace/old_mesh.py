"""Refuse the changes that an old mesh takes only after `gitmesh upgrade`."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.app.errors import RefusedError
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.app.workspace.local_git import git_output
from gitmesh.core.model.format_versions import awaits_upgrade
from gitmesh.core.model.record import EMPTY
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.repo.conversions.old_meshes import MeshFiles, is_maintenance, upgrade_refusal
from gitmesh.repo.conversions.releases import is_old_mesh


class UpgradeNeededError(RefusedError):
    """The mesh is too old for the change."""

    def __init__(self, checkout: Checkout) -> None:
        refusal = upgrade_refusal(checkout.mesh)
        super().__init__(f"{refusal.message} [{refusal.code}]", refusal.answers[0].command)


def require_upgraded(checkout: Checkout) -> None:
    """Raise `UpgradeNeededError` if the mesh is old."""
    if _is_old(checkout):
        raise UpgradeNeededError(checkout)


def require_permitted_edit(checkout: Checkout, changes: Mapping[str, bytes | None]) -> None:
    """Raise `UpgradeNeededError` if the mesh is old and does not take `changes`."""
    if _is_old(checkout) and _needs_upgrade(checkout, checkout.with_files(changes)):
        raise UpgradeNeededError(checkout)


def old_mesh_refusals(checkout: Checkout) -> tuple[Refusal, ...]:
    """Refuse what the checkout changes in origin's main, if that needs `gitmesh upgrade`."""
    record = checkout.record
    is_raised = (
        record != EMPTY and awaits_upgrade(record.gitmesh) and not awaits_upgrade(checkout.mesh.gitmesh)
    )
    if not (is_raised or _is_old(checkout)):
        return ()
    fork = git_output(checkout.folder, "merge-base", checkout.commit or "HEAD", "origin/main")
    base = (None if checkout.on_branch else fork) or checkout.deployed_commit()
    before = open_mesh(checkout.folder, base, like=checkout)
    is_refused = _skips_conversion(before, checkout) or _needs_upgrade(before, checkout)
    return (upgrade_refusal(before.mesh if is_raised else checkout.mesh),) if is_refused else ()


def _skips_conversion(before: Checkout, after: Checkout) -> bool:
    """Return whether the change raises the release, but leaves files that would then mean something else."""
    from gitmesh.app.workspace.converted_files import convert_files  # imported late: old meshes are rare

    as_before = replace(after, mesh=replace(after.mesh, gitmesh=before.mesh.gitmesh))
    return not awaits_upgrade(after.mesh.gitmesh) and bool(convert_files(as_before))


def _is_old(checkout: Checkout) -> bool:
    return is_old_mesh(checkout.mesh, checkout.record)


def _needs_upgrade(before: Checkout, after: Checkout) -> bool:
    old, new = (MeshFiles(each.files, each.mesh) for each in (before, after))
    if not _is_old(after) or is_maintenance(old, new, after.record):
        return False
    return not _upgrade_obstacles(after) < _upgrade_obstacles(before)


def _upgrade_obstacles(checkout: Checkout) -> set[tuple[Code, str]]:
    """Return the refusals that would block the upgrade. An old mesh takes a change that only fixes some."""
    from gitmesh.app.workspace.converted_files import upgrade_changes  # imported late: old meshes are rare

    upgraded = (
        checkout if "mesh.yaml" in checkout.mesh.broken else checkout.with_files(upgrade_changes(checkout))
    )
    return {(each.code, each.subject) for each in upgraded.resolve()[1]}
