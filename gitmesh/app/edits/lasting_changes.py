"""Find the changes that a rollback cannot undo, and refuse to skip a service's last one (G6)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from msgspec import Struct

from gitmesh.app.edits.earlier_config import (
    choice_keys,
    config_paths,
    keeps_module_edits,
    kept_shared_files,
    service_differs,
    with_earlier_config,
)
from gitmesh.app.edits.rollback_target import (
    RollbackTarget,
    approved_commits,
    failing_since,
    healthy_commits,
    version_at,
)
from gitmesh.app.errors import RefusedError
from gitmesh.app.workspace.checkout import Checkout, open_mesh
from gitmesh.assess.history import SHORT_COMMIT, HistoryEntry, HistoryEvent
from gitmesh.assess.status import MeshStatus
from gitmesh.core.model.mesh import Assignment
from gitmesh.core.resolve.choose import follows_choose

_OF_STATE = (HistoryEvent.STOPPED, HistoryEvent.RESUMED)
"""A stopped service stays stopped, so the last change is the one before."""


class LastingChange(Struct, frozen=True):
    """A change that outlasts a rollback, and the `command` that serves the `purpose` instead."""

    text: str
    purpose: str = ""
    command: str | None = None
    is_essential: bool = False
    """Whether undoing the rest of its deployment would leave a combination that has never run."""
    is_operation: bool = False
    """Whether it changes no configuration, so that a rollback may look past it after a warning."""

    def __str__(self) -> str:
        return f"{self.text}; {self.purpose}, run: {self.command}" if self.command else self.text


class LastingChangeError(RefusedError):
    """A rollback cannot undo the service's last change, which includes `change`."""

    def __init__(self, message: str, change: LastingChange) -> None:
        super().__init__(message, change.command)
        self.change = change


def check_last_change(
    checkout: Checkout,
    service: Assignment,
    history: Iterable[HistoryEntry],
    target: RollbackTarget | None,
    status: MeshStatus | None,
) -> None:
    """Raise LastingChangeError if a return to `target` would skip the service's last change.

    That is its undeployed change, or else the newest entry of its `history` that may be at fault.
    """
    approvals = approved_commits(checkout)
    deployed = next(iter(approvals.values()), None)
    if deployed is None:
        return
    is_restorable, obstacles = _obstacles_since(deployed, checkout, service)
    if obstacles:
        raise _refusal(service, obstacles, target)
    if is_restorable:
        return
    skipped: set[LastingChange] = set()
    failed_at = failing_since(checkout, service.id, status)
    for entry in (each for each in history if each.service == service.id):
        since = {commit for number, commit in approvals.items() if number >= entry.approval}
        before = next((commit for commit in approvals.values() if commit not in since), None)
        # An edit that only the service's consumers notice has no entry, and may be newer.
        if before is None or (target and target.version.earlier.commit in since):
            return
        is_restorable, obstacles = _obstacles_since(before, checkout, service)
        # A rotation is routine, whereas a restore may be what the operator wants to undo.
        is_harmless = failed_at <= entry.time if failed_at else entry.event is HistoryEvent.SECRET
        if is_harmless and not is_restorable and obstacles and all(each.is_operation for each in obstacles):
            skipped.update(obstacles)
            continue
        if obstacles := [each for each in obstacles if each not in skipped]:
            healthy = (each for each in healthy_commits(checkout, service.id, status) if each not in since)
            raise _refusal(service, _aimed_at(next(healthy, before), obstacles, checkout, service), target)
        if is_restorable:
            return
        # A new controller may declare the same commit differently, which nobody can undo.
        if entry.event not in _OF_STATE and approvals.get(entry.approval - 1) != entry.commit:
            text = f"it restores nothing that the deployment of {entry.commit[:SHORT_COMMIT]} changed"
            raise _refusal(service, [_undone_by_hand(text, before, entry.commit)], target)


def _undone_by_hand(text: str, old: str, new: str) -> LastingChange:
    """Advise the edits between two commits, except for supplied secrets, which the vault never takes back."""
    diff = f"git diff {old[:SHORT_COMMIT]} {new[:SHORT_COMMIT]} -- ':/' ':/!handed'"
    return LastingChange(text, "to see the edits and undo them yourself", diff)


def _obstacles_since(
    commit: str, checkout: Checkout, service: Assignment
) -> tuple[bool, list[LastingChange]]:
    """Return whether a rollback to `commit` changes the service, and the changes that stand in its way."""
    earlier = open_mesh(checkout.folder, commit, like=checkout)
    if earlier.files == checkout.files:
        return False, []
    if service.id not in earlier.mesh.assignments:
        return True, []  # the search for a target judges additions and moves
    return _obstacles_between(earlier, with_earlier_config(checkout, earlier, service), checkout, service)


def _obstacles_between(
    earlier: Checkout, restored: Checkout, checkout: Checkout, service: Assignment
) -> tuple[bool, list[LastingChange]]:
    is_restorable = service_differs(checkout, restored, service.id)
    lasting = list(lasting_changes(checkout, earlier, restored, service))
    if service.environment != earlier.mesh.assignments[service.id].environment:
        lasting.append(LastingChange(f"it is now in `{service.environment}`; edit {service.at.file}"))
    return is_restorable, [each for each in lasting if each.is_essential or not is_restorable]


def _aimed_at(
    commit: str, obstacles: Sequence[LastingChange], checkout: Checkout, service: Assignment
) -> list[LastingChange]:
    """Let the obstacles' commands return to `commit`, or two bad versions would advise each other."""
    version = version_at(checkout, service, commit, any_identity=True)  # as `--to` finds it
    is_restorable, remaining = _obstacles_between(version.earlier, version.restored, checkout, service)
    if is_restorable and not (remaining or version.restored.resolve()[1]):
        fix = f"gitmesh rollback {service.id} --to {commit[:SHORT_COMMIT]} --sync"
        return [
            LastingChange(each.text, "to return to the last healthy version", fix) for each in obstacles[:1]
        ]
    if not (remaining or service_differs(checkout, version.earlier, service.id)):
        wait = f"main already has its last healthy version, so wait for it with `gitmesh sync {service.id}`"
        return [LastingChange(f"{obstacles[0].text}; {wait}")]
    edited = checkout.differing({**dict.fromkeys(checkout.files), **version.earlier.files})
    if remaining and all(path.startswith("handed/") for path in edited):
        return remaining  # the diff would be empty
    by_text = {each.text: each for each in remaining}
    # An obstacle's own command returns only to the previous version, which may have failed too.
    deployed = next(iter(approved_commits(checkout).values()))
    aimed = [by_text.get(each.text) or _undone_by_hand(each.text, commit, deployed) for each in obstacles]
    return [*aimed, *(each for each in remaining if each not in aimed)]


def _refusal(
    service: Assignment, obstacles: Sequence[LastingChange], target: RollbackTarget | None
) -> LastingChangeError:
    first, *others = obstacles
    lines = [f"a rollback cannot undo the last change of {service.id}: {first.text}", *map(str, others)]
    if target and not target.is_repeated:
        commit = target.introduced_by[:SHORT_COMMIT]
        lines.append(f"to keep that, and return to the previous configuration, pass --to {commit}")
    if first.command:
        lines.append(f"{first.purpose}:")
    return LastingChangeError("\n".join(lines), first)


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
        yield LastingChange(text, "to replace it again", fix, is_essential=True, is_operation=True)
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
            yield LastingChange(
                f"the secret {secret.id} was rotated, and keeps its new value", is_operation=True
            )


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
    edited = now.differing({**dict.fromkeys(now.files), **earlier.files})
    paths = tuple(config_paths(now.mesh, provider))
    if not any(each.startswith(paths) for each in edited):
        return False
    if provider.id in earlier.mesh.assignments:
        reverted = with_earlier_config(now, earlier, provider)
    else:
        try:
            reverted = version_at(now, provider, earlier.commit or "").restored  # it may have moved since
        except RefusedError:
            return False
    return not reverted.resolve()[1] and service_differs(now, reverted, service.id)
