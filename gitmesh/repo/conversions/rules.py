"""Judge the files of an earlier release by that release's rules, under which they were deployed."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from gitmesh.core.model.mesh import Mesh
from gitmesh.core.resolve.checks.architecture_checks import check_architectures
from gitmesh.core.resolve.checks.backup_checks import check_backup_exclusions
from gitmesh.core.resolve.checks.bucket_switches import check_bucket_switches
from gitmesh.core.resolve.checks.field_checks import check_narrowed, check_narrowed_logins
from gitmesh.core.resolve.checks.replica_checks import check_watchers
from gitmesh.core.resolve.checks.resource_name_checks import check_resource_names
from gitmesh.core.resolve.checks.run_checks import Check
from gitmesh.core.resolve.checks.uniqueness import check_shared_hosts, check_vacated_places
from gitmesh.core.resolve.grants import check_host_jobs
from gitmesh.core.resolve.seats import check_single_vault
from gitmesh.core.resolve.unsafe_places import check_unsafe_places
from gitmesh.repo.conversions.releases import predates

_ADDED_CHECKS: Mapping[str, tuple[Check, ...]] = {
    "0.2.0": (check_vacated_places,),
    "0.3.0": (check_bucket_switches,),
    "0.4.0": (check_backup_exclusions,),
    "0.5.0": (check_host_jobs, check_narrowed, check_shared_hosts, check_single_vault),
    "0.6.0": (check_narrowed_logins, check_resource_names, check_watchers),
    "0.7.0": (check_architectures,),
    "0.8.0": (check_unsafe_places,),
}
"""By release, the checks that a working mesh of an earlier release may fail."""


def with_former_choices(mesh: Mesh) -> Mesh:
    """Return a past commit's mesh, so that it gets the providers that its release chose."""
    return replace(mesh, hosted_is_local=predates(mesh.gitmesh, "0.6.0"))


def checks_added_since(named: str | None) -> list[Check]:
    return [
        check for release, checks in _ADDED_CHECKS.items() if predates(named, release) for check in checks
    ]
