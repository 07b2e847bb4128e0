"""Refuse start-first containers whose ports their node cannot switch (A17)."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Address

from gitmesh.core.definition.checker import address_fix
from gitmesh.core.model.refusal import Code, Fix, Refusal, RelatedPlace
from gitmesh.core.resolve.resolution_draft import ResolutionDraft


def check_switched_ports(draft: ResolutionDraft) -> Iterator[Refusal]:
    """Refuse a host name or IPv6 address, because the node's rules and the edge's pools need IPv4."""
    for assignment in draft.demand.assignments:
        node = draft.mesh.nodes[assignment.node]
        for name, container in draft.mesh.modules[assignment.module].containers.items():
            if not (container.starts_first and container.all_ports):
                continue
            try:
                IPv4Address(node.address)
            except ValueError:
                yield Refusal(
                    Code.START_FIRST_UNSAFE,
                    assignment.id,
                    f"`{name}` has `update: start-first`, which needs an IPv4 `address` on {node.name}",
                    node.at.child("address"),
                    "not an IPv4 address",
                    related=(RelatedPlace(container.place("update"), "needed here"),),
                    answers=(
                        address_fix(node, "use the node's private IPv4 address"),
                        Fix("or remove `update`, so that the old container stops first"),
                    ),
                )
