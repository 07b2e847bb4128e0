"""The facts about all nodes that every node needs, which a deployment publishes only once."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.ids import node_of
from gitmesh.core.model.isolation import NodeExposure
from gitmesh.core.model.wireguard import PeerSpec

NETWORK_PATH = "network.json"


class Network(Struct, frozen=True):
    """Every node's address by host name, current names by former name, and the WireGuard peers by node.

    Nodes get all names, because a service can also read one from an answer, a secret or its own database.
    """

    hosts: Mapping[str, str] = field(default_factory=dict)
    renamed: Mapping[str, str] = field(default_factory=dict)
    peers: Mapping[str, PeerSpec] = field(default_factory=dict)
    exposure: Mapping[str, NodeExposure] = field(default_factory=dict)


def without_network(declaration: Declaration) -> Declaration:
    """Return the declaration with no peers, and only the addresses of its own node and its providers.

    A provider's new address thus changes the declaration, so `status` waits for the consumer to apply it.
    """
    providers = (node_of(each) for spec in declaration.assignments.values() for each in spec.needs)
    names = (f"{node}.{declaration.name}.internal" for node in {declaration.node, *providers})
    return replace(
        declaration,
        hosts={name: declaration.hosts[name] for name in names},
        renamed={},
        exposure={},
        wireguard=declaration.wireguard and replace(declaration.wireguard, peers={}),
    )


def with_network(declaration: Declaration, network: Network) -> Declaration:
    """Return the declaration with all addresses and peers, reversing `without_network`."""
    if (wireguard := declaration.wireguard) is not None:
        peers = dict(network.peers)
        peers.pop(declaration.node, None)
        wireguard = replace(wireguard, peers=peers)
    return replace(
        declaration,
        hosts=network.hosts,
        renamed=network.renamed,
        exposure=network.exposure,
        wireguard=wireguard,
    )
