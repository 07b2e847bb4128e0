"""The read-only analysis of a project."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from types import MappingProxyType

from msgspec import Struct

from gitmesh.composefile.analyse.addresses import Ingress, RouteTarget
from gitmesh.composefile.analyse.public_services import PublicService
from gitmesh.composefile.analyse.servers import Server
from gitmesh.composefile.common.grouping import group_by_key
from gitmesh.composefile.common.image_defaults import declared_env
from gitmesh.composefile.common.services import container_names, image_of
from gitmesh.composefile.common.substrings import SubstringDict
from gitmesh.composefile.common.value import ComposeValue, command_words, scalars
from gitmesh.composefile.read.host_names import HostKind, HostName, host_names
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.read.mount_index import MountIndex, ServiceMount, index_mounts
from gitmesh.composefile.read.mounted_texts import mounted_texts
from gitmesh.core.model.image_versions import repository
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.model.reference import Text
from gitmesh.images import ImageFacts, facts_of
from gitmesh.images.registry import Images, RemoteImage

_NAME = re.compile(r"(?:(?<!\S)-h)?([\w-]+(?:\.[\w-]+)*)")
"""A possible host name, which may be attached to the option `-h`."""


class Analysis(Struct, frozen=True, kw_only=True):
    """The facts and decisions about a project from which its module is built.

    `index_project` collects the facts. The fields with defaults are decisions, which the later steps of
    `analyse_project` add to a copy. Mappings are keyed by service name unless stated otherwise.
    """

    project: Project
    images: Images
    image_errors: Mapping[str, str]
    """The reason why each image that is missing from `images` could not be looked up."""
    before: Json
    """The module drafted by the previous import, or None."""
    domain: str | None
    timezone: str
    names: Mapping[str, str]
    """The name of each service's container or job."""
    position: Mapping[str, int]
    hosts: Mapping[str, HostName]
    """The host names that services can use for each other."""
    used_hosts: frozenset[str]
    """The keys of `hosts` that occur in a variable, command or mounted file."""
    hosts_in: Callable[[str], list[str]]
    """A search for the keys of `hosts` that occur in a text."""
    hosts_by_service: Mapping[str, Sequence[str]]
    dependents: Mapping[str, Sequence[ComposeValue]]
    """The `depends_on` entries that refer to each service."""
    possible_clients: Mapping[str, Sequence[str]]
    """The other services whose settings contain a host name of each service, in file order. This substring
    match only narrows the search; callers apply their exact pattern."""
    mounts: MountIndex

    servers: Mapping[str, Server] = MappingProxyType({})
    """The services that a provider of the mesh replaces."""
    wired: Mapping[str, Mapping[str, Text]] = MappingProxyType({})
    """Each service's environment variables that now refer to one of those providers."""
    ingress: Ingress = Ingress({}, (), ())
    public: Mapping[str, PublicService] = MappingProxyType({})
    """The services that get a route."""
    main_route: RouteTarget | None = None
    """The target of the route `web`, if environment variables may refer to that route."""
    run_once: tuple[str, ...] = ()
    """The services that become jobs."""

    def facts(self, service: ComposeValue) -> ImageFacts | None:
        """Return the built-in facts about a service's image, or None."""
        image = image_of(service)
        return facts_of(repository(image)) if image else None

    def contract(self, service: ComposeValue) -> str | None:
        """Return the contract that a service's image implements, or None if it is not a known server."""
        facts = self.facts(service)
        return None if facts is None else facts.contract

    def remote_image(self, service: ComposeValue) -> RemoteImage | None:
        """Return the registry's data for a service's image, or None."""
        return self.images.get(image_of(service))

    def image_config(self, service: ComposeValue) -> Mapping[str, Json]:
        """Return the configuration of a service's image, or {} if the lookup failed."""
        seen = self.remote_image(service)
        return {} if seen is None else seen.config

    def image_env(self, service: ComposeValue) -> dict[str, str]:
        return declared_env(self.image_config(service))

    def mounted(self, service: str) -> Sequence[ServiceMount]:
        """Return a service's volumes and devices."""
        return self.mounts.by_service.get(service, ())

    def mounted_texts(self, service: str) -> Iterator[tuple[str, str]]:
        """Yield the container path and the text of each small file that a service mounts."""
        return mounted_texts(self.project, service, self.mounted(service))

    def hosts_of(self, service: str) -> Sequence[str]:
        """Return all host names of a service under Compose."""
        return self.hosts_by_service[service]

    def aliases_of(self, service: str) -> list[str]:
        """Return a service's host names other than its container name and unused derived names."""
        return [
            host
            for host in self.hosts_of(service)
            if host != self.names[service]
            and (self.hosts[host].kind is HostKind.WRITTEN or host in self.used_hosts)
        ]

    def container_for(self, host: str) -> str:
        """Return the name of the container that replaces `host`."""
        return self.names[self.hosts[host].service]


def index_project(
    project: Project, mesh: Mesh, images: Images, image_errors: Mapping[str, str], before: Json
) -> Analysis:
    """Return an analysis that has the facts about `project` and no decisions yet."""
    names = container_names(project.services)
    hosts = SubstringDict(host_names(project).items())
    mounts = index_mounts(project)
    clients = group_by_key(
        (server, service)
        for service, value in project.services.items()
        for server in {
            hosts[host].service for host in hosts.keys_in("\n".join(each.text for each in scalars(value)))
        }
        if server != service
    )
    return Analysis(
        project=project,
        images=images,
        image_errors=image_errors,
        before=before,
        domain=mesh.domain,
        timezone=mesh.timezone,
        names=MappingProxyType(names),
        position=MappingProxyType({service: index for index, service in enumerate(names)}),
        hosts=MappingProxyType(hosts),
        used_hosts=frozenset(_names_in_settings(project, mounts)).intersection(hosts),
        hosts_in=hosts.keys_in,
        hosts_by_service=group_by_key((each.service, host) for host, each in hosts.items()),
        dependents=group_by_key(
            each for value in project.services.values() for each in value.under("depends_on").items()
        ),
        possible_clients=MappingProxyType({service: clients.get(service, ()) for service in names}),
        mounts=mounts,
    )


def _names_in_settings(project: Project, mounts: MountIndex) -> Iterator[str]:
    """Yield every possible host name in the services' variables, commands and mounted files."""
    for service, value in project.services.items():
        for setting in command_words(value, "environment", "healthcheck"):
            yield from _NAME.findall(setting.text)
        for _, text in mounted_texts(project, service, mounts.by_service.get(service, ())):
            yield from _NAME.findall(text)
