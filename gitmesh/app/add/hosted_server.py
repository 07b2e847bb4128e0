"""Keep a new service's data off a hosted server, unless the operator knows that it has no backup there."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from gitmesh.app.edits.assign import AssignPrompter
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.errors import DeclinedError
from gitmesh.core.model.hosted import NOT_BACKED_UP, is_hosted_by
from gitmesh.core.model.mesh import ProviderKind
from gitmesh.core.model.refusal import Code
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.candidates import candidates_of
from gitmesh.core.resolve.choose import ONLY_ONE, OWN_NODE
from gitmesh.core.resolve.resolver import Resolution


def settle_hosted_servers(
    draft: AssignmentDraft, id_: str, prompter: AssignPrompter | None, confirm: Callable[[str], bool]
) -> None:
    """Ask before using a hosted server that nobody chose, and pin the answer. Raises DeclinedError.

    Without a `prompter`, the server is used, so that scripts for earlier releases keep working.
    """
    for name, server, others in list(_unchosen_servers(draft, id_)):
        if prompter is None or confirm(f"{server} would keep {id_}.{name} {NOT_BACKED_UP}. Use it?"):
            provider = server
        elif others:
            provider = prompter.choose_provider(name, {each: f"`{each}`" for each in others})
        else:
            raise DeclinedError("nothing was written; for a database with backups, add a server first")
        draft.put(["pins", name], provider)


def _unchosen_servers(draft: AssignmentDraft, id_: str) -> Iterator[tuple[str, str, list[str]]]:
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


def hosted_server_notes(resolution: Resolution, id_: str) -> Iterator[str]:
    for (consumer, name), binding in resolution.bindings.items():
        is_served = consumer == id_ and binding.requirement.kind is ProviderKind.MODULE
        if is_served and is_hosted_by(resolution.mesh, binding.by, binding.contract.name):
            yield f"warning: {binding.by} keeps {id_}.{name} {NOT_BACKED_UP}"
