"""The list of all checks on a resolution (`CHECKS`), and the checks without their own module."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import cache

from msgspec.structs import replace

from gitmesh.core.definition.checker import handed_value_fix
from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.cycles import find_cycle
from gitmesh.core.model.identity import identity_of, logins
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Assignment, Mesh, Module
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, RelatedPlace, Respell
from gitmesh.core.resolve.assignment_schema import is_handed
from gitmesh.core.resolve.bindings import ResolvedSecret, layered_value, requirement_identity
from gitmesh.core.resolve.checks.alert_checks import check_alert_destinations
from gitmesh.core.resolve.checks.architecture_checks import check_architectures
from gitmesh.core.resolve.checks.backup_checks import check_backup_exclusions, check_continuous_backups
from gitmesh.core.resolve.checks.bucket_switches import check_bucket_switches
from gitmesh.core.resolve.checks.crossings import check_crossings
from gitmesh.core.resolve.checks.environments import check_environments
from gitmesh.core.resolve.checks.facts import check_facts
from gitmesh.core.resolve.checks.field_checks import (
    check_narrowed,
    check_narrowed_logins,
    check_readable,
    narrowed_login_warnings,
)
from gitmesh.core.resolve.checks.hosted_checks import check_hosted_servers
from gitmesh.core.resolve.checks.image_checks import check_image_overrides
from gitmesh.core.resolve.checks.issuers import (
    check_admitted_environments,
    check_issuer_access,
    check_issuers,
)
from gitmesh.core.resolve.checks.mass_removal import check_drops
from gitmesh.core.resolve.checks.move_checks import check_moves, check_returns
from gitmesh.core.resolve.checks.oidc_clients import check_own_clients
from gitmesh.core.resolve.checks.orphan_checks import check_older_copies, check_orphans
from gitmesh.core.resolve.checks.previews import check_previews
from gitmesh.core.resolve.checks.replica_checks import check_replicas, check_watchers
from gitmesh.core.resolve.checks.replica_data import check_replica_data
from gitmesh.core.resolve.checks.replica_routes import check_replica_routes
from gitmesh.core.resolve.checks.resource_name_checks import check_resource_names
from gitmesh.core.resolve.checks.routes import check_front_pages, check_proxy, check_routes
from gitmesh.core.resolve.checks.secret_requests import check_secret_requests
from gitmesh.core.resolve.checks.service_call_checks import check_service_calls
from gitmesh.core.resolve.checks.setting_checks import check_settings
from gitmesh.core.resolve.checks.stops import check_stops
from gitmesh.core.resolve.checks.switched_ports import check_switched_ports
from gitmesh.core.resolve.checks.transfer_checks import check_restores, check_transfers
from gitmesh.core.resolve.checks.uniqueness import (
    check_names,
    check_places,
    check_shared_hosts,
    check_vacated_places,
)
from gitmesh.core.resolve.connection_limits import check_connection_limits
from gitmesh.core.resolve.connections import check_connections
from gitmesh.core.resolve.data_copies import check_borrowed_keys
from gitmesh.core.resolve.edge_certificates import check_edge_certificates
from gitmesh.core.resolve.final_points import check_final_servers
from gitmesh.core.resolve.fixed_secrets import check_fixed_secrets
from gitmesh.core.resolve.grants import check_addresses, check_grants, check_host_jobs
from gitmesh.core.resolve.provider_changes import check_unassigned
from gitmesh.core.resolve.registries import check_own_registries
from gitmesh.core.resolve.requirement_renames import check_renames
from gitmesh.core.resolve.resolution_draft import ResolutionDraft
from gitmesh.core.resolve.seats import check_guarded_seats, check_single_vault
from gitmesh.core.resolve.unsafe_places import check_unsafe_places, unsafe_place_warnings
from gitmesh.core.resolve.upgrade_digests import check_upgrade_digests


def check_identities(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse duplicate identities and logins (B14). A deployed assignment keeps its identity."""
    owners: dict[str, tuple[Assignment, str]] = {}
    earlier = () if draft.earlier is None else draft.earlier.assignments
    for each, requirements in sorted(
        draft.demand.needed,
        key=lambda one: (one[0].id not in draft.record.assignments, one[0].id not in earlier),
    ):
        names = {requirement_identity(each, one) for one in requirements if one.made_as or one.as_word}
        for identity in (own := identity_of(each, None), *sorted(names - {own})):
            claimed = (identity, *logins(identity))
            taken = [owners[name] for name in claimed if name in owners]
            if taken and taken[0] != (each, identity):
                yield _identity_held_refusal(each, identity, taken[0][0])
            owners |= dict.fromkeys(claimed, (each, identity))


def _identity_held_refusal(each: Assignment, identity: str, other: Assignment) -> Refusal:
    return Refusal(
        Code.IDENTITY_HELD,
        each.id,
        f"the identity `{identity}` or one of its logins is already used by {other.id}",
        each.at,
        related=(RelatedPlace(other.at, "already used here"),),
        answers=(
            Fix(f"to keep both assignments, set a different `as: NAME` in {each.at.file}"),
            Fix(
                "if this assignment is left over from a copy or a move, remove it",
                f"gitmesh remove {each.id}",
            ),
        ),
    )


def check_cycles(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse assignments that wait for themselves or for each other in a cycle (B21)."""
    waits = {id_: [entry.providers[name] for name in entry.resources] for id_, entry in draft.entries.items()}
    # Most assignments have no consumers, and so cannot be in a cycle.
    awaited = {provider for providers in waits.values() for provider in providers}
    if path := find_cycle({id_: providers for id_, providers in waits.items() if id_ in awaited}):
        yield Refusal(
            Code.CYCLE,
            path[0],
            f"these assignments depend on each other in a cycle: {' -> '.join(path)}",
            draft.mesh.assignments[path[0]].at,
            related=tuple(
                RelatedPlace(draft.mesh.assignments[each].at, f"{each} is assigned here")
                for each in path[1:-1]
            ),
            answers=(Fix("use another provider for one of them"),),
        )


def check_handed(draft: ResolutionDraft) -> list[Refusal]:
    """Return one refusal per handed secret that an operator has not supplied yet (C4)."""
    missing: dict[str, list[ResolvedSecret]] = {}
    for secret in draft.secrets.values():
        if secret.handed is not None and secret.handed not in draft.mesh.handed:
            missing.setdefault(secret.handed, []).append(secret)
    modules = cache(lambda id_: configured_module(draft.mesh, draft.mesh.assignments[id_]))
    return [_handed_missing_refusal(draft.mesh, name, readers, modules) for name, readers in missing.items()]


def unread_handed_warnings(mesh: Mesh, secrets: Mapping[str, ResolvedSecret]) -> Iterator[Refusal]:
    """Yield a warning for each handed secret that its assignment's module no longer reads."""
    for id_ in sorted(mesh.handed.keys() - {each.handed for each in secrets.values()}):
        assignment, _, name = id_.rpartition(".")
        if assignment not in mesh.assignments:
            continue
        requirement = mesh.modules[module_of(id_)].requires.get(name)
        if requirement is None:
            why, at = f"the module has no requirement `{name}`", At(f"handed/{id_}.yaml", shown=False)
            how = (
                f"if the requirement was renamed, set `was: {name}` and `source: operator` under its new name"
            )
        elif not is_handed(requirement):
            why, at = "the vault keeps its current value or generates one", requirement.at
            how = "if existing data needs the supplied value, set `source: operator` here"
        else:
            continue
        answers = Fix(how), Fix("otherwise remove the file", f"rm handed/{id_}.yaml")
        yield Refusal(
            Code.HANDED_MISSING, id_, f"the supplied secret is not used: {why}", at, answers=answers
        )


def _handed_missing_refusal(
    mesh: Mesh, name: str, readers: list[ResolvedSecret], modules: Callable[[str], Module]
) -> Refusal:
    # A preview only inherits the value, so prefer its template.
    first = min(readers, key=lambda each: bool(mesh.assignments[each.assignment].disposable))
    assignment = mesh.assignments[first.assignment]
    requirement = modules(assignment.id).requires[first.id.rpartition(".")[2]]
    more = f" (also needed by {len(readers) - 1} more)" if len(readers) > 1 else ""
    named, _, at = layered_value(mesh, assignment, requirement.name)
    if requirement.default is not None:
        named, at = True, requirement.at
    if named:
        # The user may have written the secret itself here, so do not echo the value.
        return Refusal(
            Code.HANDED_MISSING,
            first.id,
            f"the value is not the name of a supplied secret{more}",
            replace(at, value=True, shown=False),
            "not shown, since it may be the secret itself",
            related=(RelatedPlace(requirement.at, "required here"),),
            answers=(
                handed_value_fix("NAME", "supply the secret, and put its NAME here"),
                Fix(
                    "if this is the secret itself, change it wherever it is used, because it stays in the "
                    "git history"
                ),
            ),
        )
    return Refusal(
        Code.HANDED_MISSING,
        first.id,
        f"an operator has not supplied this secret yet{more}",
        assignment.at,
        f"no handed/{name}.yaml",
        related=(RelatedPlace(requirement.at, "required here"),),
        answers=(
            *_reuse_handed_fixes(mesh, assignment, requirement.name),
            handed_value_fix(name, "supply the secret to the vault"),
        ),
        missing=(f"handed/{name}.yaml",),
    )


def _reuse_handed_fixes(mesh: Mesh, assignment: Assignment, name: str) -> Iterator[Fix]:
    """Yield fixes that reuse handed files which may predate a rename or move of this secret."""
    known = {
        one for each in mesh.modules[assignment.module].requires.values() for one in (each.name, each.was)
    }
    for file in sorted(mesh.handed):
        id_, _, was = file.rpartition(".")
        if id_ == assignment.id and was not in known:
            yield Fix(f"if the requirement was renamed from `{was}`, set `was: {was}` for it")
        elif was == name and id_.startswith(f"{assignment.module}@") and id_ not in mesh.assignments:
            yield Fix(
                f"if this assignment replaces {id_}, reuse that secret",
                f"gitmesh set {assignment.id} {name}={file}",
            )


def check_instance_modules(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse to start another module on a named instance's data (G8)."""
    for each in draft.demand.assignments:
        entry = draft.demand.known.of(each.id)
        old, new = entry.instance_of, each.instance_of
        # If the old module is gone, it was renamed.
        if old and new and old != new and old in draft.mesh.modules and (entry.places or entry.providers):
            yield Refusal(
                Code.MODULE_CHANGED,
                each.id,
                f"`{new}` would start on the data that `{each.module}` wrote as an instance of `{old}`",
                each.at.child("module").of_value(),
                answers=(
                    Fix(
                        f"keep `module: {old}`, and run `{new}` under another name",
                        edits=(Respell(new, old),),
                    ),
                    Fix("or remove the instance and purge its data before you reuse the name"),
                ),
            )


def check_removals(draft: ResolutionDraft) -> list[Refusal]:
    """Refuse removing providers in use, and mass removals, in which those do not count again (B10)."""
    in_use = list(check_unassigned(draft.mesh, draft.record, draft.demand.needed))
    refused = {each.subject for each in in_use}
    unsaved = (each for each in check_final_servers(draft) if each.subject not in refused)
    return [*in_use, *unsaved, *check_drops(draft.mesh, draft.record, refused)]


def check_data(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse unconfirmed changes that would leave data behind or reuse the wrong data."""
    mesh, record = draft.mesh, draft.record
    yield from check_moves(mesh, draft.demand.known, draft.entries)
    yield from check_orphans(mesh, record, draft.next_record, draft.taken_up)
    yield from check_returns(mesh, draft.baseline, draft.next_record, draft.taken_up)
    yield from check_older_copies(mesh, record, draft.next_record, draft.taken_up)


Check = Callable[[ResolutionDraft], Iterable[Refusal]]

# All checks run on the same draft and cannot see each other's refusals, so dependent checks must be combined,
# as in `check_removals`. The order follows the resolver's stages. Output is sorted by
# `refusal.sort_refusals`, so this order only breaks exact ties.
CHECKS: tuple[Check, ...] = (
    # Seats and names, compared with the last deploy.
    check_guarded_seats,
    check_single_vault,
    check_renames,
    # Unreadable fields. They are refused here, so later checks skip them.
    check_readable,
    check_facts,
    check_environments,
    check_settings,
    check_alert_destinations,
    check_image_overrides,
    check_routes,
    check_front_pages,
    check_narrowed,
    check_narrowed_logins,
    check_edge_certificates,
    check_proxy,
    # Uniqueness.
    check_names,
    check_shared_hosts,
    check_places,
    check_vacated_places,
    check_unsafe_places,
    check_identities,
    check_resource_names,
    # Unusable settings, and permissions.
    check_own_registries,
    check_backup_exclusions,
    check_continuous_backups,
    check_connections,
    check_crossings,
    check_grants,
    check_host_jobs,
    check_previews,
    check_replicas,
    check_watchers,
    check_replica_routes,
    check_service_calls,
    check_switched_ports,
    check_addresses,
    # Prerequisites for starting.
    check_cycles,
    check_issuers,
    check_issuer_access,
    check_admitted_environments,
    check_own_clients,
    check_connection_limits,
    check_hosted_servers,
    check_handed,
    check_secret_requests,
    # Loss of running services or data.
    check_instance_modules,
    check_fixed_secrets,
    check_removals,
    check_stops,
    check_data,
    check_upgrade_digests,
    check_bucket_switches,
    check_transfers,
    check_architectures,
    check_restores,
    check_borrowed_keys,
    check_replica_data,
)


def run_checks(draft: ResolutionDraft, skipped: Collection[Check]) -> tuple[list[Refusal], list[Refusal]]:
    """Return the refusals of all checks that are not `skipped`, and the warnings."""
    refusals = [each for check in CHECKS if check not in skipped for each in check(draft)]
    return refusals, [*narrowed_login_warnings(draft), *unsafe_place_warnings(draft)]
