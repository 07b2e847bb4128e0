"""Keep the node's tunnel, firewall and relays in step with the services that step 5 applies."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from gitmesh.core.data.handover import FINAL, stopping_node
from gitmesh.core.model.declaration import AssignmentSpec, Declaration
from gitmesh.core.model.relay import RelaySpec
from gitmesh.core.model.transfer import Transfer
from gitmesh.host.data.journal import load_journals
from gitmesh.host.node import wireguard
from gitmesh.host.node.programs import ContainerError
from gitmesh.host.pull.guarded_specs import guarded_specs, with_running_paths
from gitmesh.host.pull.local_node import LocalNode
from gitmesh.host.pull.pull_result import Notes
from gitmesh.host.pull.reporting.address_drift import address_drift
from gitmesh.host.pull.running_edge import with_running_edge
from gitmesh.host.runtimes.base import Runtime
from gitmesh.host.runtimes.dual_stack import any_needs_ipv6, release_forwarding
from gitmesh.host.runtimes.guard.install import install_guard
from gitmesh.host.runtimes.relay_unit import install_relay, installed_relays
from gitmesh.trust.documents import ApplyFailure


def prepare_network(node: LocalNode, runtime: Runtime, declaration: Declaration) -> None:
    """Guard and forward ports before any service starts. `settle_network` reports what fails here."""
    _guard_ports(node, runtime, with_running_edge(node, declaration, may_restart=True), repair=False)
    _relay_ports(node, runtime, declaration)  # early, because visitors or a new edge need the ports


def settle_network(node: LocalNode, runtime: Runtime, declaration: Declaration) -> Notes:
    """Guard and forward ports again, once the services and versions that leave have stopped."""
    guard = _guard_ports(node, runtime, with_running_edge(node, declaration), repair=True)
    return replace(guard, failed=[*guard.failed, *_relay_ports(node, runtime, declaration)])


def apply_wireguard(node: LocalNode, declaration: Declaration) -> Notes:
    """Configure or remove WireGuard. A failure is returned, so that services are still applied."""
    try:
        if declaration.wireguard is None:
            return Notes(new=["wireguard: interface removed"] if wireguard.take_down(node.root) else [])
        changed = wireguard.bring_up(node.root, declaration.address, declaration.wireguard, node.now)
    except ContainerError as error:
        return Notes(failed=[ApplyFailure("wireguard", str(error))])
    peers = ", ".join(declaration.wireguard.peers) or "no peers"
    return Notes(new=[f"wireguard: {declaration.address}, with {peers}"] if changed else [])


def address_remarks(node: LocalNode, declaration: Declaration) -> list[str]:
    try:
        drift = address_drift(node.root, declaration)
    except (ContainerError, OSError) as error:
        return [f"cannot list this node's addresses: {error}"]
    return [drift.message()] if drift and not drift.may_be_intended else []


def _guard_ports(node: LocalNode, runtime: Runtime, declaration: Declaration, *, repair: bool) -> Notes:
    """Guard the declared ports, and those of services that still run here, as they do during a move."""
    if not runtime.starts_containers:
        return Notes()
    try:
        specs = guarded_specs(node, declaration)
        if not any_needs_ipv6(specs.values()):
            release_forwarding(node.root)
        running = with_running_paths(node, replace(declaration, assignments=specs))
        return Notes(remarks=install_guard(node.root, running, repair=repair))
    except (ContainerError, OSError) as error:
        return Notes(failed=[ApplyFailure("nftables", f"cannot close the private ports: {error}")])


def _relay_ports(node: LocalNode, runtime: Runtime, declaration: Declaration) -> list[ApplyFailure]:
    """Forward the ports of moved services, except those that are still here and may have to resume."""
    if not runtime.starts_containers:
        return []
    relays = declaration.relays
    needed = [each for each in declaration.assignments.values() if "route" not in each.provides]
    for id_, applied in node.state.applied().assignments.items() if relays else ():
        is_leaving = applied.containers and id_ not in declaration.assignments
        earlier = node.applied_declaration(id_) if is_leaving else None
        if earlier and id_ in earlier.assignments:
            needed.append(earlier.assignments[id_])
    taken = {port for each in needed for port in _published_ports(each)}
    try:
        for journal in load_journals(node.root).values():
            if journal.progress.phase in FINAL:
                continue
            relays = _before_handover(journal.transfer, relays, installed_relays(node.root))
            arriving = declaration.assignments.get(journal.transfer.assignment)
            if arriving and "route" in arriving.provides:
                relays = installed_relays(node.root)  # keep forwarding until a returning edge can start
        install_relay(node.root, [each for each in relays if each.port not in taken])
    except (ContainerError, OSError) as error:
        return [ApplyFailure("relay", f"cannot forward the moved ports: {error}")]
    return []


def _before_handover(
    transfer: Transfer, declared: Sequence[RelaySpec], installed: Sequence[RelaySpec]
) -> tuple[RelaySpec, ...]:
    """Return the `declared` relays, keeping the installed target of those that `transfer` will redirect."""
    old, new = transfer.nodes.get(stopping_node(transfer)), transfer.nodes.get(transfer.leader)
    if old is None or new is None or old == new:
        return tuple(declared)
    serving = {each.port: each for each in installed if each.target == old.address}
    return tuple(serving.get(each.port, each) if each.target == new.address else each for each in declared)


def _published_ports(spec: AssignmentSpec) -> set[int]:
    published = (each for container in spec.containers.values() for each in container.publish)
    return {port for each in published for port in each.node_ports}
