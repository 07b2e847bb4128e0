"""Track the final restore points that removed applications still need.

The record lists the orphans that hold an application's last data, until its node confirms the point. The
first orphan's ID names the request, because no later removal can have the same one.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from gitmesh.core.data.orphans import copies_of, is_trusted
from gitmesh.core.data.requirements import has_content
from gitmesh.core.model.backup import RemovedState
from gitmesh.core.model.ids import assignment_path, module_of, node_of, orphan_order
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Orphan, Record, Resource
from gitmesh.core.model.refusal import Code, Cost, Fix, Refusal
from gitmesh.core.resolve.backups import exclusions, is_dumped
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def with_final_points(mesh: Mesh, before: Record, after: Record) -> Record:
    """Return `after` with the open requests. A purge, a reassignment or the node's revocation ends one."""
    if mesh.backup is None:
        return after
    requests = {}
    for identity, ids in {**before.final_points, **dict(_new_requests(mesh, before, after))}.items():
        is_kept = after.removed_backups.get(identity) is RemovedState.KEPT and after.orphans.keys() >= {*ids}
        if is_kept and is_trusted(mesh, node_of(after.orphans[ids[0]].assignment)):
            requests[identity] = ids
    return replace(after, final_points=requests)


def _new_requests(mesh: Mesh, before: Record, after: Record) -> Iterator[tuple[str, tuple[str, ...]]]:
    for id_, entry in before.assignments.items():
        if entry.as_ not in after.removed_backups or entry.disposable:
            continue
        if entry.moving or entry.data_at or entry.awaited or before.transfers_of(entry.as_):
            continue  # the node may lack the data, and a point without it would hide the last good one
        copies = [each for each in copies_of(id_, entry) if is_backed_up(mesh, each)]
        ids = [key for key, each in after.orphans.items() if replace(each, versions={}) in copies]
        if ids and len(ids) == len(copies):  # otherwise, another application has taken over the data
            yield entry.as_, tuple(sorted(ids, key=orphan_order))


def is_backed_up(mesh: Mesh, copy: Orphan) -> bool:
    """Return whether restore points include this kind of data, and mesh.yaml does not exclude it."""
    if exclusions(mesh, copy.assignment, copy.requirement) is None:
        return False
    if copy.kind == "directory":
        return True
    server = mesh.modules.get(module_of(copy.where))
    provision = server.provides.get(copy.contract) if server else None
    return is_dumped(provision) if provision else has_content(mesh, Resource(copy.contract, copy.as_))


def final_data(record: Record, identity: str) -> list[Orphan]:
    """Return the data that the open final point of `identity` must save."""
    return [record.orphans[id_] for id_ in record.final_points[identity]]


def missing_servers(mesh: Mesh, record: Record) -> set[tuple[str, str]]:
    """Return each removed application whose open final point needs an unassigned server, with that server."""
    data = (each for identity in record.final_points for each in final_data(record, identity))
    resources = (each for each in data if each.kind == "resource")
    return {(each.assignment, each.where) for each in resources if each.where not in mesh.assignments}


def check_final_servers(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse to remove a server before the final points that need it exist, unless its node is revoked."""
    mesh = draft.mesh
    for id_, server in sorted(
        missing_servers(mesh, with_final_points(mesh, draft.record, draft.next_record))
    ):
        if server not in draft.record.assignments or not is_trusted(mesh, node_of(server)):
            continue
        path = assignment_path(server)
        yield Refusal(
            Code.PROVIDER_IN_USE,
            server,
            f"this server was unassigned, but no deployment has recorded the final restore point of {id_}",
            mesh.at.child("backup"),
            "a removed application's last writes are backed up",
            answers=(
                Fix(
                    f"keep {path} with `stopped: true`, and remove it after `gitmesh backup list` shows the "
                    "point and the next deployment has recorded that"
                ),
                Fix(
                    f"or, to give up the point, remove {id_} first and purge its data",
                    cost=Cost.LOSES_DATA,
                ),
            ),
            missing=(path,),
        )


def final_point_note(mesh: Mesh, record: Record, id_: str) -> str | None:
    """Return whether the new orphan `id_` gets a final point, or None if no backup would cover it anyway."""
    orphan = record.orphans[id_]
    for identity, ids in record.final_points.items():
        if id_ in ids:
            servers = {each.where for each in final_data(record, identity) if each.kind == "resource"}
            if removed := sorted(servers - mesh.assignments.keys()):
                return f"its final restore point fails unless {', '.join(removed)} is removed only afterwards"
            return "gets a final restore point once the service has stopped"
    if mesh.backup and removed_owner(record, orphan) in record.backups and is_backed_up(mesh, orphan):
        return "gets no final restore point, so it may be newer than any backup"
    return None


def removed_owner(record: Record, orphan: Orphan) -> str | None:
    """Return the identity of the removed application that left the orphan, or None if it is assigned."""
    if orphan.as_ in record.unassigned:
        return orphan.as_
    # A resource may have its own name.
    former = (
        identity for identity, each in record.unassigned.items() if orphan.assignment in each.ran_as[-1:]
    )
    return next(former, None) if orphan.assignment not in record.assignments else None
