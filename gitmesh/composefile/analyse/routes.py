"""Decide which services get a route, and which routes start disabled."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from gitmesh.composefile.analyse.addresses import Ingress, RouteTarget
from gitmesh.composefile.analyse.analysis import (
    IMAGE_NAME,
    ImportContext,
    image_of,
    is_store,
)
from gitmesh.composefile.analyse.jobs import is_passing
from gitmesh.composefile.analyse.public_services import (
    PublicService,
    http_entry_points,
    is_web,
    public_parts,
    why_private,
)
from gitmesh.composefile.common.previous_import import entry_of, section
from gitmesh.composefile.common.value import ComposeValue, blank_unset
from gitmesh.composefile.common.words import (
    is_worker,
)
from gitmesh.composefile.emit.variables import (
    FILED,
)
from gitmesh.composefile.read.load import Project

_OFF = ("", "false", "no", "off", "0")


def find_routes(context: ImportContext) -> dict[str, PublicService]:
    """Return the services that get a route, and record the main route in `context`."""
    parts = context.project.parts
    known = {name: port for name, value in parts.items() if (port := _known_port(context, value)) is not None}
    stores = {name for name, value in parts.items() if is_store(value) or name in context.servers}
    passing = {name for name in parts if is_passing(context, name)}
    # Where nothing else runs on, a store is what the project is there for.
    stores = passing | (set(context.servers) if stores | passing >= set(parts) else stores)
    working = stores | {name for name in parts if is_worker(name)}
    used = {
        each for name, value in parts.items() if name not in working for each in _used(context, name, value)
    }
    ways = context.ways = Ingress(parts, http_entry_points(parts, stores), context.hosts)
    found = public_parts(parts, stores, used, known, context.project.name, ways)
    if not found:
        return {}
    first = found[0]
    name = first.name or ways.name_of(first.part, first.port)
    is_whole = not any(each.is_syntax for each in context.project.problems)
    public, enabled = {}, _routed_before(context)
    for each in found:
        own = each.name or (name if each is first else None)
        why = why_private(parts[each.part], each.port, own)
        if not why and (
            not is_whole or (each.part not in enabled and _may_be_guarded(context.project, each.part))
        ):
            why = "settings that could not be read may have restricted access"
        if not (why or own) and is_store(parts[each.part]):
            why = "this data store may not require a login"
        public[each.part] = replace(each, name=own, private=why)
    _resolve_shared_names(public, enabled)
    for part, each in public.items():
        if part not in enabled and _has_open_setup(context, parts[part]):
            why = "the first visitor becomes the administrator until you complete the application's setup"
            public[part] = replace(each, private=", and ".join(filter(None, (each.private, why))))
    # Nothing may read the name of a route that is off or left out, so variables keep the one that they have.
    if not public[first.part].private and IMAGE_NAME.fullmatch(image_of(parts[first.part])):
        context.routed = RouteTarget(ways, first.part, first.port, name or "")
        if name and "." in name and not first.name and all(each.host != name for each, _ in ways.plainly):
            how = (
                "if the name is wrong, add the label `caddy: NAME` with the correct name and import again "
                "with --yes"
            )
            why = (
                "the route's host name comes from an environment variable that may refer to another "
                f"server; {how}"
            )
            context.account.ask(parts[first.part].at, first.part, why)
    return public


def _resolve_shared_names(public: dict[str, PublicService], enabled: Collection[str]) -> None:
    """Give each host name to one service, preferably one that served all of it to everybody."""
    owners: dict[str, str] = {}
    for each in sorted(public.values(), key=lambda each: (bool(each.private), each.part not in enabled)):
        if each.name and (owner := owners.setdefault(each.name.lower(), each.part)) != each.part:
            why = each.private or ("" if each.part in enabled else f"`{owner}` has the same host name")
            public[each.part] = replace(each, name_owner=owner, private=why)


def _has_open_setup(context: ImportContext, service: ComposeValue) -> bool:
    """Return whether any visitor could claim a new installation. An imported module starts without data,
    so this also applies to a service that is public today."""
    facts = context.facts(service)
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


def _routed_before(context: ImportContext) -> set[str]:
    """Return the services whose route the last import enabled."""
    required = section(context.before, "requires").values()
    upstreams = {each.get("upstream") for each in required if not each.get("optional")}
    return {
        part
        for part, name in context.names.items()
        for port in entry_of(context.before, "containers", name).get("publish", ())
        if f"${{{port}:address}}" in upstreams
    }


def _may_be_guarded(project: Project, part: str) -> bool:
    """Return whether some proxy settings of a service may not have been read."""
    return "label_file" in project.parts[part].map or any(each.hides_settings for each in project.problems)


def _known_port(context: ImportContext, value: ComposeValue) -> int | None:
    """The port that its image is known, or says, to answer at."""
    facts, seen = context.facts(value), context.seen(value)
    if facts is not None and facts.port is not None:
        return facts.port
    ports = [] if seen is None else sorted(seen.ports, key=lambda port: (not is_web(port), port))
    return ports[0] if ports else None


def _used(context: ImportContext, part: str, value: ComposeValue) -> Iterable[str]:
    """The services that this one waits for or names."""
    yield from value.under("depends_on")
    for setting in value.under("environment").values():
        for host in context.hosts.keys_in(setting.text):
            if context.service_at[host] != part and f"//{host}:" in setting.text:
                yield context.service_at[host]
