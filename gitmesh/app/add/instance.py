"""Add a named instance or a provider without disturbing the services that already exist."""

from __future__ import annotations

from gitmesh.app.edits.kept_providers import displaced_consumers, pin_displaced
from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.arguments import check_instance_name
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.ids import module_of


def source_module(checkout: Checkout, name: str, requested: str | None) -> str:
    """Return the module that the service `name` runs. Raises UsageError if it cannot be `requested`."""
    sources = {each.module: each.source_module for each in checkout.mesh.assignments.values()}
    current = sources.get(name, name)
    if requested is None or requested == current:
        return current
    if (original := sources.get(requested, requested)) != requested:
        raise UsageError(
            f"`{requested}` is an instance, not a module", f"gitmesh add {original} --instance {name}"
        )
    check_instance_name(checkout, name)
    return requested


def pin_displaced_consumers(before: Checkout, after: Checkout) -> dict[str, bytes]:
    """Return the files that keep consumers on their provider, if a new service competes with it."""
    added = after.mesh.assignments.keys() - before.mesh.assignments.keys()
    modules = (after.mesh.modules.get(module_of(each)) for each in added)
    if not any(each and each.provides for each in modules):
        return {}
    return pin_displaced(after, displaced_consumers(before, after))
