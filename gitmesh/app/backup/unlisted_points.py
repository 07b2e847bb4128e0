"""Handle a restore whose application has no reported restore points."""

from __future__ import annotations

from gitmesh.app.backup.reassign import RestoreSubject
from gitmesh.app.edits.data_notes import lost_node_advice
from gitmesh.app.errors import CommandError
from gitmesh.core.model.ids import node_of


def awaits_listing(subject: RestoreSubject) -> bool:
    """Return whether an earlier machine may have taken points that the current node has yet to list."""
    mesh, record = subject.checkout.mesh, subject.checkout.resolve()[0].record
    has_moved = len(record.backups.get(record.of(subject.assignment).as_, ())) > 1
    is_member = mesh.nodes[node_of(subject.assignment)].is_member
    return bool(mesh.backup) and has_moved and is_member and not subject.points


def no_points_error(subject: RestoreSubject) -> CommandError:
    checkout, id_ = subject.checkout, subject.assignment
    if checkout.mesh.nodes[node_of(id_)].state == "revoked":
        return CommandError(f"the node of {id_} is revoked", lost_node_advice(checkout, node_of(id_), "NODE"))
    if awaits_listing(subject):
        return CommandError(f"the new node of {id_} has not listed any restore point yet", "gitmesh status")
    return CommandError(
        f"the node of {id_} reports no restore point\nto load a database dump, pass its FILE",
        "gitmesh backup list" if checkout.mesh.backup else "gitmesh backup enable URL",
    )
