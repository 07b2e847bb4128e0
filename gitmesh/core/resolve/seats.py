"""Determine and check the holder of each seat (A15, B2, B8, B13)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gitmesh.core.definition.checker import suggest
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Assignment, Mesh
from gitmesh.core.model.refusal import Code, Cost, Fix, Refusal, RelatedPlace, drop_fix
from gitmesh.core.model.wording import closest_match
from gitmesh.core.resolve.bundled_providers import add_holder_fixes
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def assign_seats(mesh: Mesh) -> tuple[dict[str, str], list[Refusal]]:
    """Return the holder's ID for each held seat, and refusals for invalid claims."""
    holders: dict[str, str] = {}
    refusals: list[Refusal] = []
    for assignment in _sorted_assignments(mesh):
        for number, seat in enumerate(assignment.holds):
            refusal = _check_seat_claim(mesh, assignment, number, seat, holders)
            if refusal is None:
                holders[seat] = assignment.id
            else:
                refusals.append(refusal)
    return holders, refusals


def _sorted_assignments(mesh: Mesh) -> list[Assignment]:
    return [mesh.assignments[each] for each in sorted(mesh.assignments)]


def _check_seat_claim(
    mesh: Mesh, assignment: Assignment, number: int, seat: str, holders: dict[str, str]
) -> Refusal | None:
    """Return a refusal if `holds[number]` is unknown, undeclared or already held, otherwise None."""
    at = assignment.at.child("holds", number)
    if seat not in mesh.seats:
        return Refusal(
            Code.SEAT_UNKNOWN,
            assignment.id,
            f"the mesh has no seat `{seat}`",
            at,
            answers=(suggest(seat, sorted(mesh.seats), "seat"),),
            root=f"seat {closest_match(seat, mesh.seats) or seat}",
        )
    module = mesh.modules.get(assignment.module)
    if module is not None and seat not in module.seats:
        return Refusal(
            Code.SEAT_UNDECLARED,
            assignment.id,
            f"module `{module.name}` does not declare the seat `{seat}`",
            at,
            related=(RelatedPlace(module.at, "its `seats` are declared here"),),
            answers=(drop_fix(f"remove the seat from `holds`, or add it to the `seats` of `{module.name}`"),),
        )
    if seat in holders:
        first = mesh.assignments[holders[seat]]
        return Refusal(
            Code.SEAT_TWICE,
            assignment.id,
            f"the seat `{seat}` is already held by {first.id}",
            at,
            related=(RelatedPlace(first.at.child("holds", first.holds.index(seat)), "held here"),),
            answers=(drop_fix("remove the seat from one of the two assignments"),),
        )
    return None


GUARDED_SEATS = ("mesh-vault", "mesh-git", "mesh-controller", "mesh-broker")
"""The seats that the whole mesh depends on. Editing an assignment cannot move them (B13)."""


def check_guarded_seats(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a move of a guarded seat, unless the previous holder's node is revoked or names its successor.

    Filling a seat for the first time is not a move. The trust root decides where the vault is. An unsigned
    root that moves it is accepted here, because it must reach main to be signed; `awaits_root` then delays
    the approval. On its node, the vault's seat must stay with the store.
    """
    mesh = draft.mesh
    for seat in GUARDED_SEATS:
        before, after = draft.held.get(seat), draft.holders.get(seat)
        if seat == "mesh-vault" and mesh.vault is not None:
            if after is not None and mesh.assignments[after].node not in (mesh.vault, mesh.next_vault):
                yield _wrong_vault_node_refusal(mesh, mesh.assignments[after], mesh.vault)
                continue
            if not _replaces_vault_store(draft):
                continue
        if before is None or after is None or before == after or _is_on_revoked_node(mesh, before):
            continue
        node, holder = node_of(before), mesh.assignments[after]
        if node in mesh.nodes and mesh.nodes[node].successor == holder.node:
            continue
        keep = _keep_seat_fix(mesh, holder, seat, before)
        revoke = Fix(
            f"if `{node}` is lost, set `state: revoked` in nodes/{node}.yaml, keep that file, and "
            "follow the break-glass procedure",
            "gitmesh explain seat-break-glass",
            cost=Cost.STOPS_SERVICE,
        )
        yield Refusal(
            Code.SEAT_BREAK_GLASS,
            after,
            f"`{seat}` is held by {before} and cannot be moved just by changing an assignment",
            holder.at.child("holds", holder.holds.index(seat)),
            answers=(keep,) if node == holder.node else (keep, revoke),
        )


def _replaces_vault_store(draft: ResolutionDraft) -> bool:
    """Return whether the vault stays on its node, but its seat goes to an assignment with another store."""
    # `draft.record` has followed a renamed holder, which keeps its data.
    before, after = draft.record.holders.get("mesh-vault"), draft.holders.get("mesh-vault")
    if before is None or after is None or before == after or node_of(before) != node_of(after):
        return False
    # Earlier releases let the seat leave the store in use, which is that of the first vault by name.
    return not (after < before and after in draft.record.assignments)


def check_single_vault(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a second vault on the holder's node, because the node uses only the first store by name."""
    mesh, holder = draft.mesh, draft.holders.get("mesh-vault")
    modules = (name for name, module in mesh.modules.items() if "secret" in module.provides)
    vaults = sorted({f"{name}@{node_of(holder or '')}" for name in modules} & mesh.assignments.keys())
    if holder is None or len(vaults) < 2:
        return
    in_use = next((each for each in vaults if each in draft.record.assignments), holder)
    seat = "" if in_use == holder else f", and give `mesh-vault` back to {in_use}"
    for id_ in vaults:
        if id_ != in_use:
            yield Refusal(
                Code.SEAT_BREAK_GLASS,
                id_,
                f"a node can run only one vault, and {in_use} has the store",
                mesh.assignments[id_].at,
                answers=(Fix(f"remove this assignment{seat}"),),
            )


def awaits_root(mesh: Mesh) -> str:
    """Return why approval must wait for a trust root that moves the vault, or an empty string."""
    for each in mesh.assignments.values():
        if "mesh-vault" in each.holds and mesh.vault is not None and each.node != mesh.vault:
            return f"the trust root that moves the vault to {each.node} is not signed yet"
    return ""


def _keep_seat_fix(mesh: Mesh, holder: Assignment, seat: str, before: str) -> Fix:
    module, _, node = before.partition("@")
    if before not in mesh.assignments and module == holder.module:
        return Fix(f"keep the seat on {node}", f"gitmesh move {holder.id} {node}")
    if seat == "mesh-vault" and node == holder.node:  # a node can run only one vault
        return Fix(f"delete {holder.at.file}, and restore assignments/{node}/{module}.yaml with its `holds`")
    holds = before in mesh.assignments and seat in mesh.assignments[before].holds
    return Fix(
        f"to keep the seat with {before}, remove `{seat}` from `holds` in {holder.at.file}",
        None if holds else f"gitmesh assign {module} {node} --hold {seat}",
    )


def _wrong_vault_node_refusal(mesh: Mesh, holder: Assignment, vault: str) -> Refusal:
    node = mesh.nodes.get(holder.node)
    answers = [
        _keep_seat_fix(mesh, holder, "mesh-vault", f"{holder.module}@{vault}"),
        Fix(
            f"to move the vault to {holder.node}, add a new trust root that names it in the same commit",
            "gitmesh explain seat-break-glass",
            cost=Cost.STOPS_SERVICE,
        ),
    ]
    if vault not in mesh.nodes:
        del answers[0]
        if node is not None and node.was == vault:
            rename = f"gitmesh node rename {vault} {holder.node}"
            answers = [Fix("if it is the same machine, record the rename in the next trust root", rename)]
    return Refusal(
        Code.SEAT_BREAK_GLASS,
        holder.id,
        f"`mesh-vault` is held on {holder.node}, but the latest trust root names the vault on {vault}",
        holder.at.child("holds", holder.holds.index("mesh-vault")),
        answers=tuple(answers),
    )


def recorded_holders(recorded: Mapping[str, str], holders: Mapping[str, str]) -> dict[str, str]:
    """Return the holders to record. A vacant guarded seat keeps its last one, to block two-step moves."""
    return {seat: recorded[seat] for seat in GUARDED_SEATS if seat in recorded} | dict(holders)


def _is_on_revoked_node(mesh: Mesh, assignment: str) -> bool:
    node = mesh.nodes.get(node_of(assignment))
    return node is not None and node.state == "revoked"


def fill_seat_fixes(mesh: Mesh, seat: str) -> tuple[Fix, ...]:
    """Return fixes for an unheld seat: give it to an assignment, or else assign a suitable module (B2)."""
    eligible = sorted(name for name, module in mesh.modules.items() if seat in module.seats)
    assigned = [each for each in _sorted_assignments(mesh) if each.module in eligible]
    if assigned:
        return tuple(
            Fix(f"give the seat to {each.id}", f"gitmesh assign {each.module} {each.node} --hold {seat}")
            for each in assigned
        )
    if eligible:
        nodes = sorted(mesh.nodes)
        node = nodes[0] if len(nodes) == 1 else "NODE"
        return tuple(
            Fix(f"assign `{name}`, which can hold the seat", f"gitmesh assign {name} {node} --hold {seat}")
            for name in eligible
        )
    return add_holder_fixes(mesh, seat)
