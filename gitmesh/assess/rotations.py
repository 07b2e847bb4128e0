"""Reads running rotations, and the nodes that they wait for, from the vault's public indexes (D3)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gitmesh.assess.status import RETIRED, REVOKED, STOPPED, NodeStatus, RotationProgress
from gitmesh.core.data.command_guard import GUARDED
from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.ids import assignment_of, node_of
from gitmesh.core.model.record import Record
from gitmesh.core.model.replicas import copies
from gitmesh.core.model.rotation import AWAITED_ACTIONS, Phase
from gitmesh.text.wording import in_utc
from gitmesh.trust.documents import SecretRole
from gitmesh.trust.vault_index import IndexSecret


def running_rotations(
    indexes: Mapping[str, Mapping[str, IndexSecret]],
    roles: Mapping[str, Mapping[str, SecretRole | None]],
    nodes: Sequence[NodeStatus],
    now: int,
    record: Record,
) -> Iterator[RotationProgress]:
    """Yield the progress of each running rotation. `indexes` and `roles` are by node, then secret."""
    entries = {secret: entry for of in indexes.values() for secret, entry in of.items()}
    by_name = {each.node: each for each in nodes}
    appliers: dict[str, set[str]] = {}
    for node, by_secret in roles.items():
        for secret, role in by_secret.items():
            if role in (SecretRole.APPLY, SecretRole.OWN):
                appliers.setdefault(secret, set()).add(node)
    for secret, entry in sorted(entries.items()):
        first = entry.phase == Phase.ENSURE and entry.next is None
        if first or entry.phase not in AWAITED_ACTIONS:
            continue
        phase = Phase(entry.phase)
        awaited = appliers.get(secret, set())
        if phase in (Phase.MOVE, Phase.BACK):
            awaited = _awaited_readers(secret, record, by_name, now)
        waits_on = {node: _delay_reason(by_name.get(node), secret, now) for node in sorted(awaited)}
        silent = any(each in by_name and by_name[each].silent for each in awaited)
        yield RotationProgress(secret, phase, entry.since or 0, waits_on, silent)


def _awaited_readers(secret: str, record: Record, nodes: Mapping[str, NodeStatus], now: int) -> set[str]:
    """Return the nodes whose copies have yet to sign in.

    Only the vault can read confirmations, so all copies count unless some have a known reason for a delay.
    """
    readers = set(map(node_of, copies(record, assignment_of(secret))))
    revoked = {name for name in readers if name in nodes and nodes[name].note in (REVOKED, RETIRED)}
    trusted = readers - revoked or readers
    delayed = {name for name in trusted if _delay_reason(nodes.get(name), secret, now)}
    return delayed or trusted


def awaits_resume(rotation: RotationProgress, nodes: Sequence[NodeStatus], record: Record) -> bool:
    """Return whether the service that must set the new value is stopped, so that the wait is intended."""
    owner, _, requirement = rotation.secret.partition(".")
    applier = record.of(owner).providers.get(requirement, owner)
    return any(node.assignments.get(applier) == STOPPED for node in nodes)


def rotation_condition(rotation: RotationProgress) -> Condition:
    """Return a condition that reports the rotation, with its secret as the subject."""
    return Condition(rotation.secret, Reason.ROTATING, f"is being rotated: {rotation}", since=rotation.since)


def _delay_reason(node: NodeStatus | None, secret: str, now: int) -> str:
    """Return why a node is delaying the secret's rotation, or "" if that is unknown."""
    if node is None or node.age is None:
        return "it has not reported" if node is None else node.note or "it has not reported"
    if node.silent:
        return f"no report since {in_utc(now - node.age)}"
    # Ignore copy commands: they mention the requirement, which has the same name as the secret.
    reasons = (why for texts in node.why.values() for why in texts if secret in GUARDED.sub("", why))
    return next(reasons, "")
