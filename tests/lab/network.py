"""The lab's private and public networks, which exist only inside its enclosure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from tests.lab.enclosure import CommandResult, Enclosure

MESH = "10.77.0"
"""The nodes' private network; its `.1` is the enclosure itself."""
WORLD = "203.0.113"
"""The simulated public network."""
FAR = "198.51.100"
"""The public network of a second hosting provider."""
_BRIDGES = {MESH: "mesh", WORLD: "world", FAR: "far"}


@dataclass(frozen=True)
class Network:
    """Bridges in the enclosure, connected to one network namespace per machine."""

    enclosure: Enclosure

    def lay(self) -> None:
        """Create the bridges."""
        for prefix, bridge in _BRIDGES.items():
            self._ip("link", "add", bridge, "type", "bridge")
            self._ip("address", "add", f"{prefix}.1/24", "dev", bridge)
            self._ip("link", "set", bridge, "up")

    def join(self, name: str, *addresses: str) -> None:
        """Create the namespace `name`, with a veth pair for each address."""
        self._ip("netns", "add", name)
        self._ip("-n", name, "link", "set", "lo", "up")
        for address in addresses:
            bridge = _BRIDGES[address.rpartition(".")[0]]
            cable = _veth_name(bridge, name)
            self._ip("link", "add", cable, "type", "veth", "peer", "name", bridge, "netns", name)
            self._ip("link", "set", cable, "master", bridge, "up")
            self._ip("-n", name, "address", "add", f"{address}/24", "dev", bridge)
            self._ip("-n", name, "link", "set", bridge, "up")

    def route(self, addresses: Mapping[str, str]) -> None:
        """Route between these namespaces through the enclosure, given each one's address."""
        self.enclosure.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        for name, address in addresses.items():
            self._ip("-n", name, "route", "add", "default", "via", f"{address.rpartition('.')[0]}.1")

    def cut(self, name: str) -> None:
        """Disconnect a machine from the private network.

        Neighbour caches are flushed, or other machines would take half a minute to notice.
        """
        self._ip("link", "set", _veth_name("mesh", name), "down")
        self._ip("-all", "netns", "exec", "ip", "neighbour", "flush", "all")

    def restore(self, name: str) -> None:
        """Reconnect the machine."""
        self._ip("link", "set", _veth_name("mesh", name), "up")

    def run(self, name: str, *command: str, check: bool = True) -> CommandResult:
        """Run a host program in the namespace `name`."""
        return self.enclosure.run("nsenter", f"--net=/run/netns/{name}", "--", *command, check=check)

    def _ip(self, *arguments: str) -> None:
        self.enclosure.run("ip", *arguments)


def _veth_name(bridge: str, name: str) -> str:
    """Return the name of the bridge-side interface, which may have at most 15 characters."""
    return f"{bridge[0]}-{name}"
