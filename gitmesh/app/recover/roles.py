"""Give the new machine the roles of a lost git host and controller."""

from __future__ import annotations

from gitmesh.app.nodes.preflight import GIT_HOME, FirstMachine
from gitmesh.app.workspace.assignment_draft import AssignmentDraft, open_assignment
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.move import move_assignment
from gitmesh.app.workspace.shipped import shipped_files
from gitmesh.core.model.mesh import Assignment
from gitmesh.repo.yaml.edit import drop, put

GIT, CONTROLLER = "mesh-git", "mesh-controller"
_MODULES = {GIT: "gitmesh-git", CONTROLLER: "gitmesh-controller"}


def find_holder(checkout: Checkout, seat: str) -> Assignment | None:
    return next((each for each in checkout.mesh.assignments.values() if seat in each.holds), None)


def take_seat(checkout: Checkout, seat: str, node: str) -> AssignmentDraft:
    """Return the seat's assignment after moving it to `node`. A vacant seat gets the bundled module."""
    if holder := find_holder(checkout, seat):
        if holder.node != node:
            checkout = checkout.with_files(move_assignment(checkout, holder.id, node).changes)
        return open_assignment(checkout, f"{holder.module}@{node}")[0]
    if (module := _MODULES[seat]) not in checkout.mesh.modules:
        checkout = checkout.with_files(shipped_files(checkout, module))
    draft = AssignmentDraft.of(checkout, module, node)
    draft.add("holds", seat)
    return draft


def host_git(checkout: Checkout, first: FirstMachine) -> Checkout:
    """Return the mesh with its repository on the machine, as after `gitmesh start`."""
    draft = take_seat(checkout, GIT, first.node)
    draft.put_each("place", {"repo": first.repo, "ssh": f"{GIT_HOME}/.ssh"})
    after = draft.after()
    settings = put(put(after.files["mesh.yaml"], ["origin"], first.origin), ["mailbox"], first.origin)
    return after.with_files({"mesh.yaml": drop(settings, ["forge"])})
