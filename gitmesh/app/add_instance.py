"""Add a named instance without disturbing the services that already exist."""

from __future__ import annotations

import re

from gitmesh.app.errors import UsageError
from gitmesh.app.workspace.arguments import is_pinnable
from gitmesh.app.workspace.assignment_draft import AssignmentDraft
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.app.workspace.shipped import shipped_modules
from gitmesh.core.model.ids import NAME, module_of
from gitmesh.repo.load.instances import RESERVED_NAME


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


def check_instance_name(checkout: Checkout, name: str) -> None:
    """Raise UsageError unless a new instance can have this name."""
    if not re.fullmatch(NAME, name):
        raise UsageError(
            "invalid instance name\n"
            "use at most 63 characters (a-z, 0-9 and `-`), start with a letter and do not end with `-`"
        )
    if checkout.has_module_files(name) or name in shipped_modules():
        owner = "a module"
    elif existing := checkout.assignments_of(name):
        owner = f"an instance of `{existing[0].source_module}`"
    elif name in checkout.mesh.nodes:
        owner = "a node"
    elif name == RESERVED_NAME:
        owner = "the mesh's own data"
    else:
        return
    raise UsageError(f"`{name}` is already the name of {owner}\nchoose another name for the instance")


def pin_displaced_consumers(before: Checkout, after: Checkout, id_: str) -> dict[str, bytes]:
    """Return the files that keep consumers on their provider, if the new instance `id_` competes with it."""
    module = after.mesh.modules.get(module_of(id_))
    if id_ in before.mesh.assignments or module is None or not (module.derived_from and module.provides):
        return {}
    bindings = after.resolve()[0].bindings
    drafts: dict[str, AssignmentDraft] = {}
    for (consumer, name), old in before.resolve()[0].bindings.items():
        new = bindings.get((consumer, name))
        is_displaced = old.requirement.contract in module.provides and (new is None or new.by != old.by)
        if is_displaced and is_pinnable(old.requirement):
            if consumer not in drafts:
                drafts[consumer] = AssignmentDraft.of(after, old.consumer.module, old.consumer.node)
            drafts[consumer].put(["pins", name], old.by)
    return {draft.path: draft.blob for draft in drafts.values()}
