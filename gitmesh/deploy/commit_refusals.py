"""Refusals of a commit that resolves, but may not follow the deployed commit.

`deploy` and `approve` pass verified state, and `check` passes what the clone last fetched.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Fix, Refusal
from gitmesh.core.resolve.seats import assign_seats
from gitmesh.repo.git.history import files_at
from gitmesh.repo.yaml import document


def hidden_revocations(repo: Path, deployed: str, mesh: Mesh) -> Iterator[Refusal]:
    """Yield a refusal for each revoked node that becomes retired, which would end its secrets' warnings."""
    retired = [node for _, node in sorted(mesh.nodes.items()) if node.retired]
    blobs = list(files_at(repo, [f"{deployed}:{node.at.file}" for node in retired]))
    for node, blob in zip(retired, blobs, strict=True):
        path = node.at.file
        before, _ = document.read(path, blob or b"")
        if isinstance(before, dict) and before.get("state") == "revoked":
            message = f"retiring {node.name} would hide its exposed secrets; keep `state: revoked` in {path}"
            keep = Fix("revoke the node again", f"gitmesh node revoke {node.name}")
            yield Refusal(Code.KEY_HELD, node.name, message, node.at.child("state"), answers=(keep,))


def unsigned_role_moves(
    repo: Path, deployed: str, mesh: Mesh, record: Record, root_version: int
) -> Iterator[Refusal]:
    """Yield a refusal if git or the controller leaves a node as planned, but the newest root is deployed.

    Git can join the running controller, because no key changes then.
    """
    held = {seat: node_of(id_) for seat, id_ in record.holders.items() if id_ in record.assignments}
    for seat in ("mesh-controller", "mesh-git"):
        old = mesh.nodes.get(held.get(seat, ""))
        if old is None or not (old.retired or (old.successor and old.is_member)):
            continue
        holder = assign_seats(mesh)[0].get(seat, "")
        new = node_of(holder)
        if new in ("", old.name, held.get("mesh-controller")):
            continue
        (root,) = files_at(repo, [f"{deployed}:trust/{root_version}.root.json"])
        if root:
            message = f"`{seat}` can move to {new} only under a new trust root"
            command = f"gitmesh node remove {old.name} --to {new}"
            fix = Fix("revert that change, then let gitmesh move the role", command)
            at = mesh.assignments[holder].at.child("holds")
            yield Refusal(Code.SEAT_BREAK_GLASS, seat, message, at, answers=(fix,))
