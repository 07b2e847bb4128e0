"""Refuse invalid restore requests, and changes to anything that an open transfer depends on (G8)."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product

from gitmesh.core.data.orphans import is_trusted
from gitmesh.core.data.receipts import pending_restore
from gitmesh.core.data.unassigned import is_same_path
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Assignment, Mesh, RestoreRequest
from gitmesh.core.model.paths import is_at_or_below
from gitmesh.core.model.record import Record, RecordedTransfer
from gitmesh.core.model.refusal import At, Code, Fix, Refusal, drop_fix
from gitmesh.core.model.transfer import Transfer, restore_id
from gitmesh.core.resolve.backups import dumped_requirements, exclusions, is_application, why_no_log
from gitmesh.core.resolve.data_copies import assignments_by_identity, copy_problem, version_problem
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def restorable_data(mesh: Mesh, record: Record, id_: str) -> list[str]:
    """Return the assignment's directories, databases and buckets that backups cover."""
    if mesh.backup is None or not is_application(mesh, id_):
        return []
    names = (*record.of(id_).places, *dumped_requirements(mesh, record, id_))
    return sorted(name for name in names if exclusions(mesh, id_, name) is not None)


def logged_databases(mesh: Mesh, record: Record, id_: str) -> list[str]:
    """Return the assignment's restorable PostgreSQL databases, which a log can replace."""
    entry, found = record.of(id_), []
    for name in restorable_data(mesh, record, id_):
        if name in entry.resources:
            provision = mesh.modules[module_of(entry.providers[name])].provides[
                entry.resources[name].contract
            ]
            if provision.provisioner and provision.provisioner.adapter == "postgres":
                found.append(name)
    return found


def point_owner(mesh: Mesh, assignment: Assignment, request: RestoreRequest) -> Assignment | None:
    """Return the assignment whose backups have the requested point, or None if there is no such service."""
    return assignments_by_identity(mesh).get(request.from_) if request.from_ else assignment


def requested_data(mesh: Mesh, record: Record, id_: str, owner: str) -> list[str]:
    """Return the data that `id_` has and the backups of `owner` cover. A copy needs no backups itself."""
    own = {*record.of(id_).places, *dumped_requirements(mesh, record, id_)}
    return [name for name in restorable_data(mesh, record, owner) if name in own]


def check_restores(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse new restore requests that no node could carry out."""
    for assignment in draft.demand.assignments:
        if (request := pending_restore(draft.record, assignment)) is None:
            continue
        id_, at = assignment.id, assignment.at.child("restore")
        if request.trust_dump not in (0, request.request):
            yield Refusal(
                Code.RESTORE_REFUSED,
                id_,
                f"`trust-dump` applies to request {request.trust_dump}, not to request {request.request}",
                at.child("trust-dump"),
                answers=(
                    drop_fix("remove it"),
                    Fix(f"or set it to {request.request} to trust this dump too"),
                ),
            )
        elif problem := _restore_problem(draft, assignment, request):
            fixes = (
                Fix("list the available restore points", "gitmesh backup list"),
                drop_fix("or remove `restore`"),
            )
            yield Refusal(
                Code.RESTORE_REFUSED, id_, f"the assignment cannot be restored: {problem}", at, answers=fixes
            )
        elif transfer := draft.next_record.transfers.get(restore_id(draft.entries[id_].as_, request.request)):
            yield from _check_nesting(transfer, assignment.at.child("place"))


def _restore_problem(draft: ResolutionDraft, assignment: Assignment, request: RestoreRequest) -> str | None:
    mesh, record = draft.mesh, draft.next_record
    if mesh.backup is None:
        return "mesh.yaml has no `backup` setting"
    if (owner := point_owner(mesh, assignment, request)) is None:
        return f"no assignment has the identity {request.from_}"
    if request.from_ and (problem := copy_problem(mesh, owner, assignment)):
        return problem
    if not (covered := requested_data(mesh, record, assignment.id, owner.id)):
        return "application backups cover none of its data"
    if unknown := [name for name in request.only if name not in covered]:
        return f"`{unknown[0]}` is not a directory or database that backups cover"
    if not request.point and not request.logs:
        return "the request has neither `point` nor `logs`"
    for name in request.logs:
        if problem := _log_problem(draft, assignment.id, request, name):
            return problem
    if not request.point:
        missing = [name for name in request.only if name not in request.logs]
        return f"`{missing[0]}` needs a `point`" if missing else None
    if request.generation > len(draft.record.backups.get(record.of(owner.id).as_, ())):
        return f"{owner.id} has no backups of generation {request.generation}"
    return version_problem(mesh, draft.record, owner, assignment) if request.from_ else None


def _log_problem(draft: ResolutionDraft, id_: str, request: RestoreRequest, name: str) -> str | None:
    mesh, record, log = draft.mesh, draft.next_record, request.logs[name]
    if request.from_:
        return "`from` copies a restore point, and cannot be used with `logs`"
    if name not in logged_databases(mesh, record, id_):
        return f"`{name}` is not a PostgreSQL database that backups cover"
    if request.only and name not in request.only:
        return f"`{name}` is in `logs`, but not in `only`"
    if not (log.until or log.snapshot):
        return f"the log of `{name}` needs `until` or `snapshot`"
    try:
        _ = log.second
    except ValueError:
        return f"{log.until} is not a valid time"
    if log.generation > len(draft.record.backups.get(log.server, ())):
        return f"the server {log.server} has no backups of generation {log.generation}"
    # An assigned server's log stays on its own node, because it has the data of all its consumers.
    server, provider = assignments_by_identity(mesh).get(log.server), record.of(id_).providers[name]
    if server and mesh.backup and not (mesh.backup.continuous and why_no_log(mesh, server.id) == ""):
        return f"`backup.continuous` does not cover {server.id}"
    if server and server.id != provider:
        return _former_server_problem(draft, id_, request, name, server)
    if log.database and log.database not in _own_database_names(draft, id_, name):
        return f"{log.database} is not its database; `from` copies another service's data"
    return None


def _former_server_problem(
    draft: ResolutionDraft, id_: str, request: RestoreRequest, name: str, server: Assignment
) -> str | None:
    """Accept only a database that the record shows to have been the service's on that server."""
    record, database = draft.next_record, request.logs[name].database
    if request.point:
        provider = record.of(id_).providers[name]
        return f"`{name}` is now at {provider}, so the log of {server.id} cannot be used with `point`"
    owners = {identity for identity, used in _databases_on(record, server.id) if used == database}
    if owners != {record.of(id_).resources[name].as_}:
        return f"`database` must name what `{name}` has left on {server.id}"
    if not server.serves(draft.mesh.assignments[id_].environment):
        return f"{server.id} does not serve its environment"
    return None


def _databases_on(record: Record, server: str) -> Iterator[tuple[str, str]]:
    """Yield the owner's identity and the name of each present, orphaned or recently purged resource."""
    left = [each for each in (*record.orphans.values(), *record.purging.values()) if each.where == server]
    yield from ((each.as_, each.name or each.as_) for each in left)
    yield from ((each.as_, each.name or each.as_) for each in record.purged.get(record.of(server).as_, ()))
    for entry in record.assignments.values():
        used = (each for name, each in entry.resources.items() if entry.providers.get(name) == server)
        yield from ((each.as_, each.name or each.as_) for each in used)


def _own_database_names(draft: ResolutionDraft, id_: str, name: str) -> Iterator[str]:
    """Yield the names that a service's database has or had. A log has its neighbours' databases too."""
    entry = draft.next_record.of(id_)
    for each in (entry, *draft.record.assignments.values()):
        if each.as_ == entry.as_ and (resource := each.resources.get(name)):
            yield from (resource.as_, resource.name, resource.former_name)
    for transfer in draft.record.transfers_of(entry.as_):  # its next server may be lost too
        yield from (each.source.log.database for each in transfer.spec.parts if each.source.log)


def _check_nesting(restore: RecordedTransfer, at: At) -> Iterator[Refusal]:
    """Refuse a new path that overlaps a replaced directory, which could then not be purged separately."""
    for old, new in product(restore.origins.values(), restore.targets.values()):
        is_moved = not is_same_path(restore.origins[new.requirement].at, new.node, new.where)
        is_nested = is_at_or_below(old.where, new.where) or is_at_or_below(new.where, old.where)
        if new.kind == "directory" and old.node == new.node and is_moved and is_nested:
            yield Refusal(
                Code.RESTORE_REFUSED,
                restore.spec.assignment,
                f"`{new.requirement}` cannot be restored to {new.where}, which overlaps the current data "
                f"in {old.where}",
                at.child(new.requirement),
                answers=(Fix("choose a path that neither contains that directory nor is inside it"),),
            )


def check_transfers(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse renamed participants, and moved or removed providers during a transfer."""
    mesh, transfers = draft.mesh, draft.next_record.transfers
    busy = {each.spec.assignment: each.spec for each in transfers.values()}
    for id_, transfer in sorted(transfers.items()):
        spec, participants = transfer.spec, draft.record.transfers.get(id_, transfer).spec.nodes
        if spec.undoes in transfers:
            continue  # the reverted transfer has the same nodes and providers
        for node in mesh.nodes.values():
            if node.was in participants:
                yield transfer_pending_refusal(spec, f"node {node.name}", node.at.child("was"))
        ends = (end for part in spec.parts for end in (part.source, part.target))
        providers = {end.provider for end in ends if end.provider and is_trusted(mesh, end.node)}
        providers |= {*_replaying_servers(draft, spec)} - {spec.assignment}
        for provider in sorted(providers):
            if provider in busy or provider not in mesh.assignments:
                assignment = mesh.assignments.get(spec.assignment)
                # Name the transfer that is already running, not the one that this commit would start.
                running = spec if id_ in draft.record.transfers else busy.get(provider, spec)
                yield transfer_pending_refusal(
                    running, provider, assignment.at if assignment else At("mesh.yaml")
                )


def _replaying_servers(draft: ResolutionDraft, transfer: Transfer) -> Iterator[str]:
    """Yield the servers whose own nodes replay their logs, for which they must stay there."""
    replays = {(each.source.log.server, each.source.node) for each in transfer.parts if each.source.log}
    for record in (draft.record, draft.next_record) if replays and not transfer.cancelled else ():
        for id_, entry in record.assignments.items():
            if (entry.as_, node_of(id_)) in replays and is_trusted(draft.mesh, node_of(id_)):
                yield id_


def transfer_pending_refusal(transfer: Transfer, subject: str, at: At) -> Refusal:
    return Refusal(
        Code.TRANSFER_PENDING,
        subject,
        f"this change conflicts with the data transfer of {transfer.assignment}, which no deploy has "
        "recorded as finished",
        at,
        answers=(
            Fix(
                "wait for the transfer and the next deploy, run `git fetch`, and try again", "gitmesh status"
            ),
            Fix("if the transfer has finished, deploy now on the controller", "sudo gitmesh deploy"),
            Fix("or first cancel the transfer by reverting the commit that started it"),
        ),
    )
