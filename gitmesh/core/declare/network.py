"""Collect the addresses, former names and WireGuard peers of a mesh's nodes."""

from __future__ import annotations

from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.network import Network
from gitmesh.core.model.wireguard import PeerSpec
from gitmesh.core.resolve.bindings import private_name


def build_network(mesh: Mesh) -> Network:
    """Return the mesh's network. Its peers are the unrevoked nodes that use WireGuard and have a key."""
    nodes = sorted(mesh.nodes.items())
    return Network(
        hosts={private_name(mesh, name): node.address for name, node in nodes},
        renamed={node.was: name for name, node in nodes if node.was is not None},
        peers={
            name: PeerSpec(node.keys.wireguard, node.address, node.endpoint)
            for name, node in nodes
            if node.wireguard and node.state != "revoked" and node.keys and node.keys.wireguard
        },
    )
