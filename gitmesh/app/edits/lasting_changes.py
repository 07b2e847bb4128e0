"""Find the changes that a rollback cannot undo (G6)."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from gitmesh.app.edits.earlier_config import (
    EarlierVersion,
    choice_keys,
    keeps_module_edits,
    kept_shared_files,
    service_differs,
    version_at,
)
from gitmesh.app.errors import RefusedError
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.assess.history import SHORT_COMMIT
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.resolve.choose import follows_choose


class LastingChange(Struct, frozen=True):
    """A change that outlasts a rollback, and the `command` that serves the `purpose` instead."""

    text: str
    purpose: str = ""
    command: str | None = None
    is_essential: bool = False
    """Whether undoing the rest of its deployment would leave a combination that has never run."""
    is_move: bool = False

    def __str__(self) -> str:
        return f"{self.text}; {self.purpose}, run: {self.command}" if self.command else self.text


def lasting_move(current: Checkout, version: EarlierVersion, service: Assignment) -> Iterator[LastingChange]:
    """Yield the move since `version`, if the service could move back."""
    old = node_of(version.ran_as)
    if old != service.node and old in current.mesh.nodes and current.mesh.nodes[old].state != "revoked":
        text, fix = f"it ran on {old} before", f"gitmesh move {service.id} {old}"
        yield LastingChange(text, "to move it back", fix, is_essential=True, is_move=True)


def lasting_changes(
    current: Checkout, earlier: Checkout, restored: Checkout, service: Assignment
) -> Iterator[LastingChange]:
    """Yield the changes since `earlier` that the service still has in `restored`."""
    yield from _lasting_secrets(current, earlier, restored, service)
    yield from _chosen_providers(earlier, restored, service)
    was = earlier.mesh.assignments[service.id]
    if service.restore and service.restore != was.restore:
        text = f"the data of {service.id} was restored, and stays as it is"
        fix = f"gitmesh restore {service.id} --at TIME"
        yield LastingChange(text, "to replace it again", fix, is_essential=True)
    if keeps_module_edits(restored, earlier, service):
        module = service.source_module
        yield LastingChange(f"edits of the module `{module}` stay, except for its images; use git revert")
    for path in kept_shared_files(restored, earlier, service):
        yield LastingChange(f"edits of {path} stay, because other services depend on them; use git revert")
    kept_providers = _providers(current, service) & _providers(restored, service)
    yield from _provider_values(earlier, restored, service, kept_providers)


def _lasting_secrets(
    current: Checkout, earlier: Checkout, restored: Checkout, service: Assignment
) -> Iterator[LastingChange]:
    then, now = earlier.mesh, restored.mesh
    for secret in restored.resolve()[0].secrets.values():
        if secret.assignment != service.id:
            continue
        if secret.handed and then.handed.get(secret.handed) != now.handed.get(secret.handed):
            # A new value may have come with a new name.
            name = current.resolve()[0].secrets.get(secret.id, secret).handed or secret.handed
            text = f"the secret {name} was replaced, and the vault accepts no older file"
            fix = f"gitmesh hand {name} --sync"
            yield LastingChange(text, "to supply the old value", fix, is_essential=True)
        elif now.rotations.get(secret.id, 0) > then.rotations.get(secret.id, 0):
            text, fix = (
                f"the secret {secret.id} was rotated, and keeps its new value",
                f"gitmesh rotate {secret.id} --sync",
            )
            yield LastingChange(text, "to replace it again", fix)


def _chosen_providers(earlier: Checkout, restored: Checkout, service: Assignment) -> Iterator[LastingChange]:
    then, now = earlier.mesh, restored.mesh
    for binding in restored.resolve()[0].bindings.values():
        if binding.consumer.id != service.id or not follows_choose(binding.rule):
            continue
        contract = binding.requirement.contract
        if any(then.choose.get(key) != now.choose.get(key) for key in choice_keys(now, service, contract)):
            fix = f"gitmesh choose {contract} PROVIDER"
            yield LastingChange(f"the provider {binding.by} was chosen, and stays", "to change it", fix)


def _providers(checkout: Checkout, service: Assignment) -> set[str]:
    return {each.by for each in checkout.resolve()[0].bindings.values() if each.consumer.id == service.id}


def _provider_values(
    earlier: Checkout, restored: Checkout, service: Assignment, providers: set[str]
) -> Iterator[LastingChange]:
    now = restored.mesh.assignments
    for id_ in sorted(providers.intersection(now) - {service.id}):
        if _serves_differently(earlier, restored, now[id_], service):
            fix = f"gitmesh rollback {id_} --to {(earlier.commit or '')[:SHORT_COMMIT]} --sync"
            text = f"its provider {id_} passes it other values"
            yield LastingChange(text, "to undo the provider's changes", fix, is_essential=True)


def _serves_differently(earlier: Checkout, now: Checkout, provider: Assignment, service: Assignment) -> bool:
    """Return whether a rollback of the provider would change the service."""
    try:
        reverted = version_at(now, provider, earlier.commit or "").restored  # it may have moved since
    except RefusedError:
        return False
    return not reverted.resolve()[1] and service_differs(now, reverted, service.id)
