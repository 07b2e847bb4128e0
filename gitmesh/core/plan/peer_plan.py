"""Plan changes to WireGuard peers. All nodes share one list of peers, so it is compared only once."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from gitmesh.core.declare.network import build_network
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.plan_steps import Step, Verb, sort_steps
from gitmesh.core.model.wireguard import PeerSpec
from gitmesh.core.plan.compare import differing_keys
from gitmesh.core.plan.node_plan import AssignmentPlan


def with_peer_steps(
    planned: Mapping[str, tuple[AssignmentPlan, ...]], old: Mesh, new: Mesh
) -> Iterator[tuple[str, tuple[AssignmentPlan, ...]]]:
    """Yield each node with its plans, adding changed peers to the plan for its own settings."""
    before, after = build_network(old).peers, build_network(new).peers
    by_use = {  # whether a node uses WireGuard before and after the change
        (True, True): dict(_peer_steps(before, after)),
        (True, False): dict(_peer_steps(before, {})),
        (False, True): dict(_peer_steps({}, after)),
    }
    for name in sorted({*planned, *new.nodes}):
        plans = {each.assignment: each for each in planned.get(name, ())}
        if (node := new.nodes.get(name)) and node.state != "revoked":
            was = old.nodes.get(name) or old.nodes.get(node.was or "")
            changes = by_use.get((bool(was and was.wireguard), node.wireguard), {})
            if steps := [step for peer, step in changes.items() if peer not in (name, was and was.name)]:
                own = plans.pop(f"mesh@{name}", AssignmentPlan(f"mesh@{name}", "changed", ()))
                plans = {own.assignment: replace(own, steps=sort_steps([*own.steps, *steps])), **plans}
        yield name, tuple(plans.values())


def _peer_steps(old: Mapping[str, PeerSpec], new: Mapping[str, PeerSpec]) -> Iterator[tuple[str, Step]]:
    for name in differing_keys(old, new):
        why = "removed"
        if peer := new.get(name):
            key = "new" if name not in old else "the same key" if old[name].key == peer.key else "a new key"
            at = f"at {peer.endpoint}" if peer.endpoint else "without an endpoint"
            why = f"{key}, {peer.address} {at}"
        yield name, Step(Verb.CHANGE_NODE, f"peer {name}", (why,))
