"""Decide which services get a route, and which routes start disabled."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from types import MappingProxyType

from msgspec.structs import replace

from gitmesh.composefile.analyse.addresses import Ingress, RouteTarget
from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.jobs import is_short_lived
from gitmesh.composefile.analyse.public_services import (
    PublicService,
    find_public_services,
    http_entry_points,
    may_be_http,
    why_private,
)
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import entry_of, section
from gitmesh.composefile.common.services import IMAGE_NAME, image_of, is_store
from gitmesh.composefile.common.value import ComposeValue, blank_unset
from gitmesh.composefile.read.host_names import HostKind
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.secrets.file_variables import FILE_VARIABLES_KEY
from gitmesh.credentials.words import is_worker

_OFF = ("", "false", "no", "off", "0")


def find_routes(analysis: Analysis, ledger: Ledger) -> Analysis:
    """Return `analysis` with its ingress, public services and main route filled in."""
    services = analysis.project.services
    known = {
        name: port for name, value in services.items() if (port := _known_port(analysis, value)) is not None
    }
    stores = {name for name, value in services.items() if is_store(value) or name in analysis.servers}
    short_lived = {name for name in services if is_short_lived(analysis, name)}
    # If no other service keeps running, the data store is the purpose of the project.
    stores = short_lived | (set(analysis.servers) if stores | short_lived >= set(services) else stores)
    working = stores | {name for name in services if is_worker(name)}
    used = {
        each
        for name, value in services.items()
        if name not in working
        for each in _used_services(analysis, name, value)
    }
    internal = [host for host, each in analysis.hosts.items() if each.kind is not HostKind.DERIVED_IN_DOMAIN]
    ingress = Ingress(services, http_entry_points(services, stores), internal)
    found = find_public_services(
        services, stores, used, known=known, project=analysis.project.name, ingress=ingress
    )
    if not found:
        return replace(analysis, ingress=ingress)
    first = found[0]
    name = first.name or ingress.host_of(first.service, first.port)
    fully_read = not any(each.is_syntax for each in analysis.project.problems)
    public, enabled = {}, _routed_before(analysis)
    for each in found:
        own = each.name or (name if each is first else None)
        why = why_private(services[each.service], each.port, own)
        if not why and (
            not fully_read
            or (each.service not in enabled and _may_be_guarded(analysis.project, each.service))
        ):
            why = "settings that could not be read may have restricted access"
        if not (why or own) and is_store(services[each.service]):
            why = "this data store may not require a login"
        public[each.service] = replace(each, name=own, why_private=why)
    _resolve_shared_names(public, enabled)
    for service, each in public.items():
        if service not in enabled and _has_open_setup(analysis, services[service]):
            why = "the first visitor becomes the administrator until you complete the application's setup"
            public[service] = replace(each, why_private=", and ".join(filter(None, (each.why_private, why))))
    main_route = None
    # A disabled or omitted route cannot be referenced, so variables keep their old addresses.
    if not public[first.service].why_private and IMAGE_NAME.fullmatch(image_of(services[first.service])):
        main_route = RouteTarget(ingress, first.service, first.port, name or "")
        if (
            name
            and "." in name
            and not first.name
            and all(each.host != name for each, _ in ingress.strictly_declared)
        ):
            how = (
                "if the name is wrong, add the label `caddy: NAME` with the correct name and import again "
                "with --yes"
            )
            why = (
                "the route's host name comes from an environment variable that may refer to another "
                f"server; {how}"
            )
            ledger.ask(services[first.service].at, first.service, why)
    return replace(analysis, ingress=ingress, public=MappingProxyType(public), main_route=main_route)


def _resolve_shared_names(public: dict[str, PublicService], enabled: Collection[str]) -> None:
    """Set `name_owner` on services that lose a shared host name, and make them private unless `enabled`."""
    owners: dict[str, str] = {}
    for each in sorted(
        public.values(), key=lambda each: (bool(each.why_private), each.service not in enabled)
    ):
        if each.name and (owner := owners.setdefault(each.name.lower(), each.service)) != each.service:
            why = each.why_private or ("" if each.service in enabled else f"`{owner}` has the same host name")
            public[each.service] = replace(each, name_owner=owner, why_private=why)


def _has_open_setup(analysis: Analysis, service: ComposeValue) -> bool:
    """Return whether any visitor could claim a new installation. An imported module starts without data,
    so this also applies to a service that is public today."""
    facts = analysis.facts(service)
    if facts is None or not facts.open_setup:
        return False

    def is_set(variable: str) -> bool:
        values = (
            service.text_at("environment", each) for each in (variable, facts.file_for(variable) or variable)
        )
        return variable in service.under(FILE_VARIABLES_KEY) or any(
            blank_unset(each).lower() not in _OFF for each in values
        )

    return not facts.setup_variables or not all(map(is_set, facts.setup_variables))


def _routed_before(analysis: Analysis) -> set[str]:
    """Return the services whose route the last import enabled."""
    required = section(analysis.before, "requires").values()
    upstreams = {each.get("upstream") for each in required if not each.get("optional")}
    return {
        service
        for service, name in analysis.names.items()
        for port in entry_of(analysis.before, "containers", name).get("publish", ())
        if f"${{{port}:address}}" in upstreams
    }


def _may_be_guarded(project: Project, service: str) -> bool:
    """Return whether some proxy settings of a service may not have been read."""
    return "label_file" in project.services[service].map or any(
        each.hides_settings for each in project.problems
    )


def _known_port(analysis: Analysis, value: ComposeValue) -> int | None:
    """Return the port that a service's image is known to use or exposes, or None."""
    facts, seen = analysis.facts(value), analysis.remote_image(value)
    if facts is not None and facts.port is not None:
        return facts.port
    ports = [] if seen is None else sorted(seen.ports, key=lambda port: (not may_be_http(port), port))
    return ports[0] if ports else None


def _used_services(analysis: Analysis, service: str, value: ComposeValue) -> Iterable[str]:
    """Yield the services that a service depends on or names in a URL."""
    yield from value.under("depends_on")
    for setting in value.under("environment").values():
        for host in analysis.hosts_in(setting.text):
            if analysis.hosts[host].service != service and f"//{host}:" in setting.text:
                yield analysis.hosts[host].service
