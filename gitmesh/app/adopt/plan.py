"""Plan the adoption of a node's existing containers, leaving their data in place (E6, G13)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec import Struct

from gitmesh.app.adopt.assignments import (
    add_database_sources,
    draft_adopted_assignment,
    note_database_copies,
    require_handed_secrets,
)
from gitmesh.app.adopt.guards import check_remaining_clients, require_readable_imports
from gitmesh.app.adopt.matching import (
    draft_missing_modules,
    earlier_attempt_warnings,
    match_containers,
    parse_matches,
    read_containers,
)
from gitmesh.app.adopt.summary import (
    describe_adoption,
    describe_skipped,
    describe_unadopted,
    next_steps,
    ordered_takeover_command,
)
from gitmesh.app.edits.save_edits import MeshEdit, exposed_input_warnings
from gitmesh.app.workspace.arguments import require_node
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import STARTER_APPLICATIONS, shipped_files
from gitmesh.core.declare.declarations import build_declarations
from gitmesh.core.model.mesh import Json


class AdoptionPlan(Struct, frozen=True):
    """The adoption `report` (schemas/edited.json) and the `edit` to save, or None if nothing is adopted.

    If `invalid_draft` is set, the edit holds only the drafted modules, which the operator must fix first.
    """

    report: Mapping[str, Json]
    edit: MeshEdit | None
    invalid_draft: bool = False


def plan_adoption(checkout: Checkout, node: str, source: Path | None, pairs: Iterable[str]) -> AdoptionPlan:
    """Plan the assignments for the containers in `source`, given the --match `pairs`. Writes nothing."""
    require_node(checkout.mesh, node)
    inspected = list(read_containers(source))
    matches = parse_matches(pairs, inspected)
    one_offs = [each for each in inspected if each.is_one_off and each.name not in matches]
    inspected = [each for each in inspected if each not in one_offs]
    running = [each for each in inspected if each.runs]
    require_readable_imports(checkout, running)
    # A mesh started by 0.3.0 lacks these modules, but their containers must still be recognised.
    bundled = {
        name: shipped_files(checkout, name)
        for name in STARTER_APPLICATIONS
        if not checkout.has_module_files(name)
    }
    before = checkout
    checkout = checkout.with_files({path: blob for each in bundled.values() for path, blob in each.items()})
    modules, drafted = draft_missing_modules(checkout, node, matches, inspected)
    report: dict[str, Json] = {"drafted": drafted, "adoptions": [], "left_alone": [], "take_over": None}
    checkout = checkout.with_files(modules)
    if any(each not in checkout.mesh.modules for each in matches.values()):
        return AdoptionPlan(report, MeshEdit(before, modules), invalid_draft=True)
    adoptions, rest = match_containers(checkout, node, running, matches)
    if handing := require_handed_secrets(checkout, node, adoptions):
        modules, checkout = modules | handing, checkout.with_files(handing)
        adoptions, rest = match_containers(checkout, node, running, matches)
    check_remaining_clients(adoptions, rest, matches)
    adopted = [each for each in adoptions if not each.blockers]
    for each in adopted:
        modules = bundled.get(each.module, {}) | modules
    drafts = {f"{each.module}@{node}": draft_adopted_assignment(checkout, node, each) for each in adopted}
    placed, _ = checkout.with_files({draft.path: draft.blob for draft in drafts.values()}).resolve()
    for each in adopted:
        draft = drafts[f"{each.module}@{node}"]
        add_database_sources(draft, placed, node, adoption=each, adopted=adopted, running=running)
        if draft.blob != before.files.get(draft.path):
            # These may be other containers than those whose secrets were handed over.
            each.required_steps += (
                f"the secret `{key}` was supplied earlier; if these containers use another value, run: {hand}"
                for key, hand in each.handed.items()
            )
        each.required_steps += earlier_attempt_warnings(checkout, node, each, adoptions)
    files = {draft.path: draft.blob for draft in drafts.values()}
    resolution, refused = checkout.with_files(files).resolve()
    used = note_database_copies(resolution, node, adopted)
    declared = None if refused else build_declarations(resolution)[node].assignments
    by_id = dict(zip(drafts, adopted, strict=True))
    report["adoptions"] = [describe_adoption(node, each, declared, checkout.folder) for each in adoptions]
    report["left_alone"] = [describe_unadopted(checkout.mesh, each, running, by_id) for each in rest]
    report["left_alone"] += describe_skipped([*one_offs, *(each for each in inspected if not each.runs)])
    report["take_over"] = ordered_takeover_command(resolution.mesh, node, adopted, used)
    if not drafts:
        return AdoptionPlan(report, None)
    notes = list(next_steps(resolution.mesh, node, adopted, report["take_over"]))
    if source is not None:
        notes += exposed_input_warnings(
            checkout, [Path("/dev/stdin").resolve() if source == Path("-") else source]
        )
    return AdoptionPlan(report, MeshEdit(before, modules | files, list(drafts), notes))
