"""Compare two meshes value by value, so that a key appears in a plan without any special code (G2).

Each model is compared whole. A field is left out only if another part of the plan shows its effect, and each
such field is named here. `tests/core/plan/test_every_key.py` checks the result against the schemas.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import StrEnum

from msgspec import Struct
from msgspec.structs import asdict, replace

from gitmesh.core.model.declaration import AssignmentSpec, ProvisionSpec
from gitmesh.core.model.edge_peers import EDGE_PEERS
from gitmesh.core.model.hosted import HOSTED
from gitmesh.core.model.http_service import HTTP_SERVICE
from gitmesh.core.model.literal_text import label_false_references
from gitmesh.core.model.mesh import Assignment, Field, FieldName, Json, Mesh, Module, Node
from gitmesh.core.model.reference import Ref
from gitmesh.core.model.refusal import NOWHERE, At
from gitmesh.core.plan.certificates import short_digest
from gitmesh.core.plan.compare import differing_keys
from gitmesh.core.plan.facts import IMAGE_DEFAULT, Fact, assignment_facts, leaf_facts
from gitmesh.core.plan.requirement_values import format_age, is_plain_value, requirement_facts
from gitmesh.core.plan.service_sides import ServiceSide, ServiceSides
from gitmesh.core.resolve.connection_limits import connection_limit, initial_limit, limit_key
from gitmesh.core.resolve.resolver import Resolution

_MESH_TABLES = ("nodes", "assignments", "modules", "contracts", "values", "overrides")
"""Compared entry by entry. Values and overrides appear in the services that they affect."""
_MESH_HIDDEN = ("handed", "dropped-in", "broken", "written-domain")
"""The digests of supplied secrets, whose steps show a change (C10), and the loader's own notes."""
MESH_NON_SETTINGS = (*_MESH_TABLES, *_MESH_HIDDEN)
_DECLARED_BY_ASSIGNMENT = ("module", "node", "values", "images")
_DECLARED_BY_CONTAINER = (
    "image", "entrypoint", "command", "env", "env-file", "files", "mounts", "publish", "health", "hostname",
    "user", "reads-as", "plain", "when", "written",
)  # fmt: skip
"""These keys of a module or assignment appear with their values in the services' declarations."""
_KEYS_IN_FILES = {
    "name": "mesh", "branch": "deploy.branch", "allow-drop": "allow.drop", "first": "ports.from",
    "last": "ports.to", "reserved": "ports.reserved", "endpoint": "wireguard.endpoint",
    "instance-of": "module", "overview-free-text": "overview.free-text",
}  # fmt: skip
"""The keys of the files, for those fields of a mesh, node or assignment that have another name."""
_FREE_TEXT = ("origin", "mailbox", "notify", "forge.url", "backup.url", "pause.reason")
"""The schemas restrict all other settings of a mesh, node or assignment to names, addresses and paths."""

_UNLIMITED = "unlimited"


class Scope(StrEnum):
    SERVICE = "service"
    MESH = "mesh"
    TRUST = "trust"
    NODE = "node"
    MODULE = "module"
    CONTRACT = "contract"


class Difference(Struct, frozen=True):
    """A `key` whose value differs in the `parts` of a `subject`. None means that it has no value.

    The values are not masked yet. `is_text` marks free text, which may contain a credential.
    """

    scope: Scope
    subject: str
    key: str
    old: str | None
    new: str | None
    parts: tuple[str, ...] = ()
    is_text: bool = True


def find_differences(
    old: Resolution, new: Resolution, services: Iterable[ServiceSides], renamed: Mapping[str, str]
) -> tuple[Difference, ...]:
    """Return the differences of the services, the mesh's settings, the nodes and the definitions."""
    found: list[Difference] = []
    for each in services:
        found += _service_differences(each)
        found += _limit_differences(each, new)
    found += _compare(Scope.MESH, new.mesh.name, _mesh_facts(old), _mesh_facts(new))
    found += _node_differences(old.mesh, new.mesh, renamed)
    found += _definition_differences(old.mesh, new.mesh)
    return tuple(found)


def _compare(scope: Scope, subject: str, old: Iterable[Fact], new: Iterable[Fact]) -> Iterator[Difference]:
    """Yield the differing facts. Parts that change alike, such as a container and its jobs, are merged."""
    before, after = ({(each.part, each.key, each.title): each for each in facts} for facts in (old, new))
    parts: dict[Difference, list[str]] = {}
    for place in {**after, **before}:
        (part, key, _), sides = place, (before.get(place), after.get(place))
        was, now = (None if each is None or each.value == IMAGE_DEFAULT else each.value for each in sides)
        if was != now:
            is_text = any(each.is_text and not is_plain_value(each.value) for each in sides if each)
            parts.setdefault(Difference(scope, subject, key, was, now, is_text=is_text), []).append(part)
    for difference, names in parts.items():
        yield replace(difference, parts=tuple(filter(None, names)))


def _service_differences(sides: ServiceSides) -> Iterator[Difference]:
    """Yield all values of a new service, the changed ones of an existing service, and none if removed."""
    old, new = sides.old, sides.new
    if new is None:
        return
    before: list[Fact] = []
    after = [
        *requirement_facts(new.reader, new.bindings),
        *_settings_facts(new.assignment, _DECLARED_BY_ASSIGNMENT),
    ]
    if old is not None:
        before += [
            *requirement_facts(old.reader, old.bindings),
            *_settings_facts(old.assignment, _DECLARED_BY_ASSIGNMENT),
        ]
    if old is None or old.spec != new.spec:
        before += _declared_facts(old.spec) if old else ()
        after += _declared_facts(new.spec)
    lasting = old.secrets.keys() & new.secrets.keys() if old else ()
    before += _secret_facts(old, lasting) if old else ()
    after += _secret_facts(new, lasting)
    if old is not None and old.assignment.id != sides.id:  # its secrets move with it
        was, unchanged = old.assignment.id, set(after)  # a supplied secret keeps its name
        before = [e if e in unchanged else replace(e, value=e.value.replace(was, sides.id)) for e in before]
    if old is None:  # the defaults of a new assignment are not worth reading
        defaults = {*_settings_facts(Assignment("", "", NOWHERE), ())}
        after = [each for each in after if each not in defaults]
        if public := sorted({name for name, _ in new.public_values()}):  # a new module has no differences
            after.append(Fact("settings", "", "declared public", ", ".join(public), is_text=False))
    yield from _compare(Scope.SERVICE, sides.id, before, after)


def _limit_differences(sides: ServiceSides, new: Resolution) -> Iterator[Difference]:
    """Yield the changed connection limits. A new service that lacks one shows the value to add."""
    for name, binding in sides.new.bindings.items() if sides.new else ():
        earlier = sides.old.bindings.get(name) if sides.old else None
        key, was, now = (
            limit_key(binding),
            connection_limit(earlier) if earlier else 0,
            connection_limit(binding),
        )
        if was != now:
            values = (str(was or _UNLIMITED) if earlier else None, str(now or _UNLIMITED))
            yield Difference(Scope.SERVICE, sides.id, key, *values, is_text=False)
        elif sides.old is None and (usual := initial_limit(new.mesh, binding)):
            advice = f"{_UNLIMITED} (to limit it: gitmesh set {sides.id} {key}={usual})"
            yield Difference(Scope.SERVICE, sides.id, key, None, advice, is_text=False)


def _declared_facts(spec: AssignmentSpec) -> Iterator[Fact]:
    """Yield a declaration's facts, without the paths, consumers, names and moves that are shown elsewhere."""
    provides = {contract: _own_provision(each) for contract, each in spec.provides.items()}
    provides.pop(HTTP_SERVICE, None)  # it appears with the first caller
    directories = {
        name: replace(each, moving=None, moved=False, earlier=None, came=None, unconfirmed=(), left=None)
        for name, each in spec.directories.items()
    }
    own = replace(
        spec, provides=provides, connects=(), guards=(), hosts={}, health_hosts={}, bring={}, stamps={},
        ran_as=(), directories=directories,
    )  # fmt: skip
    set_by_assignment = {("", key) for key in ("as", "stopped", "outbound", "disposable", "lead-only")}
    facts = (each for each in assignment_facts(own) if (each.part, each.key) not in set_by_assignment)
    return (_without_authorities(e, spec) for e in facts if (e.key, e.value) != ("container", "null"))


def _own_provision(provision: ProvisionSpec) -> ProvisionSpec:
    """Drop the consumers, and what only repeats a hosted server's values or an edge's `replicas`."""
    if HOSTED in provision.options:
        provision = replace(provision, address=None, port=None, login=None)
    options = {key: each for key, each in provision.options.items() if key not in (HOSTED, EDGE_PEERS)}
    return replace(provision, consumers=(), accounts=None, left={}, purged={}, options=options)


def _without_authorities(fact: Fact, spec: AssignmentSpec) -> Fact:
    """Abbreviate a hosted server's authority in a consumer's file. The provider's value describes it."""
    for name, check in spec.checks.items() if fact.title == "files" else ():
        if (pem := check.fields.get("authority")) and isinstance(pem, str):
            short = f" (the authority of {name}, {short_digest(pem)})"
            fact = replace(fact, value=fact.value.replace(f"\n{pem}", short))
    return fact


def _secret_facts(side: ServiceSide, lasting: Collection[str]) -> Iterator[Fact]:
    """Yield how each secret is made and rotated. For an added or removed one, only what an operator chose."""
    for name, secret in side.secrets.items():
        values = _to_json(secret, ("id", "assignment", "applier", "of"))
        values["max-age"] = secret.max_age and format_age(secret.max_age)
        for each in leaf_facts(_without_empty(values), name):
            if name in lasting or each.key in ("handed", "max-age"):
                key = "supplied value" if each.key == "handed" else f"secret's {each.key}"
                yield replace(each, key=key, is_text=each.key.startswith("schema"))


def _mesh_facts(resolution: Resolution) -> list[Fact]:
    facts = _settings_facts(resolution.mesh, MESH_NON_SETTINGS)
    for seat, holder in resolution.holders.items():
        facts.append(Fact("settings", "", f"holder of {seat}", holder, is_text=False))
    return facts


def _node_differences(old: Mesh, new: Mesh, renamed: Mapping[str, str]) -> Iterator[Difference]:
    """Yield the changed settings of each node. A removed node's are not listed."""
    before = {renamed.get(name, name): each for name, each in old.nodes.items()}
    for name in differing_keys(before, new.nodes):
        if node := new.nodes.get(name):
            was = before.get(name) or Node(name, node.at, address="")
            yield from _compare(Scope.NODE, name, _node_facts(was), _node_facts(node))


def _node_facts(node: Node) -> list[Fact]:
    """Return a node's settings, without the Unix time that repeats `pause.until`."""
    return [each for each in _settings_facts(node, ("name",)) if each.key != "pause.ends"]


def _definition_differences(old: Mesh, new: Mesh) -> Iterator[Difference]:
    """Yield the edits of existing modules and contracts. New ones act only through their services."""
    before, after = old.defined_modules(), new.defined_modules()
    for name in differing_keys(before, after):
        if name in before and name in after:
            containers = before[name].containers.keys() & after[name].containers.keys()
            yield from _compare(
                Scope.MODULE, name, *(_module_facts(each[name], containers) for each in (before, after))
            )
    for name in differing_keys(old.contracts, new.contracts):
        if name in old.contracts and name in new.contracts:
            sides = (_definition_facts(_to_json(each.contracts[name])) for each in (old, new))
            yield from _compare(Scope.CONTRACT, name, *sides)


def _module_facts(module: Module, containers: Collection[str]) -> Iterator[Fact]:
    values = _to_json(module, ("containers", "jobs", "texts", "sources"))
    values["containers"] = {
        name: _to_json(module.containers[name], _DECLARED_BY_CONTAINER) for name in sorted(containers)
    }
    return _definition_facts(values)


def _definition_facts(values: Mapping[str, Json]) -> Iterator[Fact]:
    """Yield the facts of a module or contract, without the defaults that every new entry would repeat."""
    for each in leaf_facts(_without_empty(values), ""):
        if each.value not in ("", "false") and not each.key.endswith((".name", ".has-default")):
            yield each


def settings_json(model: Struct, without: Collection[str]) -> dict[str, Json]:
    """Return a model's fields, except those `without`, under the keys that its file uses."""
    return {_KEYS_IN_FILES.get(key, key): each for key, each in _to_json(model, without).items()}


def _settings_facts(model: Struct, without: Collection[str]) -> list[Fact]:
    facts = leaf_facts(_without_empty(settings_json(model, without)), "")
    return [
        replace(each, title="model", is_text=each.key.startswith(_FREE_TEXT) or "://" in each.value)
        for each in facts
    ]


def _to_json(value: object, without: Collection[str] = ()) -> Json:
    """Convert a model to JSON with its defaults, but without source locations and the fields `without`."""
    match value:
        case tuple() if any(isinstance(each, Ref | FieldName) for each in value):
            return "".join(map(_piece_as_written, value))
        case Field() if "schema" not in without:  # a contract has these keys beside the schema's
            return {**_to_json(value.schema), **_to_json(value, ("schema",))}
        case Struct():
            fields = {name.rstrip("_").replace("_", "-"): each for name, each in asdict(value).items()}
            kept = {key: each for key, each in fields.items() if key not in without}
            return {key: _to_json(each) for key, each in kept.items() if not isinstance(each, At)}
        case Mapping():
            return {str(key): _to_json(each) for key, each in value.items()}
        case frozenset():
            return sorted(value)
        case list() | tuple():
            return [_to_json(each) for each in value]
    return str(value) if isinstance(value, str) else value


def _piece_as_written(piece: str | Ref | FieldName) -> str:
    """Return a piece of a text or derived field. A literal that imitates a reference is labelled."""
    if isinstance(piece, FieldName):
        return f"{{{piece.name}}}"
    return label_false_references(piece) if isinstance(piece, str) else str(piece)


def _without_empty(values: Mapping[str, Json]) -> dict[str, Json]:
    """Drop the keys that are null, "" or {}. An empty list stays, because it can mean "allow nothing"."""
    inner = {key: _without_empty(each) if isinstance(each, dict) else each for key, each in values.items()}
    return {key: each for key, each in inner.items() if each not in (None, "", {})}
