"""Remember the copies of a replicated service that may still write or run jobs (B26).

An entry ends when its node confirms the change (`core.data.confirmations`) or is revoked, never by silence.
"""

from __future__ import annotations

from msgspec.structs import replace

from gitmesh.core.data.orphans import is_trusted
from gitmesh.core.model.alerts import sends_alerts
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.record import AssignmentRecord, Record
from gitmesh.core.model.replicas import copies, copy_ids, replica_ids


def possible_copies(record: Record, id_: str) -> tuple[str, ...]:
    """Return the lead `id_` and every replica that may be running, including removed ones."""
    return (*copies(record, id_), *record.of(id_).former_replicas)


def with_former_copies(mesh: Mesh, stored: Record, record: Record) -> Record:
    """Return `record` with the copies that must confirm a change. `stored` has the last deploy's IDs."""
    old_ids = {entry.as_: id_ for id_, entry in stored.assignments.items()}
    entries = dict(record.assignments)
    for id_, entry in record.assignments.items():
        lead, old_id = mesh.assignments[id_], old_ids.get(entry.as_, "")
        before = stored.of(old_id)
        had_copies = before.replicas or before.former_replicas or before.former_leads
        keeps_a_copy = before.replicas or old_id in replica_ids(lead)
        is_new_lead = keeps_a_copy and old_id != id_
        if first_lead := before.first_lead or (old_id if is_new_lead else ""):
            entries[id_] = replace(entry, first_lead=first_lead)
        if not (old_id and (lead.replicas or lead.lead_only or had_copies)):
            continue
        running = {each for each in possible_copies(stored, old_id) if is_trusted(mesh, node_of(each))}
        nodes = {lead.node, *lead.replicas}
        is_fenced = any(each.spec.writer == old_id for each in record.transfers_of(entry.as_))
        # Alerts must be able to leave a dead node, and two senders at once only repeat a message.
        may_overlap = sends_alerts(mesh.modules[lead.module])
        with_jobs = () if may_overlap else before.former_leads or (old_id,) * (not is_fenced)
        entries[id_] = replace(
            entries[id_],
            former_replicas=tuple(sorted(each for each in running if node_of(each) not in nodes)),
            former_leads=_former_leads(mesh, lead, with_jobs),
            ran_as=_manual_move_writers(lead, before, entry, running),
        )
    return replace(record, assignments=entries)


def _former_leads(mesh: Mesh, lead: Assignment, with_jobs: tuple[str, ...]) -> tuple[str, ...]:
    """Return those of the copies that may have jobs for which `lead` must wait.

    A lead that was itself still waiting never had any, and a transfer stops those of its writer.
    """
    return tuple(each for each in with_jobs if node_of(each) != lead.node and is_trusted(mesh, node_of(each)))


def _manual_move_writers(
    lead: Assignment, before: AssignmentRecord, entry: AssignmentRecord, running: set[str]
) -> tuple[str, ...]:
    """Return `ran_as`, which lists the replicas only while an operator has yet to copy their database."""
    if not entry.data_at:
        return tuple(each for each in entry.ran_as if each not in copy_ids(lead))
    others = () if before.data_at else sorted(running - {lead.id})
    return tuple(dict.fromkeys((*entry.ran_as, *others)))
