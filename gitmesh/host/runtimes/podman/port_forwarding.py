"""Checks that published ports reach their container along the path that consumers use.

A firewall reload deletes podman's rules. The container then stays healthy at its own address but is
unreachable.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import ContainerSpec
from gitmesh.host.node.firewall import Traffic, blocking_rules
from gitmesh.host.node.port_probe import Address, Reply, probe_ports
from gitmesh.host.node.programs import ContainerError, run


def forwarded_ports(spec: ContainerSpec, node: str) -> dict[Address, int]:
    """Return the container's TCP port for each published address. `node` is the node's private address.

    Nothing is forwarded to a container in the host network.
    """
    if spec.in_host_network:
        return {}
    return {
        (node if each.reach == "public" else each.address, each.port): each.listens
        for each in spec.publish
        if "tcp" in each.protocol.split("+")
    }


def blocked_ports(
    replies: Mapping[Address, Reply], ports: Mapping[Address, int], container: str
) -> list[Address]:
    """Return the published `ports` that, judging by `replies`, do not reach the address `container`.

    podman listens on each port to reserve it, so without its rules a connection is accepted but never read. A
    port is not blocked if the container also rejects direct connections.
    """
    doubtful = [at for at, reply in replies.items() if not reply.is_listening]
    inside = probe_ports((container, ports[at]) for at in doubtful)
    # A starting server may have begun to listen between the two probes.
    again = probe_ports(at for at in doubtful if inside[container, ports[at]].is_listening)
    lost = [at for at, reply in again.items() if not reply.is_listening]
    return sorted([*lost, *(at for at, reply in replies.items() if reply is Reply.LOCAL)])


def reset_stranded_connections(ports: Iterable[Address]) -> None:
    """Reset the connections that reached podman's own listener on forwarded `ports`, so that clients retry.

    podman 5 reserves a port before it adds the forwarding rules, and never reads a connection made in
    between. A forwarded connection ends in the container's namespace and is not affected.

    The listener is closed with them. conntrack remembers each reset connection as not forwarded for ten
    seconds, so a retry from the same source port would be stranded again.
    """
    for address, port in ports:
        with suppress(ContainerError):  # the container runs even if `ss` is missing
            ss, source = ("ss", "--tcp", "--numeric", "--no-header"), ("src", f"[{address}]:{port}")
            if run(*ss, "state", "established", *source).stdout:
                run(*ss, "--kill", "state", "listening", "state", "established", *source)


def firewall_drops(node: str, public: Sequence[str]) -> Iterator[Condition]:
    """Yield a condition if a firewall blocks the `public` assignments' ports or outbound traffic."""
    blocking = blocking_rules()
    inbound = [each for each in blocking if Traffic.INBOUND in each.traffic]
    outbound = [each.firewall for each in blocking if each.blocks_outbound]
    if public and inbound:
        firewalls = " and ".join(each.firewall for each in inbound)
        interface = f" on {inbound[0].by}" if all(each.by for each in inbound) else ""
        message = (
            f"blocks incoming connections{interface} to {', '.join(public)}: "
            f"{firewalls} drops traffic to the public ports"
        )
        yield Condition(node, Reason.FIREWALL_DROPS, message)
    elif outbound:
        message = (
            f"blocks connections from containers to other machines: {' and '.join(outbound)} drops that "
            "traffic"
        )
        yield Condition(node, Reason.FIREWALL_DROPS, message)
