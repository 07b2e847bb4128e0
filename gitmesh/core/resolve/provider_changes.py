"""Refuse commits that implicitly replace or remove a provider that has consumers (G1, B21)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from gitmesh.core.model.http_service import is_service_contract
from gitmesh.core.model.ids import assignment_of, module_of, node_of
from gitmesh.core.model.mesh import Assignment, Mesh, Requirement
from gitmesh.core.model.record import Record
from gitmesh.core.model.refusal import Code, Cost, Fix, Put, Refusal, RelatedPlace
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.resolve.choose import ImplicitProviderChange, cost_of_leaving, seat_of, share_fix
from gitmesh.core.resolve.seats import GUARDED_SEATS

_MAX_LISTED_CONSUMERS = 30
AssignmentRequirements = Iterable[tuple[Assignment, tuple[Requirement, ...]]]
"""Each cleanly loaded assignment with its active requirements."""


def provider_change_refusals(mesh: Mesh, changes: Iterable[ImplicitProviderChange]) -> Iterator[Refusal]:
    """Yield one refusal per pair of old and new provider, covering all affected consumers (G1)."""
    moves: dict[tuple[str, str], list[ImplicitProviderChange]] = {}
    for each in changes:
        moves.setdefault((each.recorded, each.choice.provider), []).append(each)
    for moved in moves.values():
        yield _provider_change_refusal(mesh, moved)


def _provider_change_refusal(mesh: Mesh, moved: list[ImplicitProviderChange]) -> Refusal:
    first = moved[0]
    old, new = first.recorded, first.choice
    subject = f"{first.consumer.id}.{first.requirement.name}"
    also = [f"{each.consumer.id}.{each.requirement.name}" for each in moved[1:]]
    kept = mesh.assignments[old]
    is_reachable = kept.serves(first.consumer.environment)
    others = f" (also for {first_and_more(also)})" if also else ""
    return Refusal(
        Code.PROVIDER_CHANGED,
        subject,
        f"this commit would change the provider{others} from {old} to {new.provider} ({new.rule})",
        first.consumer.at,
        f"no pin for `{first.requirement.name}`" if first.requirement.seat is None else "",
        related=(
            RelatedPlace(mesh.assignments[new.provider].at, f"{new.provider} is assigned here"),
            RelatedPlace(first.requirement.at, "required here"),
        ),
        answers=(
            _keep_provider_fix(first, also) if is_reachable else share_fix(kept),
            _switch_provider_fix(first, also, cost_of_leaving(mesh, first.requirement)),
        ),
    )


def _keep_provider_fix(first: ImplicitProviderChange, also: list[str]) -> Fix:
    old, seat = first.recorded, first.requirement.seat
    module, _, node = old.partition("@")
    if not first.able:
        return Fix(f"to keep using {old}, have it provide `{first.requirement.contract}` as before")
    if seat is not None:
        text = f"to keep using {old}, have it hold `{seat}` instead of {first.choice.provider}"
        return Fix(text, f"gitmesh assign {module} {node} --hold {seat}")
    return Fix(f"keep using {old}", _pin_command(first, old, also))


def _switch_provider_fix(first: ImplicitProviderChange, also: list[str], cost: Cost | None) -> Fix:
    new = first.choice.provider
    text = f"move to {new}"
    if first.requirement.seat is not None:
        return Fix(text, f"gitmesh choose {first.requirement.contract} {new}", cost=cost)
    return Fix(text, _pin_command(first, new, also), cost=cost)


def _pin_command(first: ImplicitProviderChange, provider: str, also: list[str]) -> str:
    more = "".join(f" --also {each}" for each in also)
    return f"gitmesh pin {first.consumer.id} {first.requirement.name} {provider}{more}"


def provider_was_unassigned(
    mesh: Mesh, consumer: Assignment, requirement: Requirement, recorded: str | None
) -> bool:
    """Return whether the recorded provider was removed while in use (see `check_unassigned`)."""
    if recorded is None or recorded in mesh.assignments or seat_of(requirement) in GUARDED_SEATS:
        return False
    if consumer.disposable and is_service_contract(mesh, requirement.contract):
        return False  # it returns to its template's provider, which cannot be removed
    return consumer.pins.get(requirement.name, recorded) == recorded


def check_unassigned(mesh: Mesh, record: Record, needed: AssignmentRequirements) -> Iterator[Refusal]:
    """Refuse the removal of a provider that has consumers (B21) or unconfirmed departures (D9).

    `allow: drop` for the provider's node overrides the second case.
    """
    used: dict[str, list[tuple[Assignment, Requirement]]] = {}
    left: dict[str, list[str]] = {}
    for consumer, requirements in needed:
        entry = record.of(consumer.id)
        if not entry.leaving and mesh.assignments.keys() >= {*entry.providers.values()}:
            continue
        for requirement in requirements:
            provider = entry.providers.get(requirement.name)
            if provider_was_unassigned(mesh, consumer, requirement, provider):
                used.setdefault(str(provider), []).append((consumer, requirement))
                continue
            left_for = entry.leaving.get(requirement.name, provider)
            waited_for = requirement.name in entry.resources
            if waited_for and left_for is not None and _is_removed_unconfirmed(mesh, requirement, left_for):
                left.setdefault(left_for, []).append(f"{consumer.id}.{requirement.name}")
    for provider, consumers in used.items():
        seats = {seat for seat, holder in record.holders.items() if holder == provider}
        seats |= {requirement.seat for _, requirement in consumers if requirement.seat is not None}
        new = [
            each.id
            for each in mesh.assignments.values()
            if each.module == module_of(provider) and each.id not in record.assignments
        ]
        yield _in_use_refusal(mesh, provider, consumers, sorted(seats & mesh.seats.keys()), new)
    for provider, names in left.items():
        if provider not in used:
            yield _unconfirmed_move_refusal(mesh, provider, names)


def _is_removed_unconfirmed(mesh: Mesh, requirement: Requirement, provider: str) -> bool:
    """Return whether `provider` was removed without `allow: drop`, ignoring guarded seats."""
    gone = provider not in mesh.assignments and seat_of(requirement) not in GUARDED_SEATS
    return gone and node_of(provider) not in mesh.allow_drop


def _in_use_refusal(
    mesh: Mesh,
    provider: str,
    consumers: list[tuple[Assignment, Requirement]],
    seats: list[str],
    new: list[str],
) -> Refusal:
    """Return the refusal for a removed provider that held `seats`. `new` are possible successors."""
    module, _, node = provider.partition("@")
    names = [f"{consumer.id}.{requirement.name}" for consumer, requirement in consumers]
    hold = "".join(f" --hold {seat}" for seat in seats)
    data = any(
        requirement.contract in mesh.contracts and mesh.contracts[requirement.contract].keeps_content
        for _, requirement in consumers
    )
    return Refusal(
        Code.PROVIDER_IN_USE,
        provider,
        f"this provider was unassigned but is still used by {first_and_more(names, _MAX_LISTED_CONSUMERS)}",
        consumers[0][0].at,
        "this consumer is still assigned",
        answers=(
            *(
                Fix(
                    f"if {each} is the same service, declare the move",
                    f"gitmesh move {provider} {each}",
                    cost=Cost.NEEDS_DATA_MOVED,
                )
                for each in new
            ),
            Fix(
                f"assign the provider again, or restore assignments/{node}/{module}.yaml",
                f"gitmesh assign {module} {node}{hold}",
            ),
            Fix(
                "then move its consumers to another provider before you remove it"
                + (", so that their data can be copied first" if data else ""),
                cost=Cost.NEEDS_DATA_MOVED if data else None,
            ),
            Fix("or remove its consumers as well", cost=Cost.STOPS_SERVICE),
        ),
        root=f"assignment {provider}",
        missing=() if new else (f"assignments/{node}/{module}.yaml",),
    )


def _unconfirmed_move_refusal(mesh: Mesh, provider: str, names: list[str]) -> Refusal:
    module, _, node = provider.partition("@")
    consumer = mesh.assignments[assignment_of(names[0])]
    return Refusal(
        Code.PROVIDER_IN_USE,
        provider,
        f"this provider was unassigned before the move of {', '.join(names)} to a new provider was confirmed",
        consumer.at,
        "this consumer is moving",
        answers=(
            Fix("assign the provider again until the move is confirmed", f"gitmesh assign {module} {node}"),
            Fix(
                f"or remove it anyway with `allow: {{drop: [{node}]}}` in mesh.yaml",
                edits=(Put(mesh.at.child("allow", "drop"), [*mesh.allow_drop, node]),),
                cost=Cost.LOSES_DATA,
            ),
        ),
        missing=(f"assignments/{node}/{module}.yaml",),
    )
