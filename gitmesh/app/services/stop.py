"""Stop services in git, and resume stopped or paused ones (G18)."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from msgspec import Struct

from gitmesh.app.edits.assignment_draft import AssignmentDraft, spread_notes
from gitmesh.app.edits.save_edits import Changes, MeshEdit
from gitmesh.app.errors import CommandError, RefusedError
from gitmesh.app.nodes.lifecycle import resume_node, resume_service
from gitmesh.app.remote.access import HERE, Target
from gitmesh.app.remote.ssh import gitmesh_words, run_showing_errors
from gitmesh.app.workspace.arguments import require_assignment
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.model.refusal import Code, Refusal
from gitmesh.core.model.replicas import lead_of, replica_ids


class StopPlan(Struct, frozen=True):
    """An edit that stops services. `dependants` keep running without a provider, such as their route's."""

    edit: MeshEdit
    dependants: Sequence[str]


class ResumePlan(Struct, frozen=True):
    """An edit that ends stops and node pauses. `on_nodes` are the services that git does not hold back."""

    edit: MeshEdit
    on_nodes: Sequence[str]


def plan_stop(checkout: Checkout, names: Sequence[str]) -> StopPlan:
    """Plan to stop the services `names`. Raises RefusedError if one of them must keep running."""
    assignments = [require_assignment(checkout, name) for name in names]
    ids = [each.id for each in assignments]
    changes, notes = {}, []
    for each in assignments:
        draft = AssignmentDraft.of(checkout, each.module, each.node)
        draft.put(["stopped"], True)
        changes[draft.path] = draft.blob
        notes += [*spread_notes(draft, each.id), *_paused_node_notes(checkout, each)]

    resolution, refusals = checkout.with_files(changes).resolve()
    for refusal in refusals:
        if refusal.code is Code.SERVICE_STOPPED and refusal.subject in ids:
            raise _stop_error(refusal)
    consumers = (each.consumer for each in resolution.bindings.values() if each.by in ids)
    dependants = sorted({each.id for each in consumers if not each.stopped})
    notes.append(f"data and volumes are kept; to start again: gitmesh resume {' '.join(names)} --sync")
    return StopPlan(MeshEdit(checkout, changes, ids, notes), dependants)


def _stop_error(refusal: Refusal) -> RefusedError:
    message = f"{refusal.subject}: {refusal.message}"
    # The first fix for a refused stop is to undo it, but nothing has been written.
    fixes = refusal.answers[1:] if refusal.code is Code.SERVICE_STOPPED else refusal.answers
    if not fixes:
        return RefusedError(message, f"gitmesh explain {refusal.code.value}")
    return RefusedError(f"{message}\n{fixes[0].text}", fixes[0].command)


def plan_resume(checkout: Checkout, names: Sequence[str], *, one_node: bool = False) -> ResumePlan:
    """Plan to resume the services or nodes `names`. Raises RefusedError if they need a stopped one.

    A service's name ends the pauses of all its copies, unless the command connects to only `one_node`.
    """
    changes: dict[str, bytes | None] = {}
    mesh, assignments, notes, on_nodes = checkout.mesh, [], [], []
    for name in (_after_undeployed_move(checkout, each) for each in names):
        if name in checkout.mesh.nodes and not checkout.assignments_of(name):
            changes |= resume_node(checkout, name).changes
            if checkout.mesh.nodes[name].state != "paused":
                notes.append(f"if the node was paused locally, run: sudo gitmesh node resume  # on {name}")
        elif (lead := lead_of(mesh, name)) != name and not mesh.assignments[lead].stopped:
            on_nodes.append(name)
        else:
            assignments.append(service := require_assignment(checkout, name))
            if not service.stopped:
                members = {node for node, each in mesh.nodes.items() if each.is_member}
                replicas = () if one_node or "@" in name else replica_ids(service)
                on_nodes += [service.id, *(id_ for id_ in replicas if node_of(id_) in members)]
    stopped = [each for each in assignments if each.stopped]
    for each in stopped:
        changes |= _without_stop(checkout, each)

    after, ids = checkout.with_files(changes), [each.id for each in stopped]
    if providers := _stopped_providers(after, ids):
        raise RefusedError(
            f"{', '.join(ids)} cannot run while these services are stopped: {', '.join(providers)}",
            " ".join(("gitmesh resume", *providers, *names)),
        )
    notes += [note for each in assignments for note in _paused_node_notes(after, each)]
    return ResumePlan(MeshEdit(checkout, changes, ids, notes), on_nodes)


def _after_undeployed_move(checkout: Checkout, name: str) -> str:
    """Return the ID in the files. Nodes and `status` advise the deployed one until a move deploys."""
    if name not in checkout.record.assignments or name in checkout.mesh.assignments:
        return name
    added = [
        e.id for e in checkout.assignments_of(module_of(name)) if e.id not in checkout.record.assignments
    ]
    return added[0] if len(added) == 1 else name


def _without_stop(checkout: Checkout, assignment: Assignment) -> Changes:
    """Remove `stopped`, and the whole file if the stop was its only difference from a spread."""
    draft = AssignmentDraft.of(checkout, assignment.module, assignment.node)
    inherited = AssignmentDraft.of(
        checkout.with_files({draft.path: None}), assignment.module, assignment.node
    )
    inherited.put(["stopped"], True)
    if inherited.spread and inherited.blob == draft.blob:
        return {draft.path: None}
    draft.drop(["stopped"])
    return {draft.path: draft.blob}


def _stopped_providers(checkout: Checkout, ids: Collection[str]) -> list[str]:
    """Return the stopped services that `ids` need, directly or through each other."""
    resolution, refusals = checkout.resolve()
    used = {each.by for each in resolution.bindings.values() if each.consumer.id in ids}
    needed = sorted(used.intersection(each.subject for each in refusals if each.code is Code.SERVICE_STOPPED))
    if not needed:
        return []
    for id_ in needed:
        checkout = checkout.with_files(_without_stop(checkout, checkout.mesh.assignments[id_]))
    return [*_stopped_providers(checkout, needed), *needed]


def _paused_node_notes(checkout: Checkout, assignment: Assignment) -> Iterator[str]:
    node = checkout.mesh.nodes.get(assignment.node)
    if node and node.pause and node.pause.ends > time.time():
        yield f"{node.name} is paused and applies no changes; to end that: gitmesh resume {node.name} --sync"


def end_pause(target: Target, root: Path) -> None:
    """End a service's pause or manual stop, which only its node records. Raises CommandError."""
    if target.route.host == HERE:
        resume_service(root, target.name)
    elif run_showing_errors(target.route, gitmesh_words(["node resume", "--", target.name])).returncode:
        raise CommandError(
            f"{target.name} is not stopped in git, and could not be resumed on {target.route.host}",
            f"gitmesh status {target.name}",
        )
