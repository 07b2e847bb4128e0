"""Find the risks of changed keys with the tables in `key_rules`. A key that they lack is never harmless."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from gitmesh.core.model.hosted import declared_server
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.mesh import Json, Mesh
from gitmesh.core.plan import key_rules
from gitmesh.core.plan.compare import differing_keys
from gitmesh.core.plan.differences import MESH_NON_SETTINGS, settings_json
from gitmesh.core.plan.key_rules import UNWRITTEN, WHOLE, KeyRule, Rules, Table
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.plan.service_sides import ServiceSide, ServiceSides
from gitmesh.core.plan.summaries import sites_of
from gitmesh.core.resolve.connection_limits import connection_limit, limit_key
from gitmesh.core.resolve.resolver import Resolution

_Compared = tuple[str, Table, Json, Json]
"""A subject, its table, and its old and new settings. A new subject has None for the old ones."""
_Match = tuple[KeyRule, tuple[str, ...], Json, Json]
"""A rule that applies, the path of its key, and the key's old and new values."""


def key_risks(
    old: Resolution,
    new: Resolution,
    services: Iterable[ServiceSides],
    renamed: Mapping[str, str],
    stated: Sequence[PlanRisk],
) -> Iterator[PlanRisk]:
    """Yield the risks of all changed keys, except those that the `stated` risks already cover."""
    compared = (
        (new.mesh.name, key_rules.MESH, *_mesh_settings(old.mesh, new.mesh)),
        *_changed_nodes(old.mesh, new.mesh, renamed),
        *_changed_services(services, renamed),
        *_changed_definitions(old, new),
    )
    for subject, table, before, after in compared:
        for rule, path, was, now in _matching_rules(table, (), before, after):
            covering = (each for each in stated if each.kind in rule.unless)
            if not any(table is key_rules.MESH or _concerns(each, subject) for each in covering):
                detail = rule.detail.format(key=".".join(path), name=path[-1], old=was, new=now)
                yield PlanRisk(rule.kind, subject, detail, rule.is_text, reason=rule.reason)


def _concerns(risk: PlanRisk, subject: str) -> bool:
    owner = re.split("[. ]", risk.subject)[0]
    return subject in (owner, module_of(owner))


def _matching_rules(
    entry: Rules | Table | None, path: tuple[str, ...], old: Json, new: Json, *, is_edit: bool = True
) -> Iterator[_Match]:
    """Yield the rules of `entry` that apply. Inside an added or removed section, only unknown keys count."""
    if entry is None:
        yield KeyRule(RiskKind.KEY_UNJUDGED), path, old, new
    elif isinstance(entry, tuple):
        yield from ((e, path, old, new) for e in entry if is_edit and e.direction and e.direction(old, new))
    else:
        yield from _matching_rules(entry.get(WHOLE, ()), path, old, new, is_edit=is_edit)
        before, after = (each if isinstance(each, dict) else {} for each in (old, new))
        is_edit = is_edit and old is not None and new is not None
        for name in differing_keys(before, after):
            inner = path if path and name in UNWRITTEN and name in entry else (*path, name)
            below = entry.get(name, entry.get("*"))
            yield from _matching_rules(below, inner, before.get(name), after.get(name), is_edit=is_edit)


def _mesh_settings(old: Mesh, new: Mesh) -> tuple[Json, Json]:
    """Return both meshes' settings, with the backup settings of exactly the services that remain."""
    before, after = (settings_json(each, MESH_NON_SETTINGS) for each in (old, new))
    if old.backup and new.backup and old.backup != new.backup:
        remaining = {*new.assignments, *map(module_of, new.assignments)}
        scheduled = remaining & {*old.backup.schedules, *new.backup.schedules}
        for backup in (before["backup"], after["backup"]):
            backup["schedules"] = {e: backup["schedules"].get(e, backup["schedule"]) for e in scheduled}
            backup["before-release"] = remaining.intersection(backup["before-release"])
    return before, after


def _changed_nodes(old: Mesh, new: Mesh, renamed: Mapping[str, str]) -> Iterator[_Compared]:
    before = {renamed.get(name, name): each for name, each in old.nodes.items()}
    return _changed_models(key_rules.NODE, before, new.nodes, ("name",))


def _changed_definitions(old: Resolution, new: Resolution) -> Iterator[_Compared]:
    """Yield the modules and contracts that are in use. One that starts to be used counts as new."""
    old_modules, new_modules = (
        {each.module: mesh.modules[each.module] for each in mesh.assignments.values()}
        for mesh in (old.mesh, new.mesh)
    )
    old_contracts, new_contracts = (
        {each.contract.name: each.contract for each in side.bindings.values()} for side in (old, new)
    )
    yield from _changed_models(key_rules.MODULE, old_modules, new_modules, ("name", "texts", "sources"))
    yield from _changed_models(key_rules.CONTRACT, old_contracts, new_contracts, ("name",))


def _changed_models(
    table: Table, old: Mapping[str, Json], new: Mapping[str, Json], without: Collection[str]
) -> Iterator[_Compared]:
    for name in new.keys() & differing_keys(old, new):
        before = settings_json(old[name], without) if name in old else None
        yield name, table, before, settings_json(new[name], without)


def _changed_services(services: Iterable[ServiceSides], renamed: Mapping[str, str]) -> Iterator[_Compared]:
    for each in services:
        if each.new:
            # A copy's node already has the secrets, and an added copy is a risk of its own.
            known = {renamed.get(node, node) for node in each.old.nodes} if each.old else set()
            moves_secrets = bool(each.new.secrets) and each.new.assignment.node not in known
            after = _service_settings(each.new) | {"moves-secrets": moves_secrets or None}
            yield each.id, key_rules.SERVICE, each.old and _service_settings(each.old), after


def _service_settings(side: ServiceSide) -> dict[str, Json]:
    """Return an assignment's keys, and the effects that its module, values and defaults decide together.

    Modes and limits are grouped by container or job. Those of the whole service have an empty name.
    """
    modes = {"": {name: each.mode for name, each in side.spec.directories.items()}}
    limits = {"": {limit_key(each): connection_limit(each) for each in side.bindings.values()}}
    for name, run in side.runs.items():
        modes[name] = {path: each.mode for path, each in run.files.items() if each.secret}
        limits[name] = {f"limits.{e}": run.plain.get("limits", {}).get(e, 0) for e in ("memory", "cpus")}
    server = declared_server(side.spec)
    return settings_json(side.assignment, ("module",)) | {
        "public-site": any(not (each.sign_in or each.allow) for each in sites_of(side)),
        "plain-passwords": server is not None and server.plain_passwords,
        "modes": modes,
        "limits": limits,
    }


def exception_risks(old: Mesh, new: Mesh, services: Iterable[ServiceSides]) -> Iterator[PlanRisk]:
    """Yield each added exception, even without a value, since a later plan would show that value.

    A new module may list domains and paths, which only silence `catalogue lint`.
    """
    public = {name for each in services if each.new for name, _ in each.new.public_values()}
    for name, module in new.defined_modules().items():
        before = old.modules.get(name)
        for key in module.exceptions.keys() - (before.exceptions if before else ()):
            if before or key in public or not re.search("[./]", key):
                yield PlanRisk(RiskKind.EXCEPTION_ADDED, name, key)
