"""Find the risks of changed keys with the tables in `key_rules`. A key that they lack is never harmless."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import product

from msgspec.structs import replace

from gitmesh.core.definition.literals import DOMAIN_SUFFIXES
from gitmesh.core.model.declaration import ContainerSpec, file_holes
from gitmesh.core.model.hosted import declared_server
from gitmesh.core.model.ids import module_of
from gitmesh.core.model.image_versions import confirmation_key
from gitmesh.core.model.mesh import Json, Mesh, Module
from gitmesh.core.plan import key_rules
from gitmesh.core.plan.compare import differing_keys
from gitmesh.core.plan.differences import MESH_NON_SETTINGS, settings_json
from gitmesh.core.plan.key_rules import UNWRITTEN, WHOLE, KeyRule, Rules, Table
from gitmesh.core.plan.review import predecessors
from gitmesh.core.plan.risks import PlanRisk, RiskKind
from gitmesh.core.plan.service_sides import ServiceSide, ServiceSides, secrets_in
from gitmesh.core.plan.summaries import sites_of
from gitmesh.core.resolve.connection_limits import connection_limit, limit_key
from gitmesh.core.resolve.resolver import Resolution

_Compared = tuple[str, Table, Json, Json]
"""A subject, its table, and its old and new settings. A new subject has None for the old ones."""
_Match = tuple[KeyRule, tuple[str, ...], Json, Json]
"""A rule that applies, the path of its key, and the key's old and new values."""
_LINT_EXCEPTION = re.compile(rf"/.*|[0-9.]+|[a-z0-9.-]+\.(?:{'|'.join(DOMAIN_SUFFIXES)})")
"""A path, an IP address or a domain, which only silences `catalogue lint`."""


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
                yield PlanRisk(
                    rule.kind,
                    path[-1] if rule.is_entry else subject,
                    detail,
                    rule.is_text,
                    reason=rule.reason,
                )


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
    for side, key in product((before, after), ("shared-secrets", "abandon")):
        side[key] = dict.fromkeys(side[key], True)  # each entry is the subject of its own risk
    if old.backup and new.backup and old.backup != new.backup:
        remaining = {*new.assignments, *map(module_of, new.assignments)}
        scheduled = remaining & {*old.backup.schedules, *new.backup.schedules}
        for backup in (before["backup"], after["backup"]):
            backup["schedules"] = {e: backup["schedules"].get(e, backup["schedule"]) for e in scheduled}
            backup["before-release"] = remaining.intersection(backup["before-release"])
            backup["exclude"] = dict.fromkeys(backup["exclude"], True)
    return before, after


def _changed_nodes(old: Mesh, new: Mesh, renamed: Mapping[str, str]) -> Iterator[_Compared]:
    before = {renamed.get(name, name): each for name, each in old.nodes.items()}
    stages = [e for e in old.rollout.labels if e in new.rollout.labels] if old.rollout and new.rollout else []
    for name, table, was, now in _changed_models(key_rules.NODE, before, new.nodes, ("name",)):
        for node in filter(None, (was, now)):
            node["rollout-label"] = next((each for each in stages if each in node["labels"]), None)
        yield name, table, was, now


def _changed_definitions(old: Resolution, new: Resolution) -> Iterator[_Compared]:
    """Yield the modules and contracts that are in use. One that starts to be used counts as new."""
    old_modules, new_modules = (
        {each.module: mesh.modules[each.module] for each in mesh.assignments.values()}
        for mesh in (old.mesh, new.mesh)
    )
    for name in old_modules.keys() & new_modules.keys():
        old_modules[name] = _with_new_names(old_modules[name], new_modules[name])
    old_contracts, new_contracts = (
        {each.contract.name: each.contract for each in side.bindings.values()} for side in (old, new)
    )
    yield from _changed_models(key_rules.MODULE, old_modules, new_modules, ("name", "texts", "sources"))
    yield from _changed_models(key_rules.CONTRACT, old_contracts, new_contracts, ("name",))


def _with_new_names(old: Module, new: Module) -> Module:
    """Return `old` with the names that its containers and requirements have in `new`."""
    renamed = {name: was for name, e in new.requires.items() if (was := old.requires.get(e.was or name))}
    containers = dict(predecessors(old.containers, new.containers))
    return replace(old, requires=renamed | dict(old.requires), containers=containers)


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
            before = each.old and _service_settings(each.old, predecessors(each.old.runs, each.new.runs))
            after = _service_settings(each.new, each.new.runs.items()) | {
                "moves-secrets": moves_secrets or None,
                "opened-files": each.old and ", ".join(sorted(set(_opened_files(each.old, each.new)))),
            }
            yield each.id, key_rules.SERVICE, before, after


def _opened_files(old: ServiceSide, new: ServiceSide) -> Iterator[str]:
    """Yield each file that others than its owner can read, and that gains a secret which they could not.

    A new secret counts only in a file that had none, since all secret files of some images are that open.
    """
    files = [(path, each) for run in old.spec.runs for path, each in run.files.items()]
    exposed = old.stable_names(
        secrets_in(hole for _, each in files if int(each.mode, 8) & 0o044 for hole in file_holes(each))
    )
    earlier, closed = dict(files), old.stable_names(old.secret_ids) - exposed
    added = [new.runs[name] for name in new.runs.keys() - dict(predecessors(old.runs, new.runs)).keys()]
    for run, path, file in (
        (each, *e) for each in new.spec.runs for e in each.files.items() if int(e[1].mode, 8) & 0o044
    ):
        was, gained = earlier.get(path), new.stable_names(secrets_in(file_holes(file))) - exposed
        is_stated = was and was.secret and was.mode != file.mode and run not in added  # as a wider mode
        if not is_stated and (gained & closed or (gained and was and not was.secret)):
            yield path


def _service_settings(side: ServiceSide, runs: Iterable[tuple[str, ContainerSpec]]) -> dict[str, Json]:
    """Return an assignment's keys, and the effects that its module, values and defaults decide together.

    Modes, limits and mounts are grouped by container or job. Those of the whole service have an empty name.
    """
    modes = {"": {name: each.mode for name, each in side.spec.directories.items()}}
    limits = {"": {limit_key(each): connection_limit(each) for each in side.bindings.values()}}
    writable = {}
    for name, run in runs:
        # Sorted, so that a writable mount overrides a read-only one of the same location.
        writable[name] = dict(sorted((each.location, not each.read_only) for each in run.mounts.values()))
        modes[name] = {path: each.mode for path, each in run.files.items() if each.secret}
        limits[name] = {f"limits.{e}": run.plain.get("limits", {}).get(e, 0) for e in ("memory", "cpus")}
    server = declared_server(side.spec)
    return settings_json(side.assignment, ("module",)) | {
        "public-site": any(not (each.sign_in or each.allow) for each in sites_of(side)),
        "plain-passwords": server is not None and server.plain_passwords,
        "modes": modes,
        "limits": limits,
        "writable": writable,
        "secret-lengths": {name: each.length for name, each in side.secrets.items()},
    }


def exception_risks(old: Mesh, new: Mesh, services: Iterable[ServiceSides]) -> Iterator[PlanRisk]:
    """Yield each added exception, even without a value, since a later plan would show that value.

    The confirmation of a current image's tag is part of an ordinary update.
    """
    public = {name for each in services if each.new for name, _ in each.new.public_values()}
    for name, module in new.defined_modules().items():
        before = old.modules.get(name)
        for key in module.exceptions.keys() - (before.exceptions if before else ()):
            is_confirmation = any(confirmation_key(each.image) == key for each in module.runs if each.image)
            if key in public or not (is_confirmation or _LINT_EXCEPTION.fullmatch(key)):
                yield PlanRisk(RiskKind.EXCEPTION_ADDED, name, key)
