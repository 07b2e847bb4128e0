"""The warnings that `check` and `plan` report for a mesh that resolves."""

from __future__ import annotations

import time
from contextlib import suppress

from gitmesh.app.checks.git_hints import untracked_warnings
from gitmesh.app.checks.unused_settings import unused_setting_warnings
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.catalogue.literals import (
    MeshLiterals,
    hard_coded_refusals,
    literal_warnings,
    mesh_specific_names,
)
from gitmesh.core.definition.commands import command_flaws
from gitmesh.core.definition.containers import unpublished_upstreams
from gitmesh.core.definition.image_changes import image_flaws
from gitmesh.core.definition.podman_limits import podman_warnings
from gitmesh.core.definition.provides import provision_warnings
from gitmesh.core.definition.served_names import unread_name_warnings
from gitmesh.core.definition.unused import consumed_fields, enforced_field_warnings
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, relocate_refusal
from gitmesh.core.resolve.checks.backup_checks import (
    backup_warnings,
    release_point_warnings,
    unpaused_replica_warnings,
)
from gitmesh.core.resolve.checks.mass_removal import removed_node_warnings
from gitmesh.core.resolve.checks.redis_capacity import full_redis_warnings, ignored_exclusive_warnings
from gitmesh.core.resolve.checks.replica_checks import private_server_warnings
from gitmesh.core.resolve.checks.replica_routes import replica_route_warnings
from gitmesh.core.resolve.checks.resource_name_checks import resource_name_warnings
from gitmesh.core.resolve.checks.routes import (
    leftover_port_warnings,
    podman_proxy_warnings,
    request_log_warnings,
    uncovered_name_warnings,
)
from gitmesh.core.resolve.checks.run_checks import unread_handed_warnings
from gitmesh.core.resolve.grants import name_server_warnings, public_address_warnings
from gitmesh.core.resolve.path_warnings import ownership_warnings, unmounted_path_warnings
from gitmesh.core.resolve.requirement_renames import unused_data_warnings
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.undeclared_moves import left_data_warnings, paused_target_warnings
from gitmesh.repo.git.history import files_at
from gitmesh.repo.git.log import superseded_files
from gitmesh.repo.git.run import RepoError


def mesh_warnings(checkout: Checkout, resolution: Resolution) -> list[Refusal]:
    """Return warnings about assigned modules and their placement, because no deploy step runs the lint."""
    mesh = resolution.mesh
    given, consumed = MeshLiterals.of(mesh), consumed_fields(mesh.modules.values())
    names, own = {mesh.name, *mesh.nodes}, mesh_specific_names(mesh)
    found = [*public_address_warnings(mesh), *name_server_warnings(mesh)]
    found += resolution.warnings
    found += unmounted_path_warnings(resolution)
    found += ownership_warnings(resolution, checkout.record)
    found += leftover_port_warnings(mesh)
    found += backup_warnings(mesh)
    found += release_point_warnings(mesh, resolution.record)
    found += unpaused_replica_warnings(mesh, resolution.record)
    found += private_server_warnings(mesh)
    found += full_redis_warnings(resolution.reader.bindings.values(), resolution.record, checkout.record)
    found += ignored_exclusive_warnings(mesh, resolution.reader.bindings.values())
    found += podman_proxy_warnings(mesh)
    found += request_log_warnings(mesh)
    found += removed_node_warnings(mesh, checkout.record)
    found += left_data_warnings(mesh, checkout.record)
    found += paused_target_warnings(mesh, checkout.record, int(time.time()))
    found += unused_data_warnings(mesh, checkout.record)
    found += unread_handed_warnings(mesh, resolution.secrets)
    found += map(_replay_warning, replayed_handed_files(checkout))
    found += unused_setting_warnings(checkout, resolution, int(time.time()))
    found += uncovered_name_warnings(resolution.reader)
    found += replica_route_warnings(resolution.reader)
    found += resource_name_warnings(resolution.reader, resolution.record)
    found += untracked_warnings(checkout)
    for name in {each.source_module for each in mesh.assignments.values()}:
        module = mesh.modules[name]
        found += [
            *provision_warnings(module, mesh.contracts),
            *unread_name_warnings(module, mesh.contracts),
            *enforced_field_warnings(module, consumed),
            *unpublished_upstreams(module),
            *podman_warnings(module),
        ]
        found += [each.refusal for each in (*image_flaws(module), *command_flaws(module)) if not each.sure]
        if module.at.file.startswith("modules/"):
            written = list(hard_coded_refusals(module, names, own))
            reported = {each.at.of_value() for each in written}
            found += [
                *written,
                *(each for each in literal_warnings(module, given) if each.at not in reported),
            ]
    return [relocate_refusal(each, mesh.dropped_in) for each in found]


def reverted_handed_files(checkout: Checkout) -> dict[str, bytes]:
    """Return the handed files that are back at an earlier committed version, by path."""
    if not checkout.mesh.handed:
        return {}
    paths = superseded_files(checkout.folder, checkout.commit or "HEAD", "handed", checkout.files)
    return {path: checkout.files[path] for path in paths}


def replayed_handed_files(checkout: Checkout) -> dict[str, bytes | None]:
    """Return the file whose value the vault keeps, by path, for each handed file that it will ignore.

    The vault never imports the same file twice (G6), even after the revert is deployed.
    """
    # The deploy branch grows daily, so read its history only after a revert.
    if reverted := reverted_handed_files(checkout):
        branch = f"refs/remotes/origin/{checkout.mesh.branch}"
        kept = superseded_files(checkout.folder, branch, "handed", reverted)
        with suppress(RepoError):
            return dict(zip(kept, files_at(checkout.folder, list(kept.values())), strict=True))
    return {}


def _replay_warning(path: str) -> Refusal:
    name = path.removeprefix("handed/").removesuffix(".yaml")
    return Refusal(
        Code.HANDED_MISSING,
        name,
        "the vault will keep its current value, because this file is from an earlier deploy and is never "
        "imported twice",
        At(path, shown=False),
        answers=(
            Fix("supply the earlier value again", f"gitmesh hand {name}"),
            Fix(
                "if you no longer have the value, see "
                "`gitmesh help secrets recover-a-key-that-was-replaced-by-mistake`"
            ),
        ),
    )
