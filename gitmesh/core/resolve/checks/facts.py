"""Check that the node and mesh facts which modules read are set (B18)."""

from __future__ import annotations

from itertools import product

from gitmesh.core.model.mesh import Module, ProviderKind
from gitmesh.core.model.reference import references
from gitmesh.core.model.refusal import Refusal
from gitmesh.core.model.replicas import replica_ids
from gitmesh.core.resolve.fields import UnreadableFieldError
from gitmesh.core.resolve.replicas import view_of
from gitmesh.core.resolve.resolution_draft import ResolutionDraft

_FACTS = {(ProviderKind.HOST, "machine"), (ProviderKind.MESH, "facts")}

FactReference = tuple[str, str, str | None]
"""(requirement, field, enclosing `when` condition)"""


def check_facts(draft: ResolutionDraft) -> list[Refusal]:
    """Return a refusal for each node or mesh setting, such as `domain`, that is read but not set."""
    missing: dict[tuple[str, str], Refusal] = {}
    by_module: dict[str, tuple[FactReference, ...]] = {}
    for assignment in draft.demand.assignments:
        module = draft.mesh.modules[assignment.module]
        if module.name not in by_module:
            by_module[module.name] = _fact_references(module)
        placed = (id_ for id_ in replica_ids(assignment) if id_ in draft.replicas)
        readers = [draft.reader, *(view_of(draft.reader, draft.replicas, id_) for id_ in placed)]
        for reader, (requirement, field, under) in product(readers, by_module[module.name]):
            if under is not None and (assignment.id, under) not in draft.bindings:
                continue
            try:
                reader.field(assignment.id, requirement, field)
            except UnreadableFieldError as unread:
                if unread.refusal is not None:
                    missing.setdefault((unread.refusal.at.file, field), unread.refusal)
    return list(missing.values())


def _fact_references(module: Module) -> tuple[FactReference, ...]:
    facts = {each.name for each in module.requires.values() if (each.kind, each.contract) in _FACTS}
    if not facts:
        return ()
    found = ((ref, usage.used) for usage in module.texts for ref in references(usage.text))
    return tuple(
        dict.fromkeys((ref.requirement, ref.field, used) for ref, used in found if ref.requirement in facts)
    )
