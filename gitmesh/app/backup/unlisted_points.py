"""Handle a restore whose application has no reported restore points."""

from __future__ import annotations

import shlex

from gitmesh.app.backup.reassign import RestoreSubject
from gitmesh.app.edits.data_notes import lost_node_advice
from gitmesh.app.errors import CommandError
from gitmesh.assess.outcomes import node_running
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.ids import node_of
from gitmesh.core.resolve.backups import dumped_requirements
from gitmesh.text.wording import join_with_and


def awaits_listing(subject: RestoreSubject, status: MeshStatus) -> bool:
    """Return whether points may appear once the application's new node reports on the deployment."""
    id_ = subject.assignment
    node = node_running(status, id_)
    if node is None or node.silent or node.paused:
        return False
    has_reported = id_ in node.assignments and node.has_accepted(status.seq)
    return not has_reported and _may_have_unlisted_points(subject)


def _may_have_unlisted_points(subject: RestoreSubject) -> bool:
    """Return whether an earlier machine may have taken points that the current node has yet to list."""
    mesh, record = subject.checkout.mesh, subject.checkout.resolve()[0].record
    has_moved = len(record.backups.get(record.of(subject.assignment).as_, ())) > 1
    is_member = mesh.nodes[node_of(subject.assignment)].is_member
    return bool(mesh.backup) and has_moved and is_member and not subject.points


def _data_owners(subject: RestoreSubject) -> list[str]:
    """Return the services whose restore points hold data from this server."""
    mesh, record = subject.checkout.mesh, subject.checkout.record
    owners = (
        id_
        for id_ in mesh.assignments.keys() & record.assignments.keys()
        for name in dumped_requirements(mesh, record, id_)
        if record.of(id_).providers.get(name) == subject.assignment
    )
    return sorted(set(owners)) if mesh.backup else []


def no_points_error(subject: RestoreSubject, at: str | None) -> CommandError:
    checkout, id_ = subject.checkout, subject.assignment
    if checkout.mesh.nodes[node_of(id_)].state == "revoked":
        return CommandError(f"the node of {id_} is revoked", lost_node_advice(checkout, node_of(id_)))
    if owners := _data_owners(subject):
        return CommandError(
            f"the data at {id_} is restored with the service that it belongs to: {join_with_and(owners, 12)}",
            shlex.join(["gitmesh", "restore", owners[0], *(["--at", at] if at else []), "--dry-run"]),
        )
    lines = [f"the node of {id_} reports no restore point", "to load a database dump, pass its FILE"]
    if subject.is_unlisted:
        lines[0] = f"the restore points of {id_} are unknown, because its node has not read the storage yet"
    elif _may_have_unlisted_points(subject):
        lines.insert(1, "if it has just moved there, repeat this command once its points are listed")
    return CommandError(
        "\n".join(lines),
        "gitmesh backup list" if checkout.mesh.backup else "gitmesh backup enable URL",
    )
