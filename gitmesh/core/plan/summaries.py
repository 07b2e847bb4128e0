"""Summarise what happens to each service that a commit changes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import StrEnum

from msgspec import Struct

from gitmesh.core.model.alerts import sends_alerts
from gitmesh.core.model.container_settings import settings_of, value_layers
from gitmesh.core.model.mesh import Mesh
from gitmesh.core.model.reference import Ref, Text
from gitmesh.core.model.route import has_options
from gitmesh.core.plan.consequences import (
    PausedNode,
    due_release_jobs,
    misses_release_point,
    newly_hosted,
    paused_nodes,
    takes_release_point,
)
from gitmesh.core.plan.requirement_values import chosen_asks, operator_facts
from gitmesh.core.plan.service_sides import ServiceSide, ServiceSides
from gitmesh.core.resolve.bindings import Binding
from gitmesh.core.resolve.checks.lead_only import duplicated_workers
from gitmesh.core.resolve.connection_limits import connection_limit
from gitmesh.core.resolve.fields import FieldReader


class ServiceChange(StrEnum):
    NEW = "new"
    CHANGED = "changed"
    MOVED = "moved"
    STOPPED = "stopped"
    RESUMED = "resumed"
    REMOVED = "removed"


class PublicSite(Struct, frozen=True):
    """A route's `url`, those of its aliases and redirects, and who may visit it."""

    url: str
    other_urls: tuple[str, ...] = ()
    sign_in: bool = False
    allow: tuple[str, ...] = ()


class ServiceSummary(Struct, frozen=True):
    """A service's `change`, its ID before a move or rename, and its `sites` afterwards or when removed.

    `texts` has its free-text values by key. They are not for display: if one looks like a credential, it must
    also be masked wherever the module has inserted it. `chosen` names the variables and limits that an
    operator sets, and `rotated` the secrets that get a new value. `public` has the texts that were declared
    public before this change.
    """

    id: str
    change: ServiceChange
    was: str = ""
    sites: tuple[PublicSite, ...] = ()
    texts: frozenset[tuple[str, str]] = frozenset()
    public: frozenset[str] = frozenset()
    chosen: frozenset[str] = frozenset()
    rotated: tuple[str, ...] = ()
    is_stopped: bool = False
    replicas: tuple[str, ...] = ()
    is_swap: bool = False
    """Whether the lead moves to a node that already runs a copy."""
    separate_volumes: tuple[str, ...] = ()
    shared_limits: tuple[str, ...] = ()
    """Like `separate_volumes`, the requirements to consider when the service gains a replica."""
    duplicated: tuple[str, ...] = ()
    """The workers that start to run on a further node."""
    release_jobs: tuple[str, ...] = ()
    takes_point: bool = False
    """Whether the `release_jobs` wait for a restore point."""
    misses_point: bool = False
    """Whether a release gets no restore point, although the service asks for one."""
    paused: tuple[PausedNode, ...] = ()
    hosted: tuple[str, ...] = ()
    """The requirements that start to use a hosted server."""
    is_watched: bool = False
    """Whether it sends alerts, and its replicas only report the loss of its node."""
    defaults: frozenset[str] = frozenset()
    """The settings of a new service that no operator has written."""
    reads: frozenset[tuple[str, str, str]] = frozenset()
    """The container, key and requirement of each variable whose unchanged definition reads a requirement."""


def summarise_service(sides: ServiceSides, rotated: Iterable[str], deployed: Mesh) -> ServiceSummary:
    present = [each for each in (sides.old, sides.new) if each is not None]
    facts = (fact for side in present for fact in operator_facts(side.reader, side.bindings))
    texts = {(each.key, each.value) for each in facts if each.is_text}
    change = _classify_change(sides)
    was = present[0].assignment.id if change is ServiceChange.MOVED else ""
    chosen = frozenset(each.key.name for each in settings_of(present[-1].reader.mesh, present[-1].assignment))
    old, new = sides.old, sides.new
    grows = new is not None and len(new.nodes) > (len(old.nodes) if old else 1)
    bindings = sorted(present[-1].bindings.items()) if grows else []
    return ServiceSummary(
        sides.id,
        change,
        was=was,
        sites=sites_of(present[-1]),
        texts=frozenset(texts),
        public=frozenset(text for side in present for text in _public_texts(side, deployed)),
        chosen=chosen,
        rotated=tuple(rotated),
        is_stopped=present[-1].spec.stopped,
        replicas=new.assignment.replicas if new else (),
        is_swap=bool(old and new and new.assignment.node in old.assignment.replicas),
        separate_volumes=tuple(name for name, each in bindings if each.contract.name == "volume"),
        shared_limits=tuple(name for name, each in bindings if connection_limit(each)),
        duplicated=_newly_duplicated(old, new, grows=grows),
        release_jobs=due_release_jobs(sides),
        takes_point=takes_release_point(sides),
        misses_point=misses_release_point(sides),
        paused=paused_nodes(sides),
        hosted=newly_hosted(sides),
        is_watched=new is not None and _is_watched(new),
        defaults=_default_settings(new) if new and not old else frozenset(),
        reads=frozenset(_variable_reads(old, new) if old and new else ()),
    )


def _default_settings(side: ServiceSide) -> frozenset[str]:
    written = {key for values, _, _ in value_layers(side.reader.mesh, side.assignment) for key in values}
    return frozenset(each.key for each in operator_facts(side.reader, side.bindings)) - written


def _variable_reads(old: ServiceSide, new: ServiceSide) -> Iterator[tuple[str, str, str]]:
    earlier, module = (side.reader.mesh.modules[side.assignment.module] for side in (old, new))
    before = {each.name: each for each in earlier.runs}
    for run in module.runs:
        if (was := before.get(run.name)) is None:
            continue
        conditional = {name for each in (was, run) for part in each.when.values() for name in part.env}
        for name, text in run.env.items():
            if isinstance(text, tuple) and text == was.env.get(name) and name not in conditional:
                references = (each for each in text if isinstance(each, Ref))
                yield from ((run.name, f"env {name}", each.requirement) for each in references)


def _public_texts(side: ServiceSide, deployed: Mesh) -> list[str]:
    """Return the texts that are already public. A new exception unmasks nothing in its own plan."""
    module = deployed.modules.get(side.assignment.source_module)
    return [text for name, text in side.public_values() if module and name in module.exceptions]


def _is_watched(side: ServiceSide) -> bool:
    mesh = side.reader.mesh
    return bool(side.assignment.replicas) and sends_alerts(mesh.modules[side.assignment.module])


def _newly_duplicated(old: ServiceSide | None, new: ServiceSide | None, *, grows: bool) -> tuple[str, ...]:
    def workers(side: ServiceSide | None) -> list[tuple[str, tuple[Text, ...]]]:
        """Return the names with their commands, since renumbering can give a scheduler a known name."""
        if side is None:
            return []
        module = side.reader.mesh.modules[side.assignment.module]
        duplicated = (module.containers[name] for name in duplicated_workers(module, side.assignment))
        return [(each.name, (*each.entrypoint, *each.command)) for each in duplicated]

    known = [] if grows else workers(old)
    return tuple(name for name, command in workers(new) if (name, command) not in known)


def _classify_change(sides: ServiceSides) -> ServiceChange:
    old, new = sides.old, sides.new
    if old is None or new is None:
        return ServiceChange.NEW if old is None else ServiceChange.REMOVED
    if old.assignment.id != new.assignment.id:
        return ServiceChange.MOVED
    if old.spec.stopped != new.spec.stopped:
        return ServiceChange.STOPPED if new.spec.stopped else ServiceChange.RESUMED
    return ServiceChange.CHANGED


def sites_of(side: ServiceSide) -> tuple[PublicSite, ...]:
    return tuple(filter(None, (site_of(side.reader, each) for each in side.bindings.values())))


def site_of(reader: FieldReader, binding: Binding) -> PublicSite | None:
    if binding.contract.name != "route" or "name" not in binding.contract.asks:
        return None
    options = chosen_asks(reader, binding) if has_options(binding.contract) else {}
    names = (reader.ask(binding, "name"), *options.get("aliases", ()), *options.get("redirects", ()))
    url, *others = (f"https://{name}{options.get('path', '')}" for name in names)
    return PublicSite(url, tuple(others), bool(options.get("sign-in")), tuple(options.get("allow", ())))
