"""Keep services with their providers through an edit that is not a choice of provider (B4, G1)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct

from gitmesh.app.edits.assignment_draft import AssignmentDraft
from gitmesh.app.workspace.arguments import is_pinnable
from gitmesh.app.workspace.checkout import Checkout
from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.mesh import Mesh, ProviderKind
from gitmesh.core.model.route import with_sign_in
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.resolve.choose import follows_choose
from gitmesh.core.resolve.service_calls import SAME_PREVIEW


class DisplacedConsumer(Struct, frozen=True):
    """A requirement that an edit takes from `provider`. If `is_refused`, it gets no other one."""

    consumer: str
    requirement: str
    provider: str
    is_refused: bool


def displaced_consumers(
    before: Checkout, after: Checkout, names: Mapping[str, str] | None = None
) -> Iterator[DisplacedConsumer]:
    """Yield the unpinned requirements that would lose their provider. `names` maps old IDs to new ones."""
    names = names or {}
    old, new = before.resolve()[0].bindings, after.resolve()[0]
    for (id_, name), previous in _current_providers(before, names).items():
        consumer, provider = new.mesh.assignments.get(names.get(id_, id_)), names.get(previous, previous)
        if consumer is None or provider not in new.mesh.assignments or name in consumer.pins:
            continue
        module = new.mesh.modules.get(consumer.module)
        wanted = with_sign_in(module).get(name) if module else None
        if module is None or wanted is None or not is_pinnable(wanted):
            continue
        was, now = old.get((id_, name)), new.bindings.get((consumer.id, name))
        if any(each and each.rule == SAME_PREVIEW for each in (was, now)):
            continue
        if now is None:
            # A pin would enable an optional requirement that the edit has left unused.
            if name not in module.requires or not wanted.optional or consumer.opts_into(name):
                yield DisplacedConsumer(consumer.id, name, provider, is_refused=True)
        elif now.by != provider and not (was and follows_choose(was.rule) and follows_choose(now.rule)):
            yield DisplacedConsumer(consumer.id, name, provider, is_refused=False)


def _current_providers(checkout: Checkout, names: Mapping[str, str]) -> dict[tuple[str, str], str]:
    """Return each requirement's provider. Where files were renamed by hand, only the record knows it."""
    renamed_by_hand = names.keys() - checkout.mesh.assignments.keys()
    successors = {names[each] for each in renamed_by_hand}
    recorded = {
        (id_, name): provider
        for id_, entry in checkout.record.assignments.items()
        for name, provider in entry.providers.items()
        if id_ in names or provider in names
    }
    bindings = checkout.resolve()[0].bindings.items()
    bound = {key: each.by for key, each in bindings if is_pinnable(each.requirement)}
    return recorded | {key: by for key, by in bound.items() if key[0] not in successors}


def pin_displaced(after: Checkout, displaced: Iterable[DisplacedConsumer]) -> dict[str, bytes]:
    """Return the files that pin each requirement to its former provider. Raises CommandError."""
    drafts: dict[str, AssignmentDraft] = {}
    for each in displaced:
        if each.consumer not in drafts:
            drafts[each.consumer] = AssignmentDraft.of(
                after, module_of(each.consumer), node_of(each.consumer)
            )
        drafts[each.consumer].put(["pins", each.requirement], each.provider)
    return {draft.path: draft.blob for draft in drafts.values()}


def added_pin_notes(before: Mesh, after: Mesh, names: Mapping[str, str] | None = None) -> list[str]:
    """Return a note for each provider to which an edit has pinned existing services."""
    pinned: dict[str, list[str]] = {}
    for id_, old in before.assignments.items():
        if new := after.assignments.get((names or {}).get(id_, id_)):
            for name in sorted(new.pins.keys() - old.pins.keys()):
                pinned.setdefault(new.pins[name], []).append(f"{new.id}.{name}")
    return [
        f"pinned to {provider}, so that this change does not replace it: {first_and_more(consumers)}"
        for provider, consumers in pinned.items()
    ]


def unaffected_consumer_notes(after: Checkout, contract: str, chosen: str, label: str | None) -> list[str]:
    """Return notes on the services that keep another provider in spite of a choice, with the reasons."""
    resolution, _ = after.resolve()
    mesh = resolution.mesh
    groups: dict[tuple[str, str, bool], list[tuple[str, str]]] = {}
    for key, each in resolution.bindings.items():
        is_consumer = each.requirement.kind is ProviderKind.MODULE and each.requirement.contract == contract
        is_covered = label is None or label in mesh.nodes[each.consumer.node].labels
        if is_consumer and is_covered and each.by != chosen:
            can_pin = is_pinnable(each.requirement) and mesh.assignments[chosen].serves(
                each.consumer.environment
            )
            groups.setdefault((each.by, each.rule, can_pin), []).append(key)
    notes = []
    for (provider, rule, can_pin), keys in groups.items():
        consumers = first_and_more([".".join(key) for key in keys])
        fix = f"; to switch one: gitmesh pin {' '.join(keys[0])} {chosen}" if can_pin else ""
        notes.append(f"staying with {provider} ({rule}): {consumers}{fix}")
    return notes
