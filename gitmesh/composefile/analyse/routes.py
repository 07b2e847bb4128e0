"""Decide which services get a route, and which routes start disabled."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from types import MappingProxyType

from msgspec.structs import replace

from gitmesh.composefile.analyse.addresses import Ingress, RouteTarget
from gitmesh.composefile.analyse.analysis import Analysis
from gitmesh.composefile.analyse.jobs import is_passing
from gitmesh.composefile.analyse.public_services import (
    PublicService,
    http_entry_points,
    is_web,
    public_parts,
    why_private,
)
from gitmesh.composefile.common.ledger import Ledger
from gitmesh.composefile.common.previous_import import entry_of, section
from gitmesh.composefile.common.services import IMAGE_NAME, image_of, is_store
from gitmesh.composefile.common.value import ComposeValue, blank_unset
from gitmesh.composefile.common.words import (
    is_worker,
)
from gitmesh.composefile.read.load import Project
from gitmesh.composefile.secrets.file_variables import FILED

_OFF = ("", "false", "no", "off", "0")


def find_routes(analysis: Analysis, ledger: Ledger) -> Analysis:
    """Return `analysis` with its ingress, public services and main route filled in."""
    parts = analysis.project.parts
    known = {
        name: port for name, value in parts.items() if (port := _known_port(analysis, value)) is not None
    }
    stores = {name for name, value in parts.items() if is_store(value) or name in analysis.servers}
    passing = {name for name in parts if is_passing(analysis, name)}
    # If no other service keeps running, the data store is the purpose of the project.
    stores = passing | (set(analysis.servers) if stores | passing >= set(parts) else stores)
    working = stores | {name for name in parts if is_worker(name)}
    used = {
        each for name, value in parts.items() if name not in working for each in _used(analysis, name, value)
    }
    ways = Ingress(parts, http_entry_points(parts, stores), analysis.hosts)
    found = public_parts(parts, stores, used, known, analysis.project.name, ways)
    if not found:
        return replace(analysis, ingress=ways)
    first = found[0]
    name = first.name or ways.name_of(first.part, first.port)
    is_whole = not any(each.is_syntax for each in analysis.project.problems)
    public, enabled = {}, _routed_before(analysis)
    for each in found:
        own = each.name or (name if each is first else None)
        why = why_private(parts[each.part], each.port, own)
        if not why and (
            not is_whole or (each.part not in enabled and _may_be_guarded(analysis.project, each.part))
        ):
            why = "settings that could not be read may have restricted access"
        if not (why or own) and is_store(parts[each.part]):
            why = "this data store may not require a login"
        public[each.part] = replace(each, name=own, private=why)
    _resolve_shared_names(public, enabled)
    for part, each in public.items():
        if part not in enabled and _has_open_setup(analysis, parts[part]):
            why = "the first visitor becomes the administrator until you complete the application's setup"
            public[part] = replace(each, private=", and ".join(filter(None, (each.private, why))))
    main_route = None
    # A disabled or omitted route cannot be referenced, so variables keep their old addresses.
    if not public[first.part].private and IMAGE_NAME.fullmatch(image_of(parts[first.part])):
        main_route = RouteTarget(ways, first.part, first.port, name or "")
        if name and "." in name and not first.name and all(each.host != name for each, _ in ways.plainly):
            how = (
                "if the name is wrong, add the label `caddy: NAME` with the correct name and import again "
                "with --yes"
            )
            why = (
                "the route's host name comes from an environment variable that may refer to another "
                f"server; {how}"
            )
            ledger.ask(parts[first.part].at, first.part, why)
    return replace(analysis, ingress=ways, public=MappingProxyType(public), main_route=main_route)


def _resolve_shared_names(public: dict[str, PublicService], enabled: Collection[str]) -> None:
    """Give each host name to one service, preferably one that served all of it to everybody."""
    owners: dict[str, str] = {}
    for each in sorted(public.values(), key=lambda each: (bool(each.private), each.part not in enabled)):
        if each.name and (owner := owners.setdefault(each.name.lower(), each.part)) != each.part:
            why = each.private or ("" if each.part in enabled else f"`{owner}` has the same host name")
            public[each.part] = replace(each, name_owner=owner, private=why)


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
        return variable in service.under(FILED) or any(
            blank_unset(each).lower() not in _OFF for each in values
        )

    return not facts.setup_variables or not all(map(is_set, facts.setup_variables))


def _routed_before(analysis: Analysis) -> set[str]:
    """Return the services whose route the last import enabled."""
    required = section(analysis.before, "requires").values()
    upstreams = {each.get("upstream") for each in required if not each.get("optional")}
    return {
        part
        for part, name in analysis.names.items()
        for port in entry_of(analysis.before, "containers", name).get("publish", ())
        if f"${{{port}:address}}" in upstreams
    }


def _may_be_guarded(project: Project, part: str) -> bool:
    """Return whether some proxy settings of a service may not have been read."""
    return "label_file" in project.parts[part].map or any(each.hides_settings for each in project.problems)


def _known_port(analysis: Analysis, value: ComposeValue) -> int | None:
    """Return the port that a service's image is known to use or exposes, or None."""
    facts, seen = analysis.facts(value), analysis.seen(value)
    if facts is not None and facts.port is not None:
        return facts.port
    ports = [] if seen is None else sorted(seen.ports, key=lambda port: (not is_web(port), port))
    return ports[0] if ports else None


def _used(analysis: Analysis, part: str, value: ComposeValue) -> Iterable[str]:
    """Yield the services that a service depends on or names in a URL."""
    yield from value.under("depends_on")
    for setting in value.under("environment").values():
        for host in analysis.hosts_in(setting.text):
            if analysis.service_by_host[host] != part and f"//{host}:" in setting.text:
                yield analysis.service_by_host[host]
