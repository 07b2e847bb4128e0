"""A direct implementation of docs/concepts/resolution.md, without optimisations or messages.

It imports nothing from `gitmesh.core`, so any disagreement is a bug in one of the two.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field, replace

from tests.oracle.meshes import GeneratedAssignment, GeneratedMesh, GeneratedModule, GeneratedRequirement


@dataclass
class Prediction:
    """The expected result for a commit: refusals as (code, subject), and the resolved values."""

    refused: set[tuple[str, str]] = field(default_factory=set)
    providers: dict[tuple[str, str], str] = field(default_factory=dict)
    ports: dict[tuple[str, str], int] = field(default_factory=dict)
    identities: dict[str, str] = field(default_factory=dict)
    values: dict[str, int] = field(default_factory=dict)
    made: set[str] = field(default_factory=set)
    """Assignments that have a provisioned resource or a directory."""


def predict(world: GeneratedMesh, before: Prediction | None = None) -> Prediction:
    """Return the expected result for `world`, given the result `before` of the last deploy."""
    prediction = Prediction()
    before = before or Prediction()
    moved = _detect_moves(world, before, prediction)
    before = _apply_moves(before, moved)
    holders = _seats(world, prediction)
    for place in sorted(world.places, key=lambda each: each.id):
        prediction.identities[place.id] = _identity(place)
        _value(world, place, prediction)
        for want in _used(world.kind(place.module), place):
            _provider(world, holders, place, want, before, prediction)
    _check_unheld_seats(world, holders, before, prediction)
    _left_behind(world, before, prediction)
    _check_mass_removal(world, before, set(moved), prediction)
    _made(world, prediction)
    _names(world, prediction)
    _ports(world, before, prediction)
    _circles(world, prediction)
    return prediction


def _seats(world: GeneratedMesh, said: Prediction) -> dict[str, str]:
    """Return the holder of each seat, refusing any second claim."""
    holders: dict[str, str] = {}
    for place in sorted(world.places, key=lambda each: each.id):
        for seat in place.holds:
            if seat in holders:
                said.refused.add(("seat-twice", place.id))
            else:
                holders[seat] = place.id
    return holders


def _used(kind: GeneratedModule, place: GeneratedAssignment) -> list[GeneratedRequirement]:
    pinned = dict(place.pins)
    return [
        each for each in kind.wants if not each.optional or each.name in place.uses or each.name in pinned
    ]


def _provider(
    world: GeneratedMesh,
    holders: dict[str, str],
    place: GeneratedAssignment,
    want: GeneratedRequirement,
    before: Prediction,
    said: Prediction,
) -> None:
    """Choose the seat holder, pin, same-node provider or sole provider, else require a choice."""
    key = (place.id, want.name)
    subject = f"{place.id}.{want.name}"
    able = [each.id for each in world.places if _can_provide(world.kind(each.module), want)]
    seat = "mesh-vault" if want.contract == "secret" else want.seat
    pin = dict(place.pins).get(want.name)
    recorded = before.providers.get(key)
    if seat is not None:
        if seat in holders and holders[seat] in able:
            said.providers[key] = holders[seat]
        elif seat in holders:
            said.refused.add(("no-provider", subject))
        return
    if recorded is not None and pin is None and recorded not in [each.id for each in world.places]:
        return  # the refusal names the unassigned provider instead
    if pin is not None:
        if pin in able:
            said.providers[key] = pin
        else:
            said.refused.add(("pin-bad", subject))
        return
    mine = [each for each in able if each.endswith(f"@{place.node}")]
    chosen = dict(world.choose).get(want.contract)
    by_rule = mine[0] if len(mine) == 1 else able[0] if len(able) == 1 else None
    if recorded in able:
        # Only a pin or a mesh-wide choice changes a recorded provider.
        if by_rule is not None and by_rule != recorded:
            said.refused.add(("provider-changed", ""))
        elif by_rule is None and chosen in able:
            said.providers[key] = str(chosen)
        else:
            said.providers[key] = str(recorded)
    elif by_rule is not None:
        said.providers[key] = by_rule
    elif chosen in able:
        said.providers[key] = str(chosen)
    elif able:
        said.refused.add(("ambiguous-provider", subject))
    else:
        said.refused.add(("no-provider", subject))


def _can_provide(kind: GeneratedModule, want: GeneratedRequirement) -> bool:
    """Return whether the module provides the contract and accepts the size, which defaults to 1."""
    most = dict(kind.offers).get(want.contract)
    if most is None:
        return False
    return want.contract != "alpha" or (want.size or 1) <= most


def _check_unheld_seats(
    world: GeneratedMesh, holders: dict[str, str], before: Prediction, said: Prediction
) -> None:
    """Refuse required seats without a holder. Every credential requires the vault seat.

    If the holder was unassigned while in use, only that removal is refused.
    """
    assigned = {each.id for each in world.places}
    needed = set()
    known = set()
    for place in world.places:
        for want in _used(world.kind(place.module), place):
            if want.seat is not None:
                needed.add(want.seat)
                if before.providers.get((place.id, want.name), place.id) not in assigned:
                    known.add(want.seat)
            if want.contract in ("secret", "beta"):
                needed.add("mesh-vault")
    for seat in needed - holders.keys() - known:
        said.refused.add(("seat-unheld", seat))


def _left_behind(world: GeneratedMesh, before: Prediction, said: Prediction) -> None:
    """Refuse to unassign a provider that has consumers."""
    assigned = {each.id for each in world.places}
    for place in world.places:
        for want in _used(world.kind(place.module), place):
            provider = before.providers.get((place.id, want.name))
            # A secret belongs to its consumer, whoever holds the vault.
            counts = want.contract != "secret" and want.name not in dict(place.pins)
            if counts and provider is not None and provider not in assigned:
                said.refused.add(("provider-in-use", provider))


def _check_mass_removal(world: GeneratedMesh, before: Prediction, moved: set[str], said: Prediction) -> None:
    """Refuse mass removals that `drop` does not allow, and `drop` entries that remove nothing.

    A mass removal empties a node, or removes at least three assignments and over half of the mesh.
    Assignments refused as in use or moved do not count.
    """
    gone = set(before.identities) - {each.id for each in world.places}
    in_use = {subject for code, subject in said.refused if code == "provider-in-use"}
    most = len(gone) >= 3 and len(gone) > len(before.identities) / 2
    for node in {each.split("@")[1] for each in gone}:
        here = {each for each in before.identities if each.endswith(f"@{node}")}
        real = (gone & here) - in_use - moved
        if node not in world.drops and real and (most or real == here):
            said.refused.add(("drop-unsaid", ""))
    for node in world.drops:
        if not any(each.endswith(f"@{node}") for each in gone):
            said.refused.add(("drop-leftover", node))


def _made(world: GeneratedMesh, said: Prediction) -> None:
    """Record the assignments for which a provider stores an account or an answer."""
    for place in world.places:
        if place.module == "vault":
            said.made.add(place.id)
        for want in _used(world.kind(place.module), place):
            if want.contract in ("beta", "gamma") and (place.id, want.name) in said.providers:
                said.made.add(place.id)


def _detect_moves(world: GeneratedMesh, before: Prediction, said: Prediction) -> dict[str, str]:
    """Detect undeclared moves: a removed stateful assignment and a new one of the same module."""
    assigned = {each.id for each in world.places}
    new = sorted(each.id for each in world.places if each.id not in before.identities)
    moved = {}
    for gone in sorted(before.made - assigned):
        like = [each for each in new if each.split("@")[0] == gone.split("@")[0]]
        if like:
            said.refused.add(("move-unsaid", like[0]))
            moved[gone] = like[0]
    return moved


def _apply_moves(before: Prediction, moved: dict[str, str]) -> Prediction:
    """Carry providers and consumers across undeclared moves, so the fix causes no new refusal.

    If several old assignments match a new one, the last wins.
    """
    names = {old: new for new, old in {new: old for old, new in moved.items()}.items()}
    providers = {
        (names.get(consumer, consumer), want): names.get(provider, provider)
        for (consumer, want), provider in before.providers.items()
    }
    return replace(before, providers=providers)


def _value(world: GeneratedMesh, place: GeneratedAssignment, said: Prediction) -> None:
    """Take the value from the assignment, label, mesh or default, in that order, or refuse."""
    kind = world.kind(place.module)
    if kind.value == "none":
        return
    machine = next(each for each in world.machines if each.name == place.node)
    if place.value is not None:
        said.values[place.id] = place.value
    elif place.module in world.for_label and "edge" in machine.labels:
        said.values[place.id] = 6
    elif place.module in world.for_mesh:
        said.values[place.id] = 5
    elif kind.value == "default":
        said.values[place.id] = 4
    else:
        said.refused.add(("value-missing", f"{place.id}.v"))


def _names(world: GeneratedMesh, said: Prediction) -> None:
    """Refuse duplicate public names, ignoring case and a trailing dot."""
    held = set()
    for place in sorted(world.places, key=lambda each: each.id):
        for want, name in place.names:
            if (place.id, want) not in said.providers:
                continue
            normal = name.lower().removesuffix(".")
            if normal in held:
                said.refused.add(("name-held", f"{place.id}.{want}.name"))
            held.add(normal)


def _ports(world: GeneratedMesh, before: Prediction, said: Prediction) -> None:
    """Allocate recorded ports, then placed ports, then the lowest free ports in assignment order."""
    for machine in world.machines:
        mine = [each for each in sorted(world.places, key=lambda each: each.id) if each.node == machine.name]
        wanted = [(place, n) for place in mine for n in range(world.kind(place.module).ports)]
        taken: set[int] = set()
        rest = []
        placed = []
        for place, n in wanted:
            key = (place.id, f"p{n}")
            number = place.fixed if n == 0 else None
            kept = before.ports.get(key)
            if kept is not None and number in (None, kept):
                said.ports[key] = kept
                taken.add(kept)
            elif number is not None:
                placed.append((key, number))
            else:
                rest.append(key)
        for key, number in placed:
            if number in taken:
                said.refused.add(("port-held", f"{key[0]}.{key[1]}"))
            else:
                said.ports[key] = number
                taken.add(number)
        for key in rest:
            free = [
                port
                for port in range(machine.first, machine.last + 1)
                if port not in taken and port not in machine.reserved
            ]
            if free:
                said.ports[key] = free[0]
                taken.add(free[0])
            else:
                said.refused.add(("ports-exhausted", f"{key[0]}.{key[1]}"))


def _circles(world: GeneratedMesh, said: Prediction) -> None:
    """Refuse cycles among requirements that wait for a credential or an answer."""
    wants = {(place.id, want.name): want for place in world.places for want in world.kind(place.module).wants}
    edges = {
        (consumer, provider)
        for (consumer, name), provider in said.providers.items()
        if wants[consumer, name].contract in ("beta", "gamma")
    }
    for place in world.places:
        reached = {place.id}
        for _ in world.places:
            reached |= {to for start, to in edges if start in reached}
            if any(start in reached and to == place.id for start, to in edges):
                said.refused.add(("cycle", ""))


def _identity(place: GeneratedAssignment) -> str:
    readable = f"{place.module}_{place.node}"
    if "-" in readable or len(readable) > 18:
        digest = hashlib.sha256(place.id.encode()).hexdigest()[:5]
        return readable.replace("-", "_")[:12] + "_" + digest
    return readable
