"""Compare the machine's addresses with those that the other nodes close to their services."""

from __future__ import annotations

from ipaddress import ip_network

from msgspec import Struct

from gitmesh.core.model.declaration import Declaration
from gitmesh.core.model.isolation import INTERFACE_ADDRESSES, Isolation, NodeExposure
from gitmesh.fsops import RootDir
from gitmesh.host.node.interfaces import PRINT_INTERFACES, stable_addresses
from gitmesh.host.node.programs import run
from gitmesh.host.runtimes.guard.addresses import node_addresses, with_resolved_names


class AddressDrift(Struct, frozen=True):
    """How a node file differs from the machine's `current` addresses."""

    node: str
    current: list[str]
    unlisted: list[str]
    lost: list[str]
    may_be_intended: bool
    """Whether the operator emptied the list, for example because another site uses the same addresses."""

    def message(self) -> str:
        problems = []
        if self.unlisted:
            problems.append(f"isolation does not protect this node at {', '.join(self.unlisted)}")
        if self.lost:
            problems.append(f"isolation blocks {', '.join(self.lost)}, which this node no longer has")
        fix = f"set `{INTERFACE_ADDRESSES}: {self.current}` in nodes/{self.node}.yaml"
        return "; ".join((*problems, fix))


def address_drift(root: RootDir, declaration: Declaration) -> AddressDrift | None:
    """Return the difference, if there is one and other nodes enforce isolation. Raises `ContainerError`."""
    if declaration.isolation is not Isolation.ENFORCE or len(declaration.hosts) <= 1:
        return None
    node = declaration.node
    current = stable_addresses(run("sh", "-c", PRINT_INTERFACES).stdout)
    listed = declaration.exposure.get(node, NodeExposure()).interface_addresses
    known = node_addresses(with_resolved_names(root, declaration)).get(node, set())
    known.update(map(ip_network, listed or ()))
    unlisted = [each for each in current if ip_network(each) not in known]
    lost = [each for each in listed or () if each not in current]
    if not current or not (unlisted or lost):  # a machine without addresses is only offline
        return None
    return AddressDrift(node, current, unlisted, lost, may_be_intended=listed == ())
