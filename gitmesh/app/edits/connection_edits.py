"""Set an assignment's `connects` and `outbound` keys from the command line."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.address_range import address_range_problem
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.isolation import ANY_OUTBOUND, NO_OUTBOUND, Isolation
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.reference import references
from gitmesh.core.resolve.connections import target_problem

_EVERYWHERE = ("0.0.0.0/0", "::/0")


def put_connections(draft: AssignmentDraft, id_: str, key: str, value: Json) -> list[str]:
    """Set a list, change it if `key` ends in `+` or `-`, or remove it for None. Return warnings."""
    mesh, name = draft.checkout.mesh, key.rstrip("+-")
    connects, outbound = draft.entries("connects") or [], draft.entries("outbound")
    if outbound in ([ANY_OUTBOUND], [NO_OUTBOUND]):
        outbound = [] if outbound == [NO_OUTBOUND] else None
    is_empty_list = str(value).replace(" ", "") == "[]"
    if value is None or (key, value) == ("outbound", ANY_OUTBOUND) or (key == "connects" and is_empty_list):
        draft.drop([name])
        return []

    if key == "outbound" and (value == NO_OUTBOUND or is_empty_list):
        draft.put([name], [])
    elif key.endswith("-"):
        draft.put([name], without_entries(name, connects if name == "connects" else outbound or (), value))
    else:
        entries = _valid_entries(mesh, name, value)
        if key == "connects+":
            entries = [*connects, *entries]
        elif key == "outbound+":
            entries = [*(_EVERYWHERE if outbound is None else outbound), *entries]
        draft.put([name], list(dict.fromkeys(entries)))

    notes = []
    if name == "outbound" and mesh.isolation is Isolation.REPORT:
        notes.append("warning: other traffic is only reported until mesh.yaml sets `isolation: enforce`")
    if key == "outbound+" and outbound is None:
        notes.append("warning: other addresses stay reachable; to allow only these, use `=` instead of `+=`")
    return [*notes, *_outbound_warnings(draft.after(), id_)] if key == "outbound" else notes


def _outbound_warnings(after: Checkout, id_: str) -> Iterator[str]:
    module = after.mesh.modules.get(module_of(id_))
    if module and "route" in module.provides:
        yield "warning: certificates from an authority outside these ranges cannot be renewed"
    if module and _uses_external_sign_on(after, id_):
        yield "warning: sign-on fails unless `outbound` includes the identity provider's addresses"


def _uses_external_sign_on(checkout: Checkout, id_: str) -> bool:
    """Return whether the service is or uses an OpenID Connect provider that has no site in the mesh."""
    resolution, _ = checkout.resolve()
    services = {id_}
    for each in resolution.bindings.values():
        if each.consumer.id == id_ and each.contract.name == "oidc":
            services.add(each.by)
    for service in services:
        module = checkout.mesh.modules[module_of(service)]
        if provision := module.provides.get("oidc"):
            routes = {name for name, each in module.requires.items() if each.contract == "route"}
            if not any(each.requirement in routes for each in references(provision.serves.get("issuer", ()))):
                return True
    return False


def split_entries(value: Json) -> list[str]:
    """Return the items of a list, or of text with commas."""
    items = value if isinstance(value, list) else str(value).strip("[]").split(",")
    return [str(each).strip() for each in items]


def without_entries(name: str, current: Sequence[str], value: Json) -> list[str]:
    removed = split_entries(value)
    for entry in removed:
        if entry not in current:
            raise UsageError(f"`{name}` has no entry `{entry}`; its entries: {', '.join(current) or 'none'}")
    return [each for each in current if each not in removed]


def _valid_entries(mesh: Mesh, name: str, value: Json) -> list[str]:
    entries = split_entries(value)
    for entry in entries:
        if not entry:
            hint = f"to remove the key, pass --unset {name} to `gitmesh set`"
            if name == "outbound":
                hint = "to allow no addresses, pass outbound=none; to allow all, pass outbound=any"
            raise UsageError(f"`{name}` has an empty entry\n  {hint}")
        if name == "outbound" and (problem := address_range_problem(entry)):
            raise UsageError(f"outbound: `{entry}`: {problem}\n  or pass outbound=none or outbound=any")
        if name == "connects" and (found := target_problem(mesh, entry)):
            message, fix = found
            raise UsageError(f"connects: `{entry}`: {message}\n  {fix.text}")
    return entries
