"""The host names by which a project's containers reach each other under Docker. Pure.

Docker resolves a container's name, aliases and host name, each also as NAME.NETWORK. Compose adds the
service's name as an alias, and names containers PROJECT-SERVICE-N (PROJECT_SERVICE_N before version 2).
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from enum import Enum, auto

from msgspec import Struct

from gitmesh.composefile.common.grouping import group_by_key
from gitmesh.composefile.common.value import ComposeValue
from gitmesh.composefile.read.load import Project

_MAX_REPLICAS = 100
_DOMAIN = re.compile(r"(?:.+\.[a-z]{2,}|com|org|io|lan|local|localhost|home)(?<!\.internal)")
"""A suffix that DNS servers other than Docker's may also know."""


class HostKind(Enum):
    """The origin of a host name, which decides how freely it may be rewritten."""

    WRITTEN = auto()
    """The files spell it out, so an image or a stored setting may use it too."""
    DERIVED = auto()
    """Compose or Docker derives it, and only the project's containers can resolve it."""
    DERIVED_IN_DOMAIN = auto()
    """It is derived, but could also be a public address."""


class HostName(Struct, frozen=True):
    """The meaning of a host name. `others` are further services that answer to it."""

    service: str
    kind: HostKind
    others: tuple[str, ...] = ()


def host_names(project: Project) -> dict[str, HostName]:
    """Return every host name of the project's services. A service's own name wins over another's alias."""
    links = (each.partition(":") for value in project.services.values() for each in value.under("links"))
    linked = group_by_key((service, alias) for service, _, alias in links if alias)
    claims = [(service, HostName(service, HostKind.WRITTEN)) for service in project.services]
    for service, value in project.services.items():
        names = _short_names(project.name, service, value, linked.get(service, ()))
        qualified = _qualified_names(project, value, names)
        claims += [(host, HostName(service, kind)) for host, kind in (*names.items(), *qualified)]
    return {host: _merge_claims(each) for host, each in group_by_key(claims).items()}


def _merge_claims(claims: tuple[HostName, ...]) -> HostName:
    first, *others = dict.fromkeys(each.service for each in claims)
    return HostName(first, claims[0].kind, tuple(others))


def _short_names(
    project: str, service: str, value: ComposeValue, links: tuple[str, ...]
) -> dict[str, HostKind]:
    """Return a service's names without a network or domain."""
    container = value.text_at("container_name")
    aliases = [
        each.text for network in value.under("networks").values() for each in network.items_at("aliases")
    ]
    written = filter(None, (service, container, value.text_at("hostname"), *aliases, *links))
    # Running containers, and files that pin the default, spell out the name that Compose generated.
    generated = re.compile(rf"(?:.*[-_])?{re.escape(service)}[-_][0-9]+")
    names = {each: HostKind.DERIVED if generated.fullmatch(each) else HostKind.WRITTEN for each in written}
    if container:
        return names
    for number in range(1, _count_replicas(value) + 1):
        names[f"{project}-{service}-{number}"] = HostKind.DERIVED
        names[f"{project}_{service}_{number}"] = HostKind.DERIVED
    return names


def _count_replicas(service: ComposeValue) -> int:
    count = service.text_at("scale") or service.text_at("deploy", "replicas")
    return min(int(count), _MAX_REPLICAS) if re.fullmatch("[1-9][0-9]{0,8}", count) else 1


def _qualified_names(
    project: Project, service: ComposeValue, names: Mapping[str, HostKind]
) -> Iterator[tuple[str, HostKind]]:
    """Yield each of a service's `names` in each of its networks, and its host name in its domain."""
    networks = [_network_name(project, key) for key in service.under("networks") or ("default",)]
    pairs = [(name, network) for network in networks for name in names]
    pairs.append((service.text_at("hostname"), service.text_at("domainname")))
    for name, suffix in filter(all, pairs):
        yield (
            f"{name}.{suffix}",
            HostKind.DERIVED_IN_DOMAIN if _DOMAIN.fullmatch(suffix) else HostKind.DERIVED,
        )


def _network_name(project: Project, key: str) -> str:
    """Return Docker's name for the network that the files call `key`."""
    default = f"{project.name}_{key}"
    network = project.sections.get("networks", {}).get(key)
    if network is None:
        return default
    is_external = network.text_at("external").lower() == "true"
    return network.text_at("name") or network.text_at("external", "name") or (key if is_external else default)
