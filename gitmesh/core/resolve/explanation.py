"""Why a requirement has its answer: who gives it, by which rule, and who else could have (B1–B6, G1)."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from gitmesh.core.model.declaration import AnswerHole, Hole, SecretHole, TextWithHoles, holes
from gitmesh.core.model.mesh import Assignment, Json, ProviderKind, Requirement
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.candidates import candidates_of
from gitmesh.core.resolve.choose import FOR_MESH, OWN_NODE, PINNED, RECORDED, seat_of
from gitmesh.core.resolve.fields import UnreadableFieldError
from gitmesh.core.resolve.resolver import Resolution, used_requirements

_NOT = {
    PINNED: "is not the pinned provider",
    OWN_NODE: "is on another node",
    RECORDED: "is not the recorded provider",
    FOR_MESH: "is not the provider chosen for the mesh",
}
"""Why a provider that could answer does not, by the rule that chose another."""


class FieldExplanation(Struct, frozen=True):
    """One field: its `value`, or the `hole` (secret, login, answer) that the node fills and whom that
    waits on. All None: it can't be read, which a refusal says."""

    name: str
    value: Json = None
    hole: str | None = None
    waits_on: str | None = None


class Explanation(Struct, frozen=True):
    """One requirement. `by` and `rule` are None where it is not answered; `others` are the providers
    that do not answer, each with why; `recorded` is what the record keeps of it."""

    id: str
    kind: str
    contract: str
    used: bool
    by: str | None
    rule: str | None
    recorded: str | int | None
    others: Mapping[str, str]
    parts: tuple[FieldExplanation, ...]


def explain_requirements(
    resolution: Resolution, record: Record, assignment: str, requirement: str | None = None
) -> tuple[Explanation, ...]:
    """Each requirement of an assignment, or the one named, in the module's order.

    `record` is what the mesh was resolved with. The assignment, its module and the requirement exist.
    """
    consumer = resolution.mesh.assignments[assignment]
    requires = resolution.mesh.modules[consumer.module].requires.values()
    return tuple(
        _explained(resolution, record, consumer, each)
        for each in requires
        if requirement in (None, each.name)
    )


def asks_of(resolution: Resolution, assignment: str, requirement: str) -> tuple[FieldExplanation, ...]:
    """What the consumer asks of the provider of a requirement, such as the `name` of a route."""
    binding = resolution.bindings.get((assignment, requirement))
    if binding is None or binding.requirement.kind is not ProviderKind.MODULE:
        return ()
    return tuple(_part(resolution, binding, each) for each in binding.contract.asks)


def _explained(
    resolution: Resolution, record: Record, consumer: Assignment, requirement: Requirement
) -> Explanation:
    binding = resolution.bindings.get((consumer.id, requirement.name))
    by, rule = (None, None) if binding is None else (binding.by, binding.rule)
    entry = record.of(consumer.id)
    return Explanation(
        id=f"{consumer.id}.{requirement.name}",
        kind=requirement.kind.value,
        contract=requirement.contract,
        used=requirement in used_requirements(resolution.mesh, consumer),
        by=by,
        rule=rule,
        recorded=entry.providers.get(requirement.name, entry.ports.get(requirement.name)),
        others=_others(resolution, requirement, by, rule),
        parts=() if binding is None else _parts(resolution, binding),
    )


def _others(
    resolution: Resolution, requirement: Requirement, by: str | None, rule: str | None
) -> dict[str, str]:
    """Who does not answer a module requirement, and why not."""
    if requirement.kind is not ProviderKind.MODULE or requirement.contract not in resolution.mesh.contracts:
        return {}
    candidates = candidates_of(resolution.mesh, requirement)
    if rule is None:
        able = dict.fromkeys(candidates.able, "could provide it")
    else:
        seat = seat_of(requirement)
        why = _NOT.get(rule, f"does not hold the seat `{seat}`")
        able = {each: why for each in candidates.able if each != by}
    return dict(sorted({**able, **candidates.out}.items()))


def _parts(resolution: Resolution, binding: Binding) -> tuple[FieldExplanation, ...]:
    names = binding.contract.fields if binding.requirement.kind is ProviderKind.MODULE else binding.fields
    return tuple(_part(resolution, binding, name) for name in names)


def _part(resolution: Resolution, binding: Binding, name: str) -> FieldExplanation:
    try:
        value = resolution.reader.field(binding.consumer.id, binding.requirement.name, name)
    except UnreadableFieldError:
        return FieldExplanation(name)
    if not isinstance(value, TextWithHoles):
        return FieldExplanation(name, value)
    # A URL with a login and its password is a secret.
    hole = next((each for each in holes(value) if isinstance(each, SecretHole)), holes(value)[0])
    return FieldExplanation(name, None, *_waits(resolution, hole))


def _waits(resolution: Resolution, hole: Hole) -> tuple[str, str]:
    """What kind of hole it is, and whom it waits on: a credential on the one who applies it (D2)."""
    if isinstance(hole, AnswerHole):
        return "answer", hole.by
    kind = "secret" if isinstance(hole, SecretHole) else "login"
    secret = resolution.secrets.get(hole.secret)
    return kind, (None if secret is None else secret.applier) or "mesh-vault"
