"""Find the services that gain access to another service, and those that a change of its address affects."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from gitmesh.core.model.ids import module_of, node_of
from gitmesh.core.model.isolation import ServiceTarget, parse_target
from gitmesh.core.model.wording import first_and_more
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.connections import extra_destinations
from gitmesh.core.resolve.resolver import Resolution
from gitmesh.core.resolve.service_calls import service_calls


def caller_risks(
    old: Resolution, new: Resolution, moved: Mapping[str, str], renamed: Mapping[str, str]
) -> Iterator[PlanRisk]:
    """Yield the risks. `moved` maps old assignment IDs to new ones, and `renamed` old nodes."""
    earlier = {
        (moved.get(each.consumer.id, each.consumer.id), moved.get(each.by, each.by)): each
        for each in service_calls(old.mesh, old.bindings)
    }
    yield from _new_call_risks(earlier, new)
    yield from _changed_address_risks(old, new, earlier, renamed)
    for service, callers in _callers_of_lost_addresses(old, new, moved, renamed).items():
        yield PlanRisk(RiskKind.ADDRESS_GONE, service, others=tuple(sorted(callers)))


def _new_call_risks(known: Collection[tuple[str, str]], new: Resolution) -> Iterator[PlanRisk]:
    """Yield each new call. Like `connects`, it bypasses the sign-in and allow-list of the service's route."""
    for call in service_calls(new.mesh, new.bindings):
        caller, service = call.consumer, new.mesh.assignments[call.by]
        is_between_previews = caller.disposable and service.disposable
        template = caller.disposable.of if caller.disposable else ""
        is_inherited = any(module_of(id_) == template and by == service.id for id_, by in known)
        if not ((caller.id, service.id) in known or is_inherited or is_between_previews):
            yield PlanRisk(RiskKind.CONNECTS, caller.id, service.id)


def _changed_address_risks(
    old: Resolution, new: Resolution, earlier: Mapping[tuple[str, str], Binding], renamed: Mapping[str, str]
) -> Iterator[PlanRisk]:
    """Yield the services whose calls fail until both sides have restarted, or that will need HTTPS."""
    callers: dict[tuple[RiskKind, str], set[str]] = {}
    for call in service_calls(new.mesh, new.bindings):
        was = earlier.get((call.consumer.id, call.by))
        if was is None or call.consumer.stopped:
            continue
        before, after = (
            str(side.reader.field(each.consumer.id, each.requirement.name, "url"))
            for side, each in ((old, was), (new, call))
        )
        node = node_of(was.by)
        is_same = after in (before, before.replace(f"//{node}.", f"//{renamed.get(node, node)}."))
        was_routed, is_routed = old.mesh.assignments[was.by].replicas, new.mesh.assignments[call.by].replicas
        if not is_same and (is_routed or not was_routed):  # the route outlasts the last replica
            kind = RiskKind.CALLS_ROUTED if is_routed and not was_routed else RiskKind.PROVIDER_INTERRUPTED
            callers.setdefault((kind, call.by), set()).add(call.consumer.id)
    for (kind, service), ids in callers.items():
        yield PlanRisk(kind, service, first_and_more(sorted(ids), 6))


def _callers_of_lost_addresses(
    old: Resolution, new: Resolution, moved: Mapping[str, str], renamed: Mapping[str, str]
) -> dict[str, set[str]]:
    """Return, by service, the callers that keep it in `connects` while one of its addresses ends."""
    found: dict[str, set[str]] = {}
    current = extra_destinations(new.reader, new.replicas)
    for was, destinations in extra_destinations(old.reader, old.replicas).items():
        if (id_ := moved.get(was, was)) not in current:
            continue
        targets = map(parse_target, new.mesh.assignments[id_].connects)
        named = {each.module for each in targets if isinstance(each, ServiceTarget)}
        kept = {(each.node, each.port, each.module) for each in current[id_]}
        for each in destinations:
            address = renamed.get(each.node, each.node), each.port, each.module
            if each.module in named and address not in kept:
                found.setdefault(f"{each.module}@{each.node}", set()).add(id_)
    return found
