"""Whether the ports that a container publishes lead to it, by the way that its consumers take.

A firewall that is loaded anew takes podman's rules with it. The container is as healthy as before at its own
address, and nobody reaches it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.core.model.declaration import ContainerSpec
from gitmesh.host.node.firewall import Traffic, blocking_rules
from gitmesh.host.node.port_probe import Address, Reply, probe_ports


def forwarded_ports(spec: ContainerSpec, node: str) -> dict[Address, int]:
    """By where consumers connect, the TCP port in the container that this leads to; `node` is the machine's
    private address. Nothing is forwarded to a container in the machine's own network."""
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
    """Those of the published `ports` that do not lead to the address `container`, given their `replies`.

    podman listens at each port itself, to reserve it: without its rules a connection is taken there, and
    never read. A port at which the container takes nothing either is not blocked.
    """
    doubtful = [at for at, reply in replies.items() if not reply.taken]
    inside = probe_ports((container, ports[at]) for at in doubtful)
    # A server that is starting may have begun to listen between the two looks.
    again = probe_ports(at for at in doubtful if inside[container, ports[at]].taken)
    lost = [at for at, reply in again.items() if not reply.taken]
    return sorted([*lost, *(at for at, reply in replies.items() if reply is Reply.LOCAL)])


def firewall_drops(node: str, public: Sequence[str]) -> Iterator[Condition]:
    """A firewall before the ports of the `public` assignments, or before the containers' way out."""
    blocking = blocking_rules()
    inbound = [each for each in blocking if Traffic.INBOUND in each.traffic]
    outbound = [each.whose for each in blocking if each.cuts_off]
    if public and inbound:
        whose = " and ".join(each.whose for each in inbound)
        by = f" on {inbound[0].by}" if all(each.by for each in inbound) else ""
        message = (
            f"blocks incoming connections{by} to {', '.join(public)}: {whose} drops traffic to the public "
            "ports"
        )
        yield Condition(node, Reason.FIREWALL_DROPS, message)
    elif outbound:
        message = (
            f"blocks connections from containers to other machines: {' and '.join(outbound)} drops that "
            "traffic"
        )
        yield Condition(node, Reason.FIREWALL_DROPS, message)
