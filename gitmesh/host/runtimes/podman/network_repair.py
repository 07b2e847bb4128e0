"""Restores the firewall rules, DNS and IPv6 of running containers, and reports what stays broken."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress

from gitmesh.core.model.condition import Condition, Reason
from gitmesh.fsops import RootDir
from gitmesh.host.fill.result import FilledAssignment
from gitmesh.host.node.ipv6 import CONNECT_SCRIPT
from gitmesh.host.node.programs import ContainerError, run
from gitmesh.host.runtimes import traffic_switch
from gitmesh.host.runtimes.nat_rules import NatClient, clients_without_rules, receives_ipv6
from gitmesh.host.runtimes.podman import mounts
from gitmesh.host.runtimes.podman import state as podman_state
from gitmesh.host.runtimes.podman.container_cache import ContainerCache
from gitmesh.host.runtimes.podman.dns import DnsFailure, Lookup, failed_lookups
from gitmesh.host.runtimes.podman.health_prober import HealthProber
from gitmesh.host.runtimes.podman.port_forwarding import firewall_drops
from gitmesh.host.runtimes.podman.state import ContainerDetails, PodmanContainer
from gitmesh.host.runtimes.units import MeshOwner

_RECONNECT_FAILED = "run/gitmesh/reconnected"
"""The podman IDs of containers that stayed unreachable after a network reload."""


class NetworkRepair:
    """Checks and repairs networks during one pull. It calls `clear_cache` after it reloads them."""

    def __init__(
        self,
        root: RootDir,
        owner: MeshOwner,
        containers: ContainerCache,
        prober: HealthProber,
        *,
        clear_cache: Callable[[], None],
    ) -> None:
        self._root = root
        self._owner = owner
        self._containers = containers
        self._prober = prober
        self._clear_cache = clear_cache
        self._cached_dns_failures: Mapping[str, DnsFailure] | None = None
        self._missing_nat: Collection[NatClient] | None = None
        self._reconnected = False
        # `obstacles` sets these, and the snapshot repeats its checks from them.
        self.public = self.bridged = False
        self.ipv6_pids: tuple[int, ...] = ()

    def forget_checks(self) -> None:
        """Discard the results of the DNS and NAT checks, which a start, stop or reload outdates."""
        self._cached_dns_failures = self._missing_nat = None

    def forget_failed_reload(self, container_id: str) -> None:
        self._root.remove(f"{_RECONNECT_FAILED}/{container_id}")

    def translated_clients(self) -> tuple[NatClient, ...]:
        """Return the containers that should have NAT rules, except those that a reload did not repair."""
        clients = podman_state.nat_clients(self._containers.details())
        return tuple(clients[id_] for id_ in clients if not self._root.exists(f"{_RECONNECT_FAILED}/{id_}"))

    def reconnect(self, filled: FilledAssignment, container: str) -> str:
        """Restore the container's NAT rules, DNS or IPv6. Return the name of the restored part, or ""."""
        instance = self._containers.find_running(filled.id, container)
        if instance is None:
            return ""
        switched = "" if self._is_switched(filled, instance) else self._restore_switch(filled, instance)
        if not filled.containers[container].spec.needs_ipv6 or receives_ipv6(instance.pid):
            return self._reload_networks(filled, instance) or switched
        # Disconnect first: if the machine has lost IPv6, a reload would fail for both networks.
        network = self._owner.ipv6_network(filled.id)
        run("podman", "network", "disconnect", network, instance.id)
        restored = self._reload_networks(filled, instance)
        run("systemctl", "start", f"{network}-network.service")
        with suppress(ContainerError):  # `obstacles` reports the result
            run(f"/{CONNECT_SCRIPT}", network, instance.name)
        self._restore_switch(filled, instance)
        return restored or ("the IPv6 network" if receives_ipv6(instance.pid) else "")

    def _is_switched(self, filled: FilledAssignment, instance: PodmanContainer) -> bool:
        """Return whether a start-first container has its rules, and its ports reach it."""
        slot, spec = instance.container, filled.containers[instance.container].spec
        if not spec.starts_first:
            return False
        address = self._containers.details().get(instance.id, ContainerDetails()).address
        network = self._owner.unit(filled.id)
        is_loaded = traffic_switch.are_rules_loaded(self._root, filled.id, network, slot, address)
        return is_loaded and not self._prober.blocked_ports(spec, instance)

    def _restore_switch(self, filled: FilledAssignment, instance: PodmanContainer) -> str:
        """Reload the rules of a start-first container. Return their name if they had changed, or ""."""
        if not filled.containers[instance.container].spec.starts_first:
            return ""
        try:
            changed = traffic_switch.load_rules(filled.id, instance.container, instance.name)
        except ContainerError:
            if mounts.has_mounts(instance.pid):
                raise
            return ""  # it has just exited, which its health shows
        return "gitmesh's forwarding rules" if changed else ""

    def _reload_networks(self, filled: FilledAssignment, instance: PodmanContainer) -> str:
        """Restore the container's NAT rules or DNS, if lost. Return the name of the restored part, or "".

        All networks are reloaded, because containers without published ports lose outbound access too. A
        reload restarts the DNS server and drops connections, so it is not repeated for a container that it
        did not fix.
        """
        failure_file = f"{_RECONNECT_FAILED}/{instance.id}"
        lost = self._missing_network_part(filled, instance)
        if not lost and self._root.exists(failure_file):
            self._root.remove(failure_file)
        if not lost or self._root.exists(failure_file):
            return ""
        if not self._reconnected:
            self._reconnected = True
            # podman fails for containers in the host network but continues with the others.
            run("podman", "network", "reload", *(each.id for each in self._containers.running()))
            self._clear_cache()
            self._restore_switch(filled, instance)  # the bridge may be new
            if not self._missing_network_part(filled, instance):
                return lost
        self._root.write(failure_file, b"")
        return ""

    def _missing_network_part(self, filled: FilledAssignment, instance: PodmanContainer) -> str:
        """Return the name of the part of podman's network that the container has lost, or "".

        Another program on the DNS port is ignored: a reload would fail halfway and leave no network at all.
        """
        clients = podman_state.nat_clients(self._containers.details())
        if self._missing_nat is None:
            self._missing_nat = clients_without_rules(clients.values())
        lacks_rules = clients.get(instance.id) in self._missing_nat and mounts.has_mounts(instance.pid)
        if lacks_rules or self._prober.blocked_ports(filled.containers[instance.container].spec, instance):
            return "podman's rules in the firewall"
        silent = self._dns_failures().get(filled.id) is DnsFailure.SILENT
        return "podman's name server" if silent and podman_state.has_name_server() else ""

    def obstacles(self, node: str, running: Collection[FilledAssignment]) -> Iterator[Condition]:
        """Yield DNS failures, blocking firewalls and IPv6 failures.

        Only public and outbound traffic counts. Consumers report other blocked ports.
        """
        unresolved = sorted(self._dns_failures().keys() & {each.id for each in running})
        if unresolved:
            server, why = self.dns_lookups()[unresolved[0]].server, self._dns_failures()[unresolved[0]]
            message = (
                f"has containers that cannot resolve names, such as those of {unresolved[0]}: "
                f"{server}:53 {why}"
            )
            yield Condition(node, Reason.NAMES_UNRESOLVED, message)
        specs = [(each.id, one.spec) for each in running for one in each.containers.values()]
        bridged = [(id_, spec) for id_, spec in specs if not spec.in_host_network]
        public = sorted({id_ for id_, spec in bridged for port in spec.publish if port.reach == "public"})
        self.public, self.bridged = bool(public), bool(bridged)
        yield from firewall_drops(node, public) if bridged else ()
        yield from self._ipv6_failures(node, running)

    def _ipv6_failures(self, node: str, running: Collection[FilledAssignment]) -> Iterator[Condition]:
        assignments = {}
        for filled in running:
            for name, container in filled.containers.items():
                if container.spec.needs_ipv6 and (instance := self._containers.find_running(filled.id, name)):
                    assignments[instance.pid] = filled.id
        self.ipv6_pids = tuple(assignments)
        if failed := sorted({id_ for pid, id_ in assignments.items() if not receives_ipv6(pid)}):
            message = f"serves {', '.join(failed)} only over IPv4"
            yield Condition(node, Reason.IPV6_UNAVAILABLE, message)

    def dns_lookups(self) -> dict[str, Lookup]:
        return podman_state.dns_lookups(self._containers.running(), self._containers.details())

    def _dns_failures(self) -> Mapping[str, DnsFailure]:
        """Return the DNS failure of each assignment whose containers cannot resolve names."""
        if self._cached_dns_failures is None:
            lookups = self.dns_lookups()
            found = failed_lookups(lookups.values())
            self._cached_dns_failures = {id_: found[each] for id_, each in lookups.items() if each in found}
        return self._cached_dns_failures
