"""Choose a requirement's provider without guessing (B1–B4, G1).

The order is: a seat, a pin, the same node, the node's labels, the only candidate, then the mesh-wide choice.
Only a pin selects a shared provider over one in the consumer's own environment (B24).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct, field
from msgspec.structs import force_setattr

from gitmesh.core.definition.checker import suggest
from gitmesh.core.model.hosted import NOT_BACKED_UP, is_hosted_by
from gitmesh.core.model.ids import assignment_path, node_of
from gitmesh.core.model.mesh import Assignment, Mesh, Requirement
from gitmesh.core.model.refusal import Code, Cost, Drop, Fix, ProviderOption, Refusal, RelatedPlace
from gitmesh.core.model.route import FORWARD_AUTH
from gitmesh.core.model.wording import closest_match
from gitmesh.core.resolve.bundled_providers import add_provider_fixes
from gitmesh.core.resolve.seats import GUARDED_SEATS, fill_seat_fixes

PINNED, OWN_NODE, RECORDED = "pinned", "own node", "recorded"
ONLY_ONE = "the only one"
FOR_MESH = "chosen for the mesh"
"""The rule for a provider named under `choose` in mesh.yaml."""
FOR_LABEL = "chosen for the label "
"""The rule for a `CONTRACT.LABEL` entry under `choose`. The label follows."""
MESH_WIDE_CONTRACTS = ("route", FORWARD_AUTH)
"""The contracts that usually have one provider for all environments: it owns port 443, or the accounts."""


class Candidates(Struct, frozen=True):
    """A requirement's eligible providers (`able`, sorted) and excluded ones (`out`, with reasons)."""

    able: tuple[str, ...]
    out: Mapping[str, str]
    unfit: Mapping[str, str] = field(default_factory=dict)
    """If no provider is eligible, the modules that would be excluded on any node, with reasons."""
    foreign: frozenset[str] = frozenset()
    """The providers that only their environment excludes."""
    preferred: Candidates | None = None
    """The providers in the consumer's own environment, if it has any and the contract has others."""
    by_node: Mapping[str, list[str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        """Index the eligible providers by node, because every consumer looks for a local one."""
        by_node: dict[str, list[str]] = {}
        for each in self.able:
            by_node.setdefault(node_of(each), []).append(each)
        force_setattr(self, "by_node", by_node)

    def includes(self, assignment: str) -> bool:
        """Return whether `assignment` is an eligible provider."""
        return assignment in self.by_node.get(node_of(assignment), ())


class Choice(Struct, frozen=True):
    """The chosen provider's ID and the deciding rule, as `gitmesh explain` prints it."""

    provider: str
    rule: str


class ImplicitProviderChange(Struct, frozen=True):
    """A choice that would replace the recorded provider without the operator's consent (G1)."""

    consumer: Assignment
    requirement: Requirement
    recorded: str
    choice: Choice
    able: bool = True
    """Whether the recorded provider is still eligible."""


def choose_provider(
    mesh: Mesh,
    holders: Mapping[str, str],
    consumer: Assignment,
    *,
    requirement: Requirement,
    candidates: Candidates,
    recorded: str | None,
) -> Choice | ImplicitProviderChange | Refusal:
    """Return the requirement's provider, an unconfirmed change of provider, or a refusal."""
    seat = seat_of(requirement)
    if seat is not None:
        by_seat = _choose_by_seat(
            mesh,
            holders,
            consumer,
            requirement=requirement,
            seat=seat,
            candidates=candidates,
            recorded=recorded,
        )
        if recorded is None or seat in GUARDED_SEATS or isinstance(by_seat, Refusal):
            return by_seat
        is_chosen = mesh.choose.get(requirement.contract) == by_seat.provider
        if is_chosen or by_seat.provider == recorded:
            return by_seat
        # The environment has gained its own provider, and no pin can keep this consumer with the holder.
        if recorded == holders[seat] and candidates.includes(recorded):
            return Choice(recorded, RECORDED)
        return ImplicitProviderChange(consumer, requirement, recorded, by_seat, candidates.includes(recorded))
    if requirement.name in consumer.pins:
        return _choose_by_pin(mesh, consumer, requirement, candidates, recorded)
    if recorded in candidates.foreign and mesh.contracts[requirement.contract].supports_fresh:
        return _crossing_refusal(mesh, consumer, requirement, candidates, recorded, recorded=recorded)
    ruled = _choose_by_rule(mesh, consumer, requirement, candidates.preferred or candidates, recorded)
    if isinstance(ruled, Refusal):
        return ruled
    if recorded is not None and (ruled is not None or candidates.includes(recorded)):
        if ruled is None:
            return Choice(recorded, RECORDED)
        if ruled.provider != recorded and not _may_switch(mesh, requirement.contract, ruled):
            # Automatic requirements have no pin to keep them in place when a closer provider appears.
            if requirement.name in consumer.automatic and candidates.includes(recorded):
                return Choice(recorded, RECORDED)
            return ImplicitProviderChange(
                consumer, requirement, recorded, ruled, candidates.includes(recorded)
            )
    if ruled is not None:
        return ruled
    if candidates.able:
        return _ambiguous_provider_refusal(mesh, holders, consumer, requirement, candidates.able)
    if candidates.foreign:
        nearest = min(candidates.foreign, key=lambda each: (node_of(each) != consumer.node, each))
        return _crossing_refusal(mesh, consumer, requirement, candidates, nearest, recorded=recorded)
    return _no_provider_refusal(mesh, consumer, requirement, candidates)


def follows_choose(rule: str) -> bool:
    """Return whether `rule` comes from an entry under `choose`."""
    return rule.startswith((FOR_MESH, FOR_LABEL))


def seat_of(requirement: Requirement) -> str | None:
    """Return the seat that the requirement names, which for a `secret` is always `mesh-vault` (A7)."""
    return "mesh-vault" if requirement.contract == "secret" else requirement.seat


def _choose_by_seat(
    mesh: Mesh,
    holders: Mapping[str, str],
    consumer: Assignment,
    *,
    requirement: Requirement,
    seat: str,
    candidates: Candidates,
    recorded: str | None,
) -> Choice | Refusal:
    holder = holders.get(seat)
    if holder is None:
        return seat_unheld_refusal(mesh, seat, [(consumer, requirement)])
    own = candidates.preferred
    if own and holder in own.foreign and seat not in GUARDED_SEATS:
        ruled = _choose_by_rule(mesh, consumer, requirement, own, recorded)
        return ruled or _ambiguous_provider_refusal(mesh, holders, consumer, requirement, own.able)
    if holder in candidates.foreign:
        return _crossing_refusal(mesh, consumer, requirement, candidates, holder, recorded=None)
    if candidates.includes(holder):
        return Choice(holder, f"seat {seat}")
    why = candidates.out.get(holder, f"does not provide `{requirement.contract}`")
    return Refusal(
        Code.NO_PROVIDER,
        f"{consumer.id}.{requirement.name}",
        f"{holder} holds the seat `{seat}` but {why}",
        consumer.at,
        related=(
            RelatedPlace(requirement.at, "required here"),
            RelatedPlace(mesh.assignments[holder].at, "the holder"),
        ),
        answers=(
            Fix(f"give the seat `{seat}` to an assignment that satisfies this requirement"),
            Fix("remove `seat` from the requirement"),
        ),
    )


def seat_unheld_refusal(mesh: Mesh, seat: str, needed: Sequence[tuple[Assignment, Requirement]]) -> Refusal:
    """Return one refusal for an unheld seat, covering all requirements that need it (B2, B10)."""
    consumer, requirement = needed[0]
    count = len(needed)
    more = f" (also needed by {count - 1} more)" if count > 1 else ""
    return Refusal(
        Code.SEAT_UNHELD,
        f"{consumer.id}.{requirement.name}",
        f"no assignment holds the seat `{seat}`{more}",
        consumer.at,
        f"`{requirement.name}` needs `{seat}`",
        related=tuple(RelatedPlace(each.at, f"{who.id} requires it here") for who, each in needed[:3]),
        answers=fill_seat_fixes(mesh, seat),
        missing=tuple(
            f"assignments/*/{name}.yaml" for name, each in mesh.modules.items() if seat in each.seats
        ),
        root=f"seat {seat}",
    )


def _choose_by_pin(
    mesh: Mesh, consumer: Assignment, requirement: Requirement, candidates: Candidates, recorded: str | None
) -> Choice | Refusal:
    pin = consumer.pins[requirement.name]
    if candidates.includes(pin):
        return Choice(pin, PINNED)
    if pin in candidates.foreign:
        return _crossing_refusal(mesh, consumer, requirement, candidates, pin, recorded=recorded)
    why = candidates.out.get(pin)
    near = closest_match(pin, candidates.able)
    likeliest = sorted(candidates.able, key=lambda each: (each != near, each != recorded))
    module, _, node = pin.partition("@")
    if why is None:
        meant = f"; did you mean `{near}`?" if near else ""
        why = f"is not an assignment that provides `{requirement.contract}`{meant}"
    return Refusal(
        Code.PIN_BAD,
        f"{consumer.id}.{requirement.name}",
        f"pinned to `{pin}`, which {why}",
        consumer.at.child("pins", requirement.name).of_value(),
        related=(RelatedPlace(requirement.at, "required here"),),
        answers=_pin_fixes(mesh, consumer, requirement, likeliest, recorded),
        missing=(f"assignments/{node}/{module}.yaml",),
    )


def _choose_by_rule(
    mesh: Mesh, consumer: Assignment, requirement: Requirement, candidates: Candidates, recorded: str | None
) -> Choice | Refusal | None:
    """Return the only local provider, a label's choice, the only provider or the mesh-wide choice."""
    own = _local_providers(mesh, requirement, candidates.by_node.get(consumer.node, []), recorded)
    if len(own) == 1:
        return Choice(own[0], OWN_NODE)
    shared = _choose_by_shared_rule(mesh, consumer, requirement, candidates)
    # A second local provider must not send the consumer to another node, past the rule for local ones.
    if recorded in own and isinstance(shared, Choice) and shared.provider not in own:
        return Choice(recorded, RECORDED)
    return shared


def _choose_by_shared_rule(
    mesh: Mesh, consumer: Assignment, requirement: Requirement, candidates: Candidates
) -> Choice | Refusal | None:
    if mesh.choose and (by_label := _choose_by_label(mesh, consumer, requirement, candidates)):
        return by_label
    if len(candidates.able) == 1:
        return Choice(candidates.able[0], ONLY_ONE)
    chosen = mesh.choose.get(requirement.contract)
    if chosen is not None and candidates.includes(chosen):
        return Choice(chosen, FOR_MESH)
    return None


def _local_providers(mesh: Mesh, requirement: Requirement, own: list[str], recorded: str | None) -> list[str]:
    """Return those providers on the consumer's node that count as local.

    A hosted server does not, because its data is elsewhere. It still counts where leaving it out could
    replace the recorded provider.
    """
    local = [
        each for each in own if mesh.hosted_is_local or not is_hosted_by(mesh, each, requirement.contract)
    ]
    return local if recorded is None or recorded in local or not (local or recorded in own) else own


def _choose_by_label(
    mesh: Mesh, consumer: Assignment, requirement: Requirement, candidates: Candidates
) -> Choice | Refusal | None:
    node, contract = mesh.nodes[consumer.node], requirement.contract
    labels = {by: label for label in sorted(node.labels) if (by := mesh.choose.get(f"{contract}.{label}"))}
    labels = {by: label for by, label in labels.items() if by not in candidates.foreign}
    if not labels:
        return None
    provider, label = next(iter(labels.items()))
    if len(labels) == 1 and candidates.includes(provider):
        return Choice(provider, FOR_LABEL + label)
    subject = f"{consumer.id}.{requirement.name}"
    places = {by: mesh.at.child("choose", f"{contract}.{label}") for by, label in labels.items()}
    pins = [
        Fix(f"pin `{by}`", _pin_command(consumer, requirement, by), option=ProviderOption(by, f"`{by}`"))
        for by in labels
        if candidates.includes(by)
    ]
    if len(labels) > 1:
        names = " and ".join(f"`{label}`" for label in labels.values())
        return Refusal(
            Code.AMBIGUOUS_PROVIDER,
            subject,
            f"the labels {names} choose different providers of `{contract}`",
            node.at.child("labels"),
            related=tuple(
                RelatedPlace(mesh.dropped_in.get(at, at), f"chooses {by}") for by, at in places.items()
            ),
            answers=(Fix("remove one of the labels from the node, or one of the choices"), *pins),
        )
    why = candidates.out.get(provider, f"is not an assignment that provides `{contract}`")
    return Refusal(
        Code.PIN_BAD,
        subject,
        f"the label `{label}` chooses `{provider}`, which {why}",
        places[provider],
        related=(RelatedPlace(requirement.at, "required here"),),
        answers=(suggest(provider, candidates.able, "eligible provider"),),
        root=f"choice {contract}.{label}" if provider in mesh.assignments else f"assignment {provider}",
        missing=(assignment_path(provider),),
    )


def _may_switch(mesh: Mesh, contract: str, choice: Choice) -> bool:
    """Return whether `choice` may replace a recorded provider without a pin (G1).

    If a contract has choices by label, editing a node's labels is enough to select another provider, even the
    mesh-wide one. That must not move data.
    """
    has_labels = any(key.startswith(f"{contract}.") for key in mesh.choose)
    return follows_choose(choice.rule) and not (has_labels and mesh.contracts[contract].supports_fresh)


def _ambiguous_provider_refusal(
    mesh: Mesh,
    holders: Mapping[str, str],
    consumer: Assignment,
    requirement: Requirement,
    eligible: tuple[str, ...],
) -> Refusal:
    seats = {holder: seat for seat, holder in holders.items() if mesh.seats.get(seat) == requirement.contract}
    first = sorted(eligible, key=lambda each: (each not in seats, each))
    options = [
        ProviderOption(each, _describe_option(mesh, requirement, each, seats.get(each))) for each in first
    ]
    pins = tuple(
        Fix(f"pin {each.label}", _pin_command(consumer, requirement, each.provider), option=each)
        for each in options
    )
    mesh_wide = Fix(
        "choose a provider for the whole mesh", f"gitmesh choose {requirement.contract} {first[0]}"
    )
    by_label = (
        Fix(f"choose a provider for nodes labelled `{label}`", f"{mesh_wide.command} --label {label}")
        for label in sorted(mesh.nodes[consumer.node].labels)
    )
    return Refusal(
        Code.AMBIGUOUS_PROVIDER,
        f"{consumer.id}.{requirement.name}",
        f"{len(eligible)} assignments provide `{requirement.contract}`, and none is chosen",
        consumer.at,
        f"no pin for `{requirement.name}`",
        related=(RelatedPlace(requirement.at, "required here"),),
        answers=(*(() if requirement.seat else pins), mesh_wide, *by_label),
    )


def _describe_option(mesh: Mesh, requirement: Requirement, provider: str, seat: str | None) -> str:
    notes = [f"holds `{seat}`"] if seat else []
    notes += [NOT_BACKED_UP] if is_hosted_by(mesh, provider, requirement.contract) else []
    return f"`{provider}` ({'; '.join(notes)})" if notes else f"`{provider}`"


def _no_provider_refusal(
    mesh: Mesh, consumer: Assignment, requirement: Requirement, candidates: Candidates
) -> Refusal:
    providing = {
        name for name, module in mesh.defined_modules().items() if requirement.contract in module.provides
    }
    answers = tuple(
        Fix(
            f"assign `{name}`, which provides it",
            f"gitmesh assign {name} NODE",
            types={"NODE": {"enum": sorted(mesh.nodes)}},
        )
        for name in sorted(providing - candidates.unfit.keys())
    )
    if not providing:
        answers = add_provider_fixes(mesh, requirement.contract)
    elif not answers:
        unfit = "; ".join(f"`{name}` {why}" for name, why in sorted(candidates.unfit.items()))
        answers = (
            Fix(f"add a module whose image supports this and that declares it in `accepts` ({unfit})"),
            Fix(f"or relax the requirement in {requirement.at.file}"),
        )
    out = "".join(f"; {each} is excluded because it {why}" for each, why in sorted(candidates.out.items()))
    return Refusal(
        Code.NO_PROVIDER,
        f"{consumer.id}.{requirement.name}",
        f"no assignment provides `{requirement.contract}`{out}",
        consumer.at,
        related=(RelatedPlace(requirement.at, "required here"),),
        answers=answers,
        missing=tuple(f"assignments/*/{name}.yaml" for name in sorted(providing)),
    )


def _crossing_refusal(
    mesh: Mesh,
    consumer: Assignment,
    requirement: Requirement,
    candidates: Candidates,
    provider_id: str,
    *,
    recorded: str | None,
) -> Refusal:
    provider, environment = mesh.assignments[provider_id], consumer.environment
    fixes = [share_fix(provider)]
    if candidates.able and requirement.seat is None:
        fixes[:0] = _pin_fixes(mesh, consumer, requirement, list(candidates.able), recorded)
    elif requirement.contract not in MESH_WIDE_CONTRACTS and requirement.seat not in GUARDED_SEATS:
        module = provider.source_module
        command = f"gitmesh add {module} --instance {module}-{environment} --environment {environment}"
        fixes.insert(0, Fix(f"give `{environment}` its own provider", command))
    is_pinned = requirement.name in consumer.pins
    return Refusal(
        Code.ENVIRONMENT_CROSSED,
        f"{consumer.id}.{requirement.name}",
        f"this service is in `{environment}`, but {provider_id} {candidates.out[provider_id]}",
        consumer.at.child("pins", requirement.name).of_value() if is_pinned else consumer.at,
        related=(RelatedPlace(provider.at, "the provider"), RelatedPlace(requirement.at, "required here")),
        answers=tuple(fixes),
    )


def share_fix(provider: Assignment) -> Fix:
    return Fix(f"let every environment use {provider.id}", f"gitmesh assign {provider.id} --shared")


def cost_of_leaving(mesh: Mesh, requirement: Requirement) -> Cost | None:
    """Return the cost of switching the requirement's provider; None if the provider stores no data."""
    contract = mesh.contracts.get(requirement.contract)
    return Cost.NEEDS_DATA_MOVED if contract is not None and contract.keeps_content else None


def _pin_fixes(
    mesh: Mesh, consumer: Assignment, requirement: Requirement, eligible: list[str], recorded: str | None
) -> tuple[Fix, ...]:
    if not eligible:
        command = None if consumer.spread else _pin_command(consumer, requirement, "--unset")
        return (Fix(f"remove the pin of `{requirement.name}`", command, edits=() if command else (Drop(),)),)
    cost = None if recorded is None else cost_of_leaving(mesh, requirement)
    return tuple(
        Fix(
            f"pin `{each}`",
            _pin_command(consumer, requirement, each),
            cost=None if each == recorded else cost,
        )
        for each in eligible
    )


def _pin_command(consumer: Assignment, requirement: Requirement, provider: str) -> str:
    return f"gitmesh pin {consumer.id} {requirement.name} {provider}"
