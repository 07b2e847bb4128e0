"""Find and refuse the hosted servers that a service would use although nobody chose them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NoReturn

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.errors import RefusedError
from gitmesh.core.model.hosted import NOT_BACKED_UP, is_hosted_by
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import ProviderKind
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.candidates import candidates_of
from gitmesh.core.resolve.choose import ONLY_ONE, OWN_NODE


def unchosen_servers(draft: AssignmentDraft, id_: str) -> Iterator[tuple[str, str, list[str]]]:
    """Yield (requirement, server, alternatives) if a hosted server is the only or the only local provider."""
    resolution, refusals = draft.after().resolve()
    mesh, recorded = resolution.mesh, draft.checkout.record.of(id_).providers
    if (service := mesh.assignments.get(id_)) is None:
        return
    ambiguous = {each.subject for each in refusals if each.code is Code.AMBIGUOUS_PROVIDER}
    for wanted in used_requirements(mesh, service):
        binding = resolution.bindings.get((id_, wanted.name))
        is_open = binding.rule in (OWN_NODE, ONLY_ONE) if binding else f"{id_}.{wanted.name}" in ambiguous
        if not is_open or wanted.kind is not ProviderKind.MODULE or wanted.seat or wanted.name in recorded:
            continue
        candidates = candidates_of(mesh, wanted, service.environment)
        nearest = (
            [binding.by] if binding else (candidates.preferred or candidates).by_node.get(service.node, [])
        )
        if len(nearest) == 1 and is_hosted_by(mesh, nearest[0], wanted.contract):
            yield wanted.name, nearest[0], [each for each in candidates.able if each not in nearest]


def refuse_unchosen_server(id_: str, requirement: str, server: str, others: Sequence[str]) -> NoReturn:
    """Raise RefusedError with the options that choose the hosted `server` or one of the `others`."""
    lines = [
        f"{server} would keep {id_}.{requirement} {NOT_BACKED_UP}",
        f"to use it, repeat the command with --pin {requirement}={server}",
        *(f"to use {each}, repeat it with --pin {requirement}={each}" for each in others),
    ]
    if not others:
        node = node_of(id_)
        lines.append(
            f"for a database with backups, run `gitmesh add postgres --node {node}`, "
            f"then repeat the command with --pin {requirement}=postgres@{node}"
        )
    raise RefusedError("\n".join((*lines, "nothing was written")))
