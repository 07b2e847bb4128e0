"""Explain how a requirement was resolved: its provider, the rule and the alternatives (B1–B6, G1)."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from gitmesh.core.model.container_settings import configured_module
from gitmesh.core.model.declaration import AnswerHole, Hole, SecretHole, TextWithHoles, holes
from gitmesh.core.model.mesh import Assignment, Json, ProviderKind, Requirement
from gitmesh.core.model.record import Record
from gitmesh.core.resolve.automatic_uses import why_unused
from gitmesh.core.resolve.bind_requirements import used_requirements
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.candidates import all_offers, candidates_among
from gitmesh.core.resolve.choose import OWN_NODE, PINNED, RECORDED, seat_of
from gitmesh.core.resolve.fields import UnreadableFieldError
from gitmesh.core.resolve.resolver import Resolution

_NOT_CHOSEN_REASONS = {
    PINNED: "is not the pinned provider",
    OWN_NODE: "is on another node",
    RECORDED: "is not the recorded provider",
}
"""Why an eligible provider was passed over, by the rule that chose another."""


class FieldExplanation(Struct, frozen=True):
    """A field's `value`, or its kind of `hole` and who supplies it. All are None if it is unreadable."""

    name: str
    value: Json = None
    hole: str | None = None
    waits_on: str | None = None


class Explanation(Struct, frozen=True):
    """How one requirement was resolved.

    `by` and `rule` are None if it is unsatisfied. `others` gives the reason why each other provider was not
    chosen. `recorded` is the provider or port in the record.
    """

    id: str
    kind: str
    contract: str
    used: bool
    by: str | None
    rule: str | None
    recorded: str | int | None
    others: Mapping[str, str]
    parts: tuple[FieldExplanation, ...]
    automatic: bool = False
    why_unused: str | None = None


def explain_requirements(
    resolution: Resolution, record: Record, assignment: str, requirement: str | None = None
) -> tuple[Explanation, ...]:
    """Explain all requirements of `assignment` in module order, or only `requirement`.

    `record` is the resolution's input. The assignment, its module and the requirement must exist.
    """
    consumer = resolution.mesh.assignments[assignment]
    requires = configured_module(resolution.mesh, consumer).requires.values()
    offers = all_offers(resolution.mesh)
    return tuple(
        _explain_requirement(resolution, record, consumer, each, offers, with_fields=True)
        for each in requires
        if requirement in (None, each.name)
    )


def explain_choices(resolution: Resolution) -> dict[str, list[Explanation]]:
    """Explain the requirements of every assignment, without the values of their fields."""
    mesh, offers = resolution.mesh, all_offers(resolution.mesh)
    return {
        id_: [
            _explain_requirement(resolution, resolution.record, consumer, each, offers, with_fields=False)
            for each in configured_module(mesh, consumer).requires.values()
        ]
        for id_, consumer in mesh.assignments.items()
        if consumer.module in mesh.modules
    }


def asks_of(resolution: Resolution, assignment: str, requirement: str) -> tuple[FieldExplanation, ...]:
    """Return the parameters that the requirement passes to its provider, such as a route's `name`."""
    binding = resolution.bindings.get((assignment, requirement))
    if binding is None or binding.requirement.kind is not ProviderKind.MODULE:
        return ()
    return tuple(_explain_field(resolution, binding, each) for each in binding.contract.asks)


def _explain_requirement(
    resolution: Resolution,
    record: Record,
    consumer: Assignment,
    requirement: Requirement,
    offers: Mapping[str, list[str]],
    *,
    with_fields: bool,
) -> Explanation:
    binding = resolution.bindings.get((consumer.id, requirement.name))
    by, rule = (None, None) if binding is None else (binding.by, binding.rule)
    entry = record.of(consumer.id)
    mesh = resolution.mesh
    used = requirement in used_requirements(mesh, consumer)
    return Explanation(
        id=f"{consumer.id}.{requirement.name}",
        kind=requirement.kind.value,
        contract=requirement.contract,
        used=used,
        automatic=requirement.name in consumer.automatic,
        why_unused=None if used else why_unused(mesh, resolution.holders, offers, consumer, requirement),
        by=by,
        rule=rule,
        recorded=entry.providers.get(requirement.name, entry.ports.get(requirement.name)),
        others=_unchosen_providers(resolution, consumer, requirement, offers, by=by, rule=rule),
        parts=_explain_fields(resolution, binding) if binding and with_fields else (),
    )


def _unchosen_providers(
    resolution: Resolution,
    consumer: Assignment,
    requirement: Requirement,
    offers: Mapping[str, list[str]],
    *,
    by: str | None,
    rule: str | None,
) -> dict[str, str]:
    if requirement.kind is not ProviderKind.MODULE or requirement.contract not in resolution.mesh.contracts:
        return {}
    contract = resolution.mesh.contracts[requirement.contract]
    candidates = candidates_among(
        resolution.mesh, offers.get(contract.name, []), requirement, contract, consumer.environment
    )
    if rule is None:
        eligible = dict.fromkeys(candidates.able, "could provide it")
    else:
        seat = seat_of(requirement)
        why = _NOT_CHOSEN_REASONS.get(
            rule, f"does not hold the seat `{seat}`" if seat else f"is not the provider {rule}"
        )
        eligible = {each: why for each in candidates.able if each != by}
        if candidates.preferred and by in candidates.preferred.able:
            eligible |= dict.fromkeys(candidates.preferred.foreign, "is in another environment")
    return dict(sorted({**eligible, **candidates.out}.items()))


def _explain_fields(resolution: Resolution, binding: Binding) -> tuple[FieldExplanation, ...]:
    names = binding.contract.fields if binding.requirement.kind is ProviderKind.MODULE else binding.fields
    return tuple(_explain_field(resolution, binding, name) for name in names)


def _explain_field(resolution: Resolution, binding: Binding, name: str) -> FieldExplanation:
    try:
        value = resolution.reader.field(binding.consumer.id, binding.requirement.name, name)
    except UnreadableFieldError:
        return FieldExplanation(name)
    if not isinstance(value, TextWithHoles):
        return FieldExplanation(name, value)
    # A URL with a login and its password is a secret.
    hole = next((each for each in holes(value) if isinstance(each, SecretHole)), holes(value)[0])
    return FieldExplanation(name, None, *_describe_hole(resolution, hole))


def _describe_hole(resolution: Resolution, hole: Hole) -> tuple[str, str]:
    """Return (kind of hole, supplier). A credential's supplier is the provider that applies it (D2)."""
    if isinstance(hole, AnswerHole):
        return "answer", hole.by
    kind = "secret" if isinstance(hole, SecretHole) else "login"
    secret = resolution.secrets.get(hole.secret)
    return kind, (None if secret is None else secret.applier) or "mesh-vault"
