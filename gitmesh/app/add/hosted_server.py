"""Keep a new service's data off a hosted server, unless the operator knows that it has no backup there."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from gitmesh.app.edits.assign import AssignPrompter
from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.edits.hosted_choice import refuse_unchosen_server, unchosen_servers
from gitmesh.app.errors import DeclinedError
from gitmesh.core.model.hosted import NOT_BACKED_UP, is_hosted_by
from gitmesh.core.model.mesh import ProviderKind
from gitmesh.core.resolve.resolver import Resolution


def settle_hosted_servers(
    draft: AssignmentDraft, id_: str, prompter: AssignPrompter | None, confirm: Callable[[str], bool]
) -> None:
    """Ask before using a hosted server that nobody chose, and pin the answer. Raises DeclinedError.

    Raises RefusedError if there is no `prompter`.
    """
    for name, server, others in list(unchosen_servers(draft, id_)):
        if prompter is None:
            refuse_unchosen_server(id_, name, server, others)
        if confirm(f"{server} would keep {id_}.{name} {NOT_BACKED_UP}. Use it?"):
            provider = server
        elif others:
            provider = prompter.choose_provider(name, {each: f"`{each}`" for each in others})
        else:
            raise DeclinedError("nothing was written; for a database with backups, add a server first")
        draft.put(["pins", name], provider)


def hosted_server_notes(resolution: Resolution, id_: str) -> Iterator[str]:
    for (consumer, name), binding in resolution.bindings.items():
        is_served = consumer == id_ and binding.requirement.kind is ProviderKind.MODULE
        if is_served and is_hosted_by(resolution.mesh, binding.by, binding.contract.name):
            yield f"warning: {binding.by} keeps {id_}.{name} {NOT_BACKED_UP}"
